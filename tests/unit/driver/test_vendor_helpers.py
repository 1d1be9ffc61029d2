"""What dra_driver.api offers to every real driver: options, classes, device files and uevents."""

# ruff: noqa: ARG005 - the signatures of the methods are under test

import errno
import functools
import os
import socket
import stat
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from dra_core import wire
from dra_driver import api, testing
from dra_driver.linux import uevents
from dra_driver.process import lifetime
from dra_service.process import program


def context(**texts):
    return api.Context("d.example.com", "n1", None, lambda: texts)


def test_an_option_has_the_value_of_its_check():
    count = api.Option("count", "2", "", int)
    assert context(count="3").option(count) == 3
    assert context(count="3").options() == {"count": "3"}
    assert context(model="A1").option(api.Option("model", "", "")) == "A1"


def test_an_option_follows_a_reload():
    count = api.Option("count", "2", "", int)
    reloading = api.Context("d", "n1", None, Mock(side_effect=[{"count": "1"}, {"count": "4"}]))
    assert reloading.option(count) == 1
    assert reloading.option(count) == 4


def test_an_option_that_is_not_declared_is_named():
    with pytest.raises(api.InvalidValue, match="no option 'count'; add it to OPTIONS"):
        context().option(api.Option("count", "2", "", int))


def test_bool_is_refused_as_a_check():
    with pytest.raises(api.InvalidValue, match=r"use check=api\.parse_bool"):
        context(wipe="false").option(api.Option("wipe", "no", "", bool))


def test_yes_and_no_are_parsed():
    assert all(map(api.parse_bool, ["yes", "True", "ON"]))
    assert not any(map(api.parse_bool, ["no", "False", "off"]))
    with pytest.raises(ValueError, match="expected yes or no"):
        api.parse_bool("")


def test_a_result_has_the_class_of_its_request_or_subrequest():
    alternatives = [
        {"name": "a", "deviceClassName": "big"},
        {"name": "b", "deviceClassName": "small"},
    ]
    requests = [
        {"name": "b", "exactly": {"deviceClassName": "vfio"}},
        {"name": "any", "firstAvailable": alternatives},
    ]
    metadata = {"name": "c", "namespace": "n", "uid": "u-1"}
    claim = wire.claim_from_json(
        {"metadata": metadata, "spec": {"devices": {"requests": requests}}}
    )

    def class_of(request):
        return claim.device_class(api.AllocationResult(request, "d", "p", "dev"))

    assert claim.uid == "u-1"
    assert class_of("b") == "vfio"
    assert class_of("any/b") == "small"
    with pytest.raises(api.InvalidObject, match="has no request 'any/c'"):
        class_of("any/c")


def test_a_device_node_has_the_numbers_of_the_file_behind_a_link(tmp_path):
    link = tmp_path / "card"
    link.symlink_to("/dev/null")
    number = Path("/dev/null").stat().st_rdev
    numbers = os.major(number), os.minor(number)
    assert api.device_node(link) == api.DeviceNode(str(link), "c", *numbers)
    renamed = api.device_node(link, "/dev/card", permissions="r")
    assert renamed == api.DeviceNode("/dev/card", "c", *numbers, "r")


def test_a_block_device_is_one(monkeypatch):
    disk = Mock(st_mode=stat.S_IFBLK, st_rdev=os.makedev(259, 300))
    with monkeypatch.context() as patch:
        patch.setattr(Path, "stat", lambda _: disk)
        node = api.device_node("/dev/disk")
    assert node == api.DeviceNode("/dev/disk", "b", 259, 300)


def test_a_missing_device_file_is_an_absent_device(tmp_path):
    with pytest.raises(api.DeviceAbsent, match="card does not exist"):
        api.device_node(tmp_path / "card")


def test_another_file_is_no_device_node():
    with pytest.raises(api.PreparationFailed, match="neither a character device nor a block"):
        api.device_node(Path(__file__))


def uevent(action, subsystem, *more):
    fields = [f"{action}@/devices/x", f"ACTION={action}", f"SUBSYSTEM={subsystem}", *more]
    return "\0".join(fields).encode()


UEVENTS = {
    "a device file": (uevent("add", "tty", "DEVNAME=ttyUSB0"), (), True),
    "a card without a driver": (uevent("remove", "pci"), (), True),
    "a binding": (uevent("unbind", "platform"), (), True),
    "the interface of a pod": (uevent("add", "net"), (), False),
    "a named subsystem": (uevent("add", "net"), ("drm", "net"), True),
    "another subsystem": (uevent("bind", "pci"), ("net",), False),
}


@pytest.mark.parametrize(("message", "subsystems", "matters"), UEVENTS.values(), ids=UEVENTS)
def test_which_uevents_cause_a_rescan(message, subsystems, matters):
    assert uevents.matters(message, subsystems) is matters


FIRST_EVENTS = {"a uevent": uevent("add", "pci"), "lost messages": OSError(errno.ENOBUFS, "full")}


@pytest.mark.parametrize("first", FIRST_EVENTS.values(), ids=FIRST_EVENTS)
def test_a_rescan_comes_at_once_and_again_when_udev_has_settled(first):
    events = MagicMock()
    events.recv.side_effect = [
        first,
        TimeoutError(),
        uevent("add", "net"),
        OSError(errno.EBADF, "closed"),
    ]
    changed = Mock()
    with pytest.raises(OSError, match="closed"):
        uevents.watch(events, (), changed)
    assert changed.call_count == 2
    assert events.settimeout.call_args.args == (None,)


def test_a_driver_runs_where_uevents_are_not_allowed(monkeypatch):
    monkeypatch.setattr(socket, "socket", Mock(side_effect=PermissionError))
    profiles = Mock()
    profiles.get.return_value = lambda given: given.rescan_on_uevents() or Mock(pools=list)
    life = lifetime.Lifetime(Mock(), profiles, [], program.Control())
    life.create_driver(context())
    assert life.end() == 0


class Plain:
    DRIVER_NAME = "d.example.com"
    SUMMARY = "nothing"
    OPTIONS = ()

    def __init__(self, context): ...
    def pools(self): ...
    def prepare(self, claim, results): ...
    def unprepare(self, claim): ...


def with_lock(method):
    return functools.wraps(method)(lambda self, claim: method(self, "lock", claim))


def generator(self, claim):
    yield


WRONG_METHODS = {
    "results under another name": ("unprepare", lambda self, claim, devices: None, "'devices'"),
    "positional results": ("unprepare", lambda self, claim, results, /: None, "'results'"),
    "a yield": ("unprepare", generator, "has a yield"),
    "no self": ("prepare", lambda claim, results: None, r"def prepare\(self, claim, results\)"),
    "a required keyword": ("prepare", lambda self, claim, results, *, pod: None, "'pod'"),
    "health of one device": ("health", lambda self, device: None, r"write def health\(self\)"),
    "a property": ("pools", property(lambda self: []), "is a list and not a method"),
}
RIGHT_METHODS = {
    "other names": ("prepare", lambda self, a, b: None),
    "a default": ("unprepare", lambda self, claim, devices=(): None),
    "results as a keyword": ("unprepare", lambda self, claim, *, results: None),
    "a decorator that adds an argument": ("unprepare", with_lock(lambda self, lock, claim: None)),
    "a static method": ("pools", staticmethod(list)),
    "no health": ("health", None),
}


@pytest.mark.parametrize(("name", "method", "message"), WRONG_METHODS.values(), ids=WRONG_METHODS)
def test_a_method_that_cannot_be_called_stops_the_start(tmp_path, name, method, message):
    with pytest.raises(api.InvalidValue, match=rf"{name}\(\) of profile 'Mine' .*{message}"):
        testing.Node(type("Mine", (Plain,), {name: method}), tmp_path)


@pytest.mark.parametrize(("name", "method"), RIGHT_METHODS.values(), ids=RIGHT_METHODS)
def test_an_unusual_method_that_works_is_accepted(tmp_path, name, method):
    profile = type("Mine", (Plain,), {name: method})
    assert isinstance(testing.Node(profile, tmp_path).driver, profile)

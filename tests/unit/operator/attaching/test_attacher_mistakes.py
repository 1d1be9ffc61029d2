"""Attachers that list devices under wrong names, or return wrong types. Virtual time."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import structlog

from dra_operator.api import Attachment, AttachmentOwner
from dra_operator.attaching.time_limit import TimeLimitedAttacher
from dra_testing.operator.attaching_simulation import (
    CLUSTER,
    DRIVER,
    OTHER_DRIVER,
    READY,
    Fabric,
    Item,
    SimulationHarness,
    device,
    result,
)

GPU = device("gpu-0")
SPARE = device("gpu-7")
OWNER = AttachmentOwner(CLUSTER, "ns", "c", "uid-1")
WRONG_POOL = GPU._replace(pool="guessed")
WRONG_NAME = device("GPU0")
LOST = ("c", "DeviceAttachmentLost")


class MisnamingFabric(Fabric):
    """Lists GPU as ``alias``, and detaches it under any of its names."""

    alias = WRONG_POOL

    def list_attachments(self, timeout):
        items = super().list_attachments(timeout)
        return [replace(i, device=self.alias) if i.device == GPU else i for i in items]

    def detach(self, where, owner, timeout):
        return super().detach(GPU if where in (WRONG_POOL, WRONG_NAME) else where, owner, timeout)


@pytest.fixture
def harness():
    harness = SimulationHarness()
    harness.fabric = MisnamingFabric(harness.clock)
    harness.restart()
    harness.run(1)
    return harness


@pytest.fixture
def logs():
    with structlog.testing.capture_logs() as lines:
        yield lines


def allocate(harness, *results):
    uid = harness.server.allocate("c", *(results or [result("gpu-0")]))
    harness.run(5)
    return uid


def detached(harness):
    return [where for _, verb, where in harness.fabric.calls if verb == "detach"]


def names(logs):
    return [(i["listed"], i["allocated"], i["action"]) for i in logs if "allocated" in i]


@pytest.mark.parametrize("alias", [WRONG_POOL, WRONG_NAME])
@pytest.mark.parametrize("leader", ["same", "restarted", "elected again"])
def test_a_misnamed_device_stays_until_its_claim_ends(harness, logs, alias, leader):
    harness.fabric.alias = alias
    uid = allocate(harness, result("gpu-0"), result("gpu-1"))
    if leader == "restarted":
        harness.restart()
    harness.leading = leader != "elected again"
    harness.run(20)
    harness.leading = True
    harness.run(100)
    assert detached(harness) == []
    assert harness.events.count(LOST) == 1
    assert names(logs) == [(str(alias), str(GPU), "keep")]
    assert [count for key, count in harness.metrics.items() if "detaching" in key] == [0, 0]
    harness.server.deallocate(uid)
    harness.run(1)
    assert harness.fabric.items == []


def test_a_new_leader_keeps_a_device_that_its_cache_still_shows_as_pending(harness):
    uid = allocate(harness)
    harness.restart()
    harness.controller.update(harness.server.claims[uid].claim)
    harness.fabric.unverified = True
    harness.server.down = True
    harness.run(2)
    harness.server.down = False
    harness.run(60)
    assert detached(harness) == []


def test_a_real_loss_of_a_misnamed_device_is_repaired(harness):
    uid = allocate(harness)
    harness.run(30)
    harness.fabric.items.clear()
    harness.run(30)
    assert harness.fabric.attached(GPU) == [(uid, "node-1")]
    assert detached(harness) == []


def test_the_mistake_is_reported_again_after_the_list_has_matched(harness, logs):
    allocate(harness)
    for alias in (WRONG_POOL, GPU, WRONG_POOL):
        harness.fabric.alias = alias
        harness.run(60)
    assert harness.events.count(LOST) == len(names(logs)) == 2
    assert detached(harness) == []


def with_leftover(harness):
    allocate(harness)
    harness.fabric.items.append(Item(SPARE, "node-1", OWNER, 0))
    harness.run(25)
    assert detached(harness) == []


@pytest.mark.parametrize("node", ["node-1", "node-2"])
def test_a_leftover_makes_way_for_another_claim_at_once(harness, node):
    with_leftover(harness)
    other = harness.server.allocate("other", result("gpu-7"), node=node)
    harness.run(6)
    assert harness.server.status(other, SPARE, READY) == "True"
    assert detached(harness) == [SPARE]


def test_a_leftover_is_detached_once_the_list_matches(harness):
    with_leftover(harness)
    harness.fabric.alias = GPU
    harness.run(15)
    assert detached(harness) == [SPARE]


def test_a_leftover_is_detached_once_its_claim_is_deleted(harness):
    with_leftover(harness)
    harness.server.delete_claim(OWNER.uid)
    harness.run(15)
    assert harness.fabric.items == []


def test_a_device_that_is_still_being_attached_is_detached_with_both_names(harness, logs):
    harness.fabric.latency = 20
    allocate(harness)
    harness.run(30)
    assert detached(harness) == [GPU, GPU]
    assert names(logs) == [(str(WRONG_POOL), str(GPU), "detach")]


def test_a_failed_detach_is_not_repeated_once_the_device_is_ready(harness):
    harness.fabric.latency = 20
    harness.fabric.detach = lambda *_: 1 / 0
    uid = allocate(harness)
    harness.run(20)
    assert harness.server.status(uid, GPU, READY) == "True"
    del harness.fabric.detach
    harness.run(60)
    assert detached(harness) == []


def test_a_shared_attachment_stays_until_its_owner_ends(harness):
    owner = allocate(harness, result("gpu-0", share="a"))
    harness.server.allocate("guest", result("gpu-0", share="b"))
    harness.run(30)
    harness.restart()
    harness.run(30)
    assert detached(harness) == []
    harness.server.delete_claim(owner)
    harness.run(15)
    assert detached(harness) == [GPU]


def test_a_device_of_another_driver_neither_protects_a_leftover_nor_hides_a_wrong_name(harness):
    harness.add_other_driver()
    harness.run(1)
    allocate(harness, result("nic-0", driver=OTHER_DRIVER), result("gpu-0"))
    harness.fabric.items.append(Item(SPARE, "node-1", OWNER, 0))
    harness.run(30)
    assert detached(harness) == []
    harness.fabric.alias = GPU
    harness.run(15)
    assert detached(harness) == [SPARE]


def test_a_device_that_is_listed_for_the_claim_that_shares_it_protects_no_leftover(harness):
    harness.fabric.alias = GPU
    allocate(harness, result("gpu-0", share="a"))
    guest = harness.server.allocate("guest", result("gpu-0", share="b"))
    harness.run(5)
    harness.fabric.items.append(Item(SPARE, "node-1", replace(OWNER, name="guest", uid=guest), 0))
    harness.run(15)
    assert detached(harness) == [SPARE]


def attach_and_release(method, value):
    """Runs one claim with an attacher whose method returns this value."""
    harness = SimulationHarness()
    setattr(harness.fabric, method, lambda *_: value)
    harness.fabric = TimeLimitedAttacher(harness.fabric)
    harness.restart()
    harness.server.deallocate(allocate(harness))
    harness.run(1)
    return harness


LIST = "list_attachments"


@pytest.mark.parametrize(
    ("method", "value", "expected"),
    [
        ("attach", True, "AttachProgress, not bool"),
        ("attach", None, "AttachProgress, not None"),
        ("detach", {"token": "secret"}, "AttachProgress, not dict"),
        (LIST, None, "a sequence of Attachment, not None"),
        (LIST, [(GPU, "node-1", OWNER)], "a sequence of Attachment, not of tuple"),
        (
            LIST,
            [Attachment("gpu-0", "node-1", OWNER)],
            "a sequence of Attachment whose device is DeviceId, not str",
        ),
        (
            LIST,
            [Attachment(GPU, "node-1", {})],
            "a sequence of Attachment whose owner is AttachmentOwner, not dict",
        ),
    ],
)
def test_a_wrong_return_value_names_the_method_and_the_type(logs, method, value, expected):
    attach_and_release(method, value)
    assert {i["error"] for i in logs if "error" in i} == {f"{method}() must return {expected}"}


@pytest.mark.parametrize(
    ("method", "value"),
    [
        ("attach", SimpleNamespace(done=1)),
        ("detach", SimpleNamespace(done=True)),
        (LIST, iter([Attachment(GPU, "node-1", OWNER)])),
        (LIST, {}),
        (LIST, [Attachment(device("gpu-0", f"other.{DRIVER}"), None, None)]),
    ],
)
def test_other_types_with_the_needed_attributes_work(logs, method, value):
    harness = attach_and_release(method, value)
    assert [reason for _, reason in harness.events[-2:]] == ["DeviceAttached", "DeviceDetached"]
    assert not [line for line in logs if "error" in line]

"""The gRPC services on real sockets, in front of a preparer that only answers."""

import asyncio
import contextlib
import threading
from unittest.mock import Mock

import pytest

from dra_core.model.claims import AllocationResult, ClaimReference
from dra_core.model.health import Health
from dra_driver.claims.operations import ClaimResult
from dra_driver.claims.preparer import KubeletDevice
from dra_driver.kubelet import health, services
from dra_driver.kubelet.unix_server import EventLoop, UnixServer
from dra_protos import dra_health_v1_pb2, dra_health_v1_pb2_grpc
from dra_testing.driver.kubelet import Claim, Kubelet, channel
from testcluster.polling import wait_for

CLAIM = Claim("ns", "claim", "uid")
SHARE = AllocationResult("gpu/small", "gpu.example.com", "pool", "gpu-0", share_id="share")


class Preparer:
    def __init__(self):
        self.calls = []
        self.results = {"uid": ClaimResult()}
        self.may_answer = threading.Event()
        self.may_answer.set()

    async def prepare(self, claims, timeout, is_active):
        self.calls.append((claims, timeout, is_active, is_active()))
        while not self.may_answer.is_set():
            await asyncio.sleep(0.01)
        return self.results

    unprepare = prepare


@contextlib.contextmanager
def serving(path, *registrations):
    loop = EventLoop()
    server = UnixServer(path, registrations, loop=loop, grace=1)
    try:
        server.start()
        yield server
    finally:
        server.stop()
        loop.stop()


@pytest.fixture
def preparer():
    return Preparer()


@pytest.fixture
def kubelet(short_path, preparer):
    path = short_path / "dra.sock"
    with serving(path, *services.dra_services(preparer, preparer)):
        yield Kubelet(path, path)


@pytest.mark.parametrize("version", ["v1", "v1beta1"])
def test_an_answer_has_the_devices_or_the_error_of_each_claim(kubelet, preparer, version):
    preparer.results = {
        "uid": ClaimResult((KubeletDevice(SHARE, ("a/b=c",)),)),
        "bad": ClaimResult(error="no" + "é" * 20_000),
    }
    answers = kubelet.prepare(CLAIM, version=version, timeout=30)
    (device,) = answers["uid"].devices
    assert (device.pool_name, device.device_name) == ("pool", "gpu-0")
    assert (device.request_names, device.cdi_device_ids) == (["gpu"], ["a/b=c"])
    assert getattr(device, "share_id", "") == ("share" if version == "v1" else "")
    for found in (answers, kubelet.unprepare(CLAIM, version=version, timeout=30)):
        assert found["uid"].error == ""
        assert found["bad"].error.startswith("noé")
        assert len(found["bad"].error.encode()) <= 16384
    for claims, timeout, is_active, was_active in preparer.calls:
        assert claims == [ClaimReference(*CLAIM)]
        assert 10 < timeout < 29.5, "a second is left for the answer"
        assert (was_active, is_active()) == (True, False)


def test_a_device_that_is_not_shared_has_no_share_id(kubelet, preparer):
    whole = AllocationResult("gpu", "gpu.example.com", "pool", "gpu-1")
    preparer.results = {"uid": ClaimResult((KubeletDevice(whole, ("a/b=c",)),))}
    (device,) = kubelet.prepare(CLAIM, timeout=30)["uid"].devices
    assert not device.HasField("share_id")


def test_a_call_ends_for_the_preparer_when_the_kubelet_hangs_up(kubelet, preparer):
    preparer.may_answer.clear()
    with kubelet.preparing(CLAIM):
        ((_, _, is_active, _),) = wait_for("the call", lambda: preparer.calls)
        assert is_active()
    wait_for("it has ended", lambda: not is_active())


def test_a_call_without_a_deadline_has_that_of_a_kubelet(kubelet, preparer):
    kubelet.prepare(CLAIM, timeout=None)
    assert preparer.calls[0][1] == 44


def test_the_liveness_check_calls_the_service(kubelet, short_path):
    assert services.check_service(kubelet.service, 30) == ""
    assert "no answer on" in services.check_service(short_path / "none.sock", 0.01)


def test_a_driver_is_registered_until_the_kubelet_rejects_it(short_path):
    path, on_registered = short_path / "reg.sock", Mock()
    made = services.Registration("a.example.com", short_path / "dra.sock", ["more"], on_registered)
    kubelet = Kubelet(path, path)
    with serving(path, made.register):
        info = kubelet.info(10)
        assert (info.type, info.name) == ("DRAPlugin", "a.example.com")
        assert info.endpoint == str(short_path / "dra.sock")
        assert info.supported_versions == ["v1.DRAPlugin", "v1beta1.DRAPlugin", "more"]
        kubelet.notify(registered=True)
        assert made.registered.is_set()
        kubelet.notify(registered=False, error="no")
    assert (made.registered.is_set(), made.once_registered.is_set()) == (False, True)
    on_registered.assert_called_once_with()


def test_a_socket_is_made_again_and_one_of_another_process_is_kept(short_path, preparer):
    path = short_path / "folder" / "dra.sock"
    path.parent.mkdir()
    with serving(path, *services.dra_services(preparer, preparer)) as server:
        inode = path.stat().st_ino
        server.repair()
        assert (path.stat().st_ino, server.last_error) == (inode, "")
        path.unlink()
        path.parent.rmdir()
        assert "was removed" in server.last_error
        server.repair()
        assert "cannot create a socket" in server.last_error
        path.parent.mkdir()
        server.repair()
        assert (server.last_error, services.check_service(path, 30)) == ("", "")
        (short_path / "other").touch()
        (short_path / "other").replace(path)
    assert path.is_file()


def test_health_is_sent_in_parts_that_a_kubelet_accepts(short_path):
    async def watch():
        yield {}
        yield {("pool", f"gpu-{n}"): Health("Unhealthy", "é" * 600) for n in range(2001)}

    path = short_path / "dra.sock"
    with serving(path, *health.health_services(watch)), channel(path) as opened:
        stub = dra_health_v1_pb2_grpc.DRAResourceHealthStub(opened)
        request = dra_health_v1_pb2.NodeWatchResourcesRequest()
        answers = list(stub.NodeWatchResources(request, timeout=30, wait_for_ready=True))
    assert [len(answer.devices) for answer in answers] == [0, 2000, 1]
    (last,) = answers[-1].devices
    assert (last.device.pool_name, last.device.device_name) == ("pool", "gpu-2000")
    assert last.health == dra_health_v1_pb2.UNHEALTHY
    assert 0 < len(last.message.encode()) <= 1024

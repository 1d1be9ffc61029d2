"""Registration with the kubelet, and the versions of the service."""

from __future__ import annotations

import concurrent.futures
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from dra_protos import (
    dra_health_v1_pb2,
    dra_health_v1_pb2_grpc,
    dra_health_v1alpha1_pb2,
    dra_health_v1alpha1_pb2_grpc,
)
from dra_testing.driver.kubelet import Claim, channel
from dra_testing.driver.node_folders import DriverHarness, SilentServer
from dra_testing.programs.program import Program
from testcluster import kubeconfig
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

HANGING = 64
HEALTH: dict[str, tuple[Any, Any]] = {
    "v1": (dra_health_v1_pb2, dra_health_v1_pb2_grpc),
    "v1alpha1": (dra_health_v1alpha1_pb2, dra_health_v1alpha1_pb2_grpc),
}


@pytest.fixture
def server() -> Iterator[SilentServer]:
    """An API server that does not answer, so that nothing is logged."""
    mute = SilentServer()
    yield mute
    mute.close()


@pytest.fixture
def harness(short_path: Path, server: SilentServer) -> DriverHarness:
    return DriverHarness(short_path, kubeconfig.write(short_path / "kubeconfig", server.url))


@pytest.fixture
def driver(harness, server, tmp_path, request) -> Iterator[Program]:
    profile = f"--profile={getattr(request, 'param', 'gpu')}"
    arguments = harness.arguments("--log-level=debug", profile, f"--driver-name={harness.driver}")
    with Program(arguments, tmp_path / "driver.log") as process:
        process.wait_for("serving")
        yield process
        server.close()  # who waits for an answer ends now, and the driver with them


def loud(driver: Program) -> list[dict[str, Any]]:
    """All records above debug, and lines that are not records."""
    return [record for record in driver.records() if record.get("level") != "debug"]


def test_the_driver_announces_its_versions_newest_first(
    harness: DriverHarness, driver: Program
) -> None:
    info = harness.kubelet().info()

    assert info.type == "DRAPlugin"
    assert info.name == "gpu.example.com"
    assert info.endpoint == str(harness.service())
    assert list(info.supported_versions) == [
        "v1.DRAPlugin",
        "v1beta1.DRAPlugin",
        "v1.DRAResourceHealth",
        "v1alpha1.DRAResourceHealth",
    ]


def test_all_announced_versions_are_served(harness: DriverHarness, driver: Program) -> None:
    kubelet = harness.kubelet()
    for name in kubelet.info().supported_versions:
        version, _, service = name.partition(".")
        if service == "DRAResourceHealth":
            messages, stubs = HEALTH[version]
            with channel(harness.service()) as opened:
                watch = stubs.DRAResourceHealthStub(opened).NodeWatchResources
                responses = watch(messages.NodeWatchResourcesRequest(), timeout=20.0)
                devices = next(r.devices for r in responses if r.devices)
            assert [item.health for item in devices] == [messages.HEALTHY] * 8
            continue
        answers = kubelet.unprepare(Claim("default", "claim", "some-uid"), version=version)
        assert {uid: answer.error for uid, answer in answers.items()} == {"some-uid": ""}
        # The API server does not answer within the timeout of the kubelet.
        answers = kubelet.prepare(Claim("default", "claim", version), version=version, timeout=2.0)
        assert list(answers) == [version]
        assert answers[version].error.endswith("still running; the kubelet will retry")


@pytest.mark.parametrize("version", HEALTH)
@pytest.mark.parametrize("driver", ["cpu"], indirect=True)
def test_without_health_checks_calls_of_the_service_are_rejected_without_log_messages(
    harness: DriverHarness, driver: Program, version: str
) -> None:
    assert list(harness.kubelet().info().supported_versions) == [
        "v1.DRAPlugin",
        "v1beta1.DRAPlugin",
    ]
    messages, stubs = HEALTH[version]
    before = len(loud(driver))
    with channel(harness.service()) as opened:
        watch = stubs.DRAResourceHealthStub(opened).NodeWatchResources
        codes = []
        for _ in range(100):
            with pytest.raises(grpc.RpcError) as raised:
                next(watch(messages.NodeWatchResourcesRequest(), timeout=45.0))
            codes.append(raised.value.code())

    assert codes == [grpc.StatusCode.UNIMPLEMENTED] * 100
    # A later message shows that all earlier ones are in the log.
    harness.kubelet().notify(registered=True)
    driver.wait_for("registered with the kubelet")
    assert len(loud(driver)) - before - 1 <= 1


def test_registration_answers_within_a_second_while_prepares_hang(
    harness: DriverHarness, driver: Program, server: SilentServer
) -> None:
    kubelet = harness.kubelet()
    uids = [f"uid-{number}" for number in range(HANGING)]
    before = server.connections
    with concurrent.futures.ThreadPoolExecutor(HANGING) as pool:
        calls = [pool.submit(kubelet.prepare, Claim("default", u, u), timeout=6.0) for u in uids]
        wait_for("all wait for the API server", lambda: server.connections - before >= HANGING)
        for _ in range(5):
            assert kubelet.info(timeout=1.0).name == harness.driver
        assert not any(call.done() for call in calls)
        # Each call ends before the timeout of the kubelet.
        answers = {uid: call.result(10) for uid, call in zip(uids, calls, strict=True)}

    for uid, answer in answers.items():
        assert list(answer) == [uid]
        assert answer[uid].error.endswith("still running; the kubelet will retry")


def test_a_rejected_registration_is_logged_and_the_driver_continues(
    harness: DriverHarness, driver: Program
) -> None:
    kubelet = harness.kubelet()
    reason = "plugin gpu.example.com is registered twice"

    kubelet.notify(registered=False, error=reason)

    record = driver.wait_for("registration rejected by the kubelet, which will retry")
    assert record["level"] == "error"
    assert record["error"] == reason
    assert kubelet.info().name == harness.driver
    assert kubelet.unprepare(Claim("default", "claim", "some-uid"))["some-uid"].error == ""
    kubelet.notify(registered=True)
    assert driver.wait_for("registered with the kubelet")["level"] == "info"
    assert driver.stop() == 0

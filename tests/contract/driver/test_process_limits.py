"""The limits of a pod or node for processes, threads and open files."""

from __future__ import annotations

import concurrent.futures
import contextlib
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import grpc
import pytest

from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import DriverHarness, SilentServer, run_to_end
from dra_testing.programs.limited_user import User
from dra_testing.programs.program import PROGRAM, Program
from testcluster import kubeconfig
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

Start = Callable[..., Program]


@pytest.fixture
def user(harness: DriverHarness) -> User:
    return User(harness.folder, harness.credentials)


@pytest.fixture
def driver(harness: DriverHarness, user: User, start_driver: Start) -> Iterator[Program]:
    started = start_driver(*harness.arguments(), program=(*user.prefix, *PROGRAM))
    started.wait_for("serving", timeout=60.0)
    yield started
    assert started.events("thread failed") == []


def unprepare(harness: DriverHarness, uid: str) -> str:
    """Unprepare an unknown claim; returns the error."""
    return str(harness.kubelet().unprepare(Claim("default", "c", uid), timeout=10)[uid].error)


def test_it_keeps_serving_at_the_limit(harness: DriverHarness, user: User, driver: Program) -> None:
    user.limit(driver.pid, nproc=1)
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert list(pool.map(lambda n: unprepare(harness, f"uid-{n}"), range(8))) == [""] * 8
    harness.service().unlink()
    wait_for("the socket is created again", harness.service().is_socket)
    assert unprepare(harness, "uid-9") == ""

    assert driver.stop() == 0
    assert [path.name for path in harness.plugin_dir.iterdir()] == ["claims"]


def test_slow_claims_delay_others_only_at_the_limit(short_path: Path, start_driver: Start) -> None:
    with contextlib.closing(SilentServer()) as server:
        harness = DriverHarness(short_path, kubeconfig.write(short_path / "config", server.url))
        user = User(harness.folder, harness.credentials)
        arguments = harness.arguments("--http-address=127.0.0.1:0", "--log-level=debug")
        driver = start_driver(*arguments, program=(*user.prefix, *PROGRAM))
        driver.wait_for("serving", timeout=60.0)
        user.limit(driver.pid, nproc=1)
        slow = [Claim("default", "slow", f"slow-{number}") for number in range(6)]
        errors = [answer.error for answer in harness.kubelet().prepare(*slow, timeout=3).values()]
        assert sum("still running" in error for error in errors) == 2
        assert sum("pids.max" in error for error in errors) == 4

        user.limit(driver.pid, nproc=10_000)
        answers = harness.kubelet().prepare(*slow, timeout=3)
        assert all("still running" in answer.error for answer in answers.values())
        assert unprepare(harness, "uid-1") == ""
        assert driver.get("/healthz")[0] == 200


def test_a_driver_that_cannot_start_its_threads_reports_the_limit(
    harness: DriverHarness, user: User
) -> None:
    program = (*user.prefix, "prlimit", "--nproc=3:", *PROGRAM)
    result = run_to_end(harness.arguments(), program=program)
    assert result.returncode == 1
    assert "pids.max" in result.stdout + result.stderr


def test_too_many_open_files_do_not_stop_the_driver(
    harness: DriverHarness, user: User, driver: Program
) -> None:
    user.limit(driver.pid, nofile=3)
    with pytest.raises(grpc.RpcError):
        harness.kubelet().unprepare(Claim("default", "c", "some-uid"), timeout=1)
    harness.registration().unlink()
    driver.signal(signal.SIGHUP)
    driver.wait_for("failed to reload settings")

    user.limit(driver.pid, nofile=1000)
    assert unprepare(harness, "some-uid") == ""
    wait_for("the socket is created again", harness.registration().is_socket)
    assert driver.stop() == 0

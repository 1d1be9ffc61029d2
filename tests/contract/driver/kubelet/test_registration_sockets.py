"""The sockets that the kubelet connects to: ownership, creation and removal."""

from __future__ import annotations

import concurrent.futures
import contextlib
import ctypes
import fcntl
import os
import signal
import socket
import struct
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import grpc
import pytest

from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import (
    VENDOR,
    VENDOR_PROGRAM,
    AllocatedDevice,
    Claims,
    DriverHarness,
    interrupted,
    open_barrier,
    run_to_end,
)
from dra_testing.programs.program import Program, serving
from testcluster.polling import wait_for

if TYPE_CHECKING:
    from testcluster.cluster import Cluster

Start = Callable[..., Program]

POD_1, POD_2 = "0b1d5f0a-8f2f-4c39-9d0c-7a1e5c2b9f01", "f3a7c6de-1c55-4f7e-8a39-2c1f0e4d5b02"
#: Too long for a socket path together with the UID of a pod.
LONG_DRIVER = "accelerators.infrastructure.example.com"


@pytest.fixture
def slow_claim(vendor: DriverHarness, control_plane: Cluster) -> Iterator[Claim]:
    """A claim whose device waits for the barrier 'a'."""
    claims = Claims(control_plane, vendor.node)
    yield claims.make([AllocatedDevice("slow-a", VENDOR)])
    claims.delete_all()


def stopped(pid: int) -> bool:
    """Whether all threads of a process are stopped."""
    states = [
        (task / "stat").read_text().rpartition(")")[2].split()[0]
        for task in Path(f"/proc/{pid}/task").iterdir()
    ]
    return set(states) <= {"T", "t"}


def sockets_in(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir() if path.is_socket())


def test_sockets_of_a_killed_process_are_replaced(
    harness: DriverHarness, start_driver: Start
) -> None:
    serving(start_driver(*harness.arguments())).kill()
    assert harness.service().is_socket()
    assert harness.registration().is_socket()

    serving(start_driver(*harness.arguments()))

    assert harness.kubelet().info().endpoint == str(harness.service())
    assert sockets_in(harness.plugin_dir) == ["dra.sock"]
    assert sockets_in(harness.registry) == ["gpu.example.com-reg.sock"]


def test_a_second_process_fails_and_the_first_continues(
    harness: DriverHarness, start_driver: Start
) -> None:
    first = serving(start_driver(*harness.arguments()))
    paths = (harness.service(), harness.registration())
    before = [path.stat().st_ino for path in paths]

    second = run_to_end(harness.arguments())

    assert second.returncode == 2
    assert second.stdout == ""
    assert second.stderr.count("\n") == 1
    assert second.stderr.startswith("dra-driver: another instance of this driver holds ")
    assert [path.stat().st_ino for path in paths] == before
    assert first.process.poll() is None
    assert harness.kubelet().info().name == harness.driver
    assert (
        harness.kubelet().unprepare(Claim("default", "claim", "some-uid"))["some-uid"].error == ""
    )


@pytest.mark.parametrize("pod_uid", ["", POD_2], ids=["refused", "side-by-side"])
def test_a_second_process_keeps_unfinished_files_of_the_first(
    short_path: Path, control_plane: Cluster, start_driver: Start, pod_uid: str
) -> None:
    harness = DriverHarness(short_path, control_plane.kubeconfig)
    claims = Claims(control_plane, harness.node)
    claim = claims.make([AllocatedDevice("gpu-0")])
    program = interrupted("STOP")  # it goes on when it is told to
    first = serving(start_driver(*harness.arguments(), program=program))
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(harness.kubelet().prepare, claim)
        try:
            wait_for("a file is half written", harness.unfinished_checkpoints)
            wait_for("the process is stopped", lambda: stopped(first.pid), forgiving=(OSError,))

            if pod_uid:
                serving(start_driver(*harness.arguments(f"--pod-uid={pod_uid}")))
            else:
                assert run_to_end(harness.arguments()).returncode == 2

            assert harness.unfinished_checkpoints()
        finally:
            first.signal(signal.SIGCONT)

        def is_answered() -> bool:
            # strace counts for each thread, so the publisher's first file stops the process again.
            first.signal(signal.SIGCONT)
            return running.done()

        wait_for("the call is answered", is_answered)
        assert running.result()[claim.uid].error == ""
    assert [path.name for path in harness.cdi.iterdir()] == [harness.cdi_file(claim.uid).name]
    claims.delete_all()


def test_an_unfinished_file_of_a_killed_process_is_removed(
    short_path: Path, control_plane: Cluster, start_driver: Start
) -> None:
    harness = DriverHarness(short_path, control_plane.kubeconfig)
    claims = Claims(control_plane, harness.node)
    claim = claims.make([AllocatedDevice("gpu-0")])
    harness.plugin_dir.mkdir(parents=True)
    # The driver must not publish, or it could be killed while it writes published.json instead.
    with (harness.plugin_dir / "publisher.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        first = serving(start_driver(*harness.arguments(), program=interrupted("KILL")))
        with pytest.raises(grpc.RpcError):
            harness.kubelet().prepare(claim, timeout=10)
        assert first.process.wait(10) == -signal.SIGKILL
    assert harness.unfinished_checkpoints()

    serving(start_driver(*harness.arguments()))

    wait_for("the claim is unprepared", lambda: not harness.checkpoint(claim.uid).exists())
    assert list(harness.cdi.iterdir()) == harness.unfinished_checkpoints() == []
    claims.delete_all()


@pytest.mark.slow
def test_of_two_processes_that_start_at_the_same_time_one_serves(
    harness: DriverHarness, start_driver: Start, tmp_path: Path
) -> None:
    for attempt in range(10):
        # Both read their settings from a FIFO, so that they continue at the same time.
        barriers = [tmp_path / f"barrier-{attempt}-{i}" for i in range(2)]
        both = []
        for barrier in barriers:
            os.mkfifo(barrier)
            both.append(start_driver(*harness.arguments(f"--config={barrier}")))
        with barriers[0].open("wb"), barriers[1].open("wb"):
            pass

        def ended(both: list[Program] = both) -> list[Program]:
            return [driver for driver in both if driver.process.poll() is not None]

        (loser,) = wait_for("one of them ends", ended)
        (winner,) = (driver for driver in both if driver is not loser)
        serving(winner)
        assert loser.process.returncode == 2
        (line,) = loser.records()
        assert "another instance of this driver holds" in line["event"], f"attempt {attempt}"
        assert harness.kubelet().info().name == harness.driver
        assert winner.stop() == 0


@pytest.mark.any_cluster
def test_sigterm_lets_a_running_prepare_finish_and_leaves_no_file(
    vendor: DriverHarness, start_driver: Start, slow_claim: Claim
) -> None:
    barrier = vendor.barrier("a")
    driver = serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(vendor.kubelet().prepare, slow_claim)
        wait_for("the driver prepares", vendor.calls)
        driver.signal(signal.SIGTERM)
        other = Claim("default", "claim", "some-uid")
        wait_for(
            "new calls are rejected",
            lambda: "the driver is stopping" in vendor.kubelet().unprepare(other)[other.uid].error,
        )
        assert vendor.registration().exists(), "a kubelet would hang up"
        assert not running.done()
        open_barrier(barrier)
        answer = running.result(20)[slow_claim.uid]

    assert answer.error == ""
    assert len(answer.devices) == 1
    assert vendor.cdi_file(slow_claim.uid).exists()
    assert driver.process.wait(20) == 0
    assert {path.name for path in vendor.plugin_dir.iterdir()} <= {"claims", "published.json"}
    assert list(vendor.registry.iterdir()) == []


@pytest.mark.slow
@pytest.mark.any_cluster
def test_sigterm_lets_a_prepare_finish_for_which_the_kubelet_no_longer_waits(
    vendor, start_driver, slow_claim
):
    barrier = vendor.barrier("a")
    driver = serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    with vendor.kubelet().preparing(slow_claim):
        wait_for("the driver prepares", vendor.calls)
        driver.signal(signal.SIGTERM)
    with pytest.raises(subprocess.TimeoutExpired):
        driver.process.wait(8)
    open_barrier(barrier)
    assert driver.process.wait(20) == 0
    assert vendor.cdi_file(slow_claim.uid).exists()


@pytest.mark.slow
@pytest.mark.any_cluster
def test_repeated_sigterm_does_not_interrupt_the_stop(
    vendor: DriverHarness, start_driver: Start, slow_claim: Claim
) -> None:
    barrier = vendor.barrier("a")
    driver = serving(start_driver(*vendor.vendor_arguments(), **VENDOR_PROGRAM))
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(vendor.kubelet().prepare, slow_claim)
        wait_for("the driver prepares", vendor.calls)
        for _ in range(20_000):
            driver.signal(signal.SIGTERM)
        open_barrier(barrier)
        assert running.result(20)[slow_claim.uid].error == ""

    assert driver.process.wait(20) == 0
    assert {path.name for path in vendor.plugin_dir.iterdir()} <= {"claims", "published.json"}


def test_the_registration_socket_is_removed_first(
    harness: DriverHarness, start_driver: Start
) -> None:
    driver = serving(start_driver(*harness.arguments()))
    with deletions_in(harness.registry, harness.plugin_dir) as deleted:
        assert driver.stop() == 0
        names = [name for name in deleted() if name != "publisher.lock"]

    assert names == [harness.registration().name, harness.service().name, "dra.lock"]


def test_stale_sockets_of_older_pods_are_removed(
    harness: DriverHarness, start_driver: Start
) -> None:
    serving(start_driver(*harness.arguments(f"--pod-uid={POD_1}"))).kill()
    serving(start_driver(*harness.arguments())).kill()

    serving(start_driver(*harness.arguments(f"--pod-uid={POD_2}")))

    assert sockets_in(harness.registry) == [harness.registration(POD_2).name]
    assert sockets_in(harness.plugin_dir) == [harness.service(POD_2).name]
    locks = [path.name for path in harness.plugin_dir.glob("dra*.lock")]
    assert locks == [f"dra-{POD_2}.lock"]


def test_two_pods_can_serve_at_the_same_time(harness: DriverHarness, start_driver: Start) -> None:
    old = serving(start_driver(*harness.arguments(f"--pod-uid={POD_1}")))
    before = [harness.service(POD_1).stat().st_ino, harness.registration(POD_1).stat().st_ino]

    new = serving(start_driver(*harness.arguments(f"--pod-uid={POD_2}")))

    after = [harness.service(POD_1).stat().st_ino, harness.registration(POD_1).stat().st_ino]
    assert after == before
    for pod in (POD_1, POD_2):
        kubelet = harness.kubelet(pod)
        assert kubelet.info().endpoint == str(harness.service(pod))
        assert kubelet.unprepare(Claim("default", "claim", "some-uid"))["some-uid"].error == ""

    assert old.stop() == 0
    assert new.process.poll() is None
    assert harness.kubelet(POD_2).info().endpoint == str(harness.service(POD_2))
    assert sockets_in(harness.registry) == [harness.registration(POD_2).name]


def test_sockets_of_other_processes_are_kept(harness: DriverHarness, start_driver: Start) -> None:
    """Even without a lock file, and if they belong to other drivers."""
    harness.registry.mkdir(parents=True)
    harness.plugin_dir.mkdir(parents=True)
    foreign = harness.registry / "other.example.com-reg.sock"
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as dead:
        dead.bind(str(foreign))
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as live:
        live.bind(str(harness.service(POD_1)))
        live.listen()

        serving(start_driver(*harness.arguments()))

        assert harness.service(POD_1).is_socket()
    assert foreign.is_socket()


@pytest.mark.parametrize("which", ["service", "registration"])
def test_a_socket_that_another_process_serves_is_not_replaced(
    harness: DriverHarness, which: str
) -> None:
    path = harness.service() if which == "service" else harness.registration()
    path.parent.mkdir(parents=True)
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as live:
        live.bind(str(path))
        live.listen()

        result = run_to_end(harness.arguments())

        assert result.returncode == 2
        assert result.stderr.startswith(f"dra-driver: {path} is served by another process")
        assert result.stderr.count("\n") == 1
        assert path.is_socket()


@pytest.mark.parametrize("which", ["service", "registration"])
def test_a_file_in_place_of_a_socket_is_not_deleted(harness: DriverHarness, which: str) -> None:
    path = harness.service() if which == "service" else harness.registration()
    path.parent.mkdir(parents=True)
    path.write_text("precious")

    result = run_to_end(harness.arguments())

    assert result.returncode == 2
    assert result.stderr == f"dra-driver: {path} exists and is not a socket; move it away\n"
    assert path.read_text() == "precious"


def test_a_pod_uid_that_is_too_long_for_the_path_is_hashed(
    short_path: Path, start_driver: Start
) -> None:
    harness = DriverHarness(short_path, driver=LONG_DRIVER)
    endpoints = set()
    for number, pod in enumerate((POD_1, POD_2), start=1):
        serving(
            start_driver(*harness.arguments(f"--driver-name={LONG_DRIVER}", f"--pod-uid={pod}"))
        )
        names = sockets_in(harness.registry)
        assert len(names) == number
        for name in names:
            registration = harness.registry / name
            assert len(os.fsencode(registration)) <= 107
            info = harness.kubelet()
            info.registration = registration
            endpoints.add(info.info().endpoint)
        assert len(endpoints) == number

    for endpoint in endpoints:
        assert len(os.fsencode(endpoint)) <= 107
        assert Path(endpoint).is_socket()


def test_the_sockets_are_for_root_only(harness: DriverHarness, start_driver: Start) -> None:
    serving(start_driver(*harness.arguments()))
    for path in (harness.service(), harness.registration()):
        assert path.stat().st_mode & 0o777 == 0o600


@contextlib.contextmanager
def deletions_in(*folders: Path) -> Iterator[Callable[[], list[str]]]:
    """Names of the files that were deleted from these folders, in order, without hidden ones."""
    libc = ctypes.CDLL(None, use_errno=True)
    descriptor = libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
    assert descriptor >= 0, os.strerror(ctypes.get_errno())
    deleted_entry = 0x200
    try:
        for folder in folders:
            assert libc.inotify_add_watch(descriptor, os.fsencode(folder), deleted_entry) >= 0
        yield lambda: [name for name in _inotify_names(descriptor) if not name.startswith(".")]
    finally:
        os.close(descriptor)


def _inotify_names(descriptor: int) -> Iterator[str]:
    data = os.read(descriptor, 2**16)
    while data:
        _, _, _, length = struct.unpack_from("iIII", data)
        yield data[16 : 16 + length].rstrip(b"\0").decode()
        data = data[16 + length :]

"""The driver when its sockets or their folders are removed, for example with a kubelet."""

from __future__ import annotations

import concurrent.futures
import shutil
import signal
import socket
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
    open_barrier,
    run_to_end,
)
from dra_testing.programs.program import Program
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

if TYPE_CHECKING:
    from testcluster.cluster import Cluster

Start = Callable[..., Program]


class Served:
    """A running driver and its liveness probe."""

    def __init__(self, harness: DriverHarness, start: Start) -> None:
        self.harness = harness
        self.driver = start(*harness.arguments("--http-address=127.0.0.1:0", "--log-level=debug"))
        self.driver.wait_for("serving")

    def failing(self) -> dict[str, str]:
        """The conditions that make /healthz fail, with their messages."""
        found = self.driver.conditions("/healthz")
        return {name: message for name, (ok, message) in found.items() if not ok}

    def answers(self) -> bool:
        """Whether a kubelet can register and use the driver."""
        kubelet = self.harness.kubelet()
        try:
            assert kubelet.info().endpoint == str(self.harness.service())
            return not kubelet.unprepare(Claim("default", "c", "some-uid"), timeout=5)[
                "some-uid"
            ].error
        except grpc.RpcError:
            return False


@pytest.fixture
def served(short_path: Path, start_driver: Start) -> Served:
    return Served(DriverHarness(short_path), start_driver)


def be_missing(folder: Path) -> None:
    """No folder."""


def be_a_file(folder: Path) -> None:
    folder.touch()


def be_a_dangling_link(folder: Path) -> None:
    folder.symlink_to("nowhere")


@pytest.mark.parametrize("meanwhile", [be_missing, be_a_file, be_a_dangling_link])
def test_the_driver_registers_with_a_reinstalled_kubelet(
    served: Served, meanwhile: Callable[[Path], None]
) -> None:
    registry = served.harness.registry
    shutil.rmtree(registry)
    meanwhile(registry)
    said = f"cannot create a socket in folder {registry}"
    wait_for("liveness fails", lambda: served.failing()["RegistrationSocket"].startswith(said))

    registry.unlink(missing_ok=True)
    registry.mkdir()

    wait_for("the driver is available again", served.answers)
    wait_for("it is healthy", lambda: not served.failing())


def test_the_registry_can_be_a_link_that_changes(short_path: Path, start_driver: Start) -> None:
    harness = DriverHarness(short_path)
    old, new = short_path / "old", short_path / "new"
    for folder in (old, new, harness.kubelet_root):
        folder.mkdir()
    harness.registry.symlink_to(old)
    served = Served(harness, start_driver)

    harness.registry.unlink()
    harness.registry.symlink_to(new)

    wait_for("the socket is created again", (new / harness.registration().name).is_socket)
    wait_for("the driver is available again", served.answers)


@pytest.mark.parametrize("which", ["service", "registration"])
def test_a_stale_socket_from_a_backup_is_replaced(served: Served, which: str) -> None:
    harness = served.harness
    path = harness.service() if which == "service" else harness.registration()
    path.unlink()
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))

    wait_for("the driver is available again", served.answers)


def test_a_removed_plugin_folder_is_created_and_locked_again(served: Served) -> None:
    harness = served.harness
    shutil.rmtree(harness.plugin_dir)

    wait_for("the driver is available again", served.answers)

    assert run_to_end(harness.arguments()).returncode == 2, "a second instance fails"
    wait_for("it is healthy", lambda: not served.failing())
    assert served.driver.stop() == 0
    assert list(harness.plugin_dir.iterdir()) == []
    assert list(harness.registry.iterdir()) == []


@pytest.fixture
def slow_claim(short_path: Path, control_plane: Cluster) -> Iterator[tuple[DriverHarness, Claim]]:
    """A claim whose device waits for the barrier 'a'."""
    harness = DriverHarness(short_path, control_plane.kubeconfig, VENDOR)
    claims = Claims(control_plane, harness.node)
    yield harness, claims.make([AllocatedDevice("slow-a", VENDOR)])
    claims.delete_all()


def test_claims_are_prepared_after_the_whole_kubelet_root_was_removed(
    slow_claim: tuple[DriverHarness, Claim], start_driver: Start
) -> None:
    harness, claim = slow_claim
    (harness.folder / "barrier-a").touch()
    driver = start_driver(*harness.vendor_arguments(), **VENDOR_PROGRAM)
    driver.wait_for("serving")
    harness.kubelet_root.rename(harness.folder / "removed")
    shutil.rmtree(harness.folder / "removed")
    wait_for("the service is available again", harness.service().is_socket)

    harness.registry.mkdir()

    wait_for("a kubelet can find the driver", harness.registration().is_socket)
    assert harness.kubelet().prepare(claim)[claim.uid].error == ""
    assert harness.checkpoint(claim.uid).exists()


def test_a_running_prepare_ends_although_its_socket_was_removed(
    slow_claim: tuple[DriverHarness, Claim], start_driver: Start
) -> None:
    harness, claim = slow_claim
    barrier = harness.barrier("a")
    driver = start_driver(*harness.vendor_arguments(), **VENDOR_PROGRAM)
    driver.wait_for("serving")
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        running = pool.submit(harness.kubelet().prepare, claim)
        wait_for("the driver prepares", harness.calls)
        harness.service().unlink()
        wait_for("the socket is created again", harness.service().is_socket)
        driver.signal(signal.SIGTERM)
        other = Claim("default", "claim", "some-uid")
        wait_for(
            "new calls are rejected",
            lambda: "the driver is stopping" in harness.kubelet().unprepare(other)[other.uid].error,
            forgiving=(grpc.RpcError,),  # gRPC may reuse the connection to the replaced server
        )
        open_barrier(barrier)
        assert running.result(20)[claim.uid].error == ""
    assert driver.process.wait(20) == 0

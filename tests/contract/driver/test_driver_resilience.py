"""The driver when sockets and folders are removed, and with a server that is not an API server."""

from __future__ import annotations

import uuid
from collections.abc import Callable
from pathlib import Path

import pytest

from dra_core.names import ClaimUID, DriverName
from dra_driver.claims.cdi_directory import CdiDirectory
from dra_testing.api.http_stub import QuietHandler, serve
from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import DriverHarness
from dra_testing.programs.program import Program
from testcluster import kubeconfig
from testcluster.polling import wait_for

Start = Callable[..., Program]


def test_a_removed_registration_socket_is_created_again(
    short_path: Path, start_driver: Start
) -> None:
    harness = DriverHarness(short_path)
    driver = start_driver(*harness.arguments())
    driver.wait_for("serving")
    harness.kubelet().notify(True)
    harness.registration().unlink()
    wait_for("the socket is created again", lambda: harness.registration().is_socket(), timeout=5.0)
    assert harness.kubelet().info().name == harness.driver
    assert driver.stop() == 0
    assert not harness.registration().exists()


def test_a_removed_cdi_folder_is_created_again(tmp_path: Path) -> None:
    folder = CdiDirectory(tmp_path / "cdi", DriverName("gpu.example.com"))
    folder.open()
    (tmp_path / "cdi").rmdir()
    folder.write(ClaimUID("u1"), {})
    assert len(list((tmp_path / "cdi").iterdir())) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("status", "content"),
    [(200, b"<html>log in</html>"), (302, b""), (200, b"[]"), (200, b"{}"), (410, b"{}")],
)
def test_a_server_that_is_not_an_api_server_does_not_stop_the_driver(
    short_path: Path, start_driver: Start, status: int, content: bytes
) -> None:
    class NoApiServer(QuietHandler):
        def do_GET(self) -> None:  # noqa: N802 - http.server's name
            self.send(status, content)

        do_POST = do_PUT = do_DELETE = do_GET  # noqa: N815 - http.server's names

    with serve(NoApiServer) as server:
        harness = DriverHarness(short_path, kubeconfig.write(short_path / "kubeconfig", server.url))
        driver = start_driver(*harness.arguments())
        driver.wait_for("serving")
        claim = Claim("default", "c", str(uuid.uuid4()))
        assert harness.kubelet().prepare(claim)[claim.uid].error
        assert harness.kubelet().unprepare(claim)[claim.uid].error == ""
        assert driver.stop() == 0
        assert driver.events("thread failed") == []

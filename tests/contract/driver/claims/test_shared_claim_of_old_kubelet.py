"""Two pods share a board, and one of them is deleted before it has started."""

import contextlib
import tempfile

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.driver.node_folders import VENDOR_PROGRAM
from dra_testing.objects import builders, pods
from dra_testing.programs.command_line import dra
from dra_testing.sample_drivers.wiping_driver import NAME, Boards
from testcluster.polling import wait_for

NODE = "node-1"
#: A driver that has a device on the node, but does not run.
ABSENT = "absent.example.com"


@pytest.fixture(autouse=True)
def short_paths(short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))


def user(name, *claims):
    sources = {claim: {"resourceClaimName": claim} for claim in claims}
    return pods.sleeping_pod(name, sources, {"a": claims})


@contextlib.contextmanager
def after_the_deletion(folder, version):
    with Sandbox.start("shared", nodes=(NODE,), version=version) as sandbox:
        options = {"folder": str(folder)}
        sandbox.run_driver(NODE, Boards, options, environment=VENDOR_PROGRAM["environment"])
        sandbox.apply(builders.resource_slice(NODE, {"name": "absent"}, driver=ABSENT))
        for claim, driver in (("shared", NAME), ("other", ABSENT)):
            sandbox.apply(builders.device_class(driver, driver))
            sandbox.apply(builders.claim(claim, builders.request("r", driver)))
        sandbox.apply(user("running", "shared"))
        assert sandbox.container("running").env["BOARD"] == "board-0"
        (folder / "board-0/data").write_text("results")
        sandbox.apply(user("unstarted", "shared", "other"))
        wait_for("it cannot start", lambda: "not registered" in str(sandbox.events("unstarted")))
        sandbox.delete("Pod", "unstarted")
        yield sandbox


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize(("version", "postpones"), [("1.36", True), ("1.37", False)])
def test_the_board_is_wiped_only_when_its_last_pod_has_ended(short_path, version, postpones):
    with after_the_deletion(short_path, version) as sandbox:
        node_info = sandbox.get("Node", NODE)["status"]["nodeInfo"]
        assert node_info["kubeletVersion"].startswith(f"v{version}.")
        assert ("unprepare postponed" in sandbox.log(f"Boards-driver-{NODE}")) is postpones
        assert (short_path / "board-0/data").read_text() == "results"

        sandbox.delete("Pod", "running")

        wait_for("the wipe", lambda: not (short_path / "board-0/data").exists())
        assert sandbox.events(NODE) == []


@pytest.mark.slow
def test_doctor_advises_no_unprepare_of_a_postponed_claim(short_path):
    with after_the_deletion(short_path, "1.36") as sandbox:
        node = sandbox.node(NODE)
        (node.kubelet_root / "dra_manager_state").write_text("{}")
        folders = f"--kubelet-root={node.kubelet_root}", f"--cdi-dir={node.cdi}"

        report = dra("doctor", "--node", *folders).out

    assert "cannot restart a container" in report
    assert "--unprepare" not in report

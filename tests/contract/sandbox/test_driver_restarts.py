"""The sandbox's kubelet while a driver restarts."""

import threading
import time

import pytest

from dra_sandbox.sandbox import SandboxFailed
from dra_testing.objects.pods import ONE_DEVICE

pytestmark = pytest.mark.slow

DRIVER = """
import pathlib, time
from dra_driver import api

FOLDER = pathlib.Path(__file__).parent


class Slow:
    SUMMARY, DRIVER_NAME, OPTIONS = "slow devices", "slow.example.com", ()

    def __init__(self, context):
        self.node = context.node_name

    def pools(self):
        return [api.Pool(self.node, (api.Device("dev-0"),))]

    def prepare(self, claim, results):
        self.hang("prepare")
        return [api.ContainerEdits(env={"SLOW": "1"})]

    def unprepare(self, claim, results):
        self.hang("unprepare")

    def hang(self, call):
        (FOLDER / f"in-{call}").touch()
        while (FOLDER / f"hang-{call}").exists():
            time.sleep(0.02)


raise SystemExit(api.main(profiles={"slow": Slow}))
"""


@pytest.mark.parametrize("call", ["prepare", "unprepare"])
def test_a_call_is_repeated_if_the_driver_registers_again_meanwhile(dra_sandbox, tmp_path, call):
    (tmp_path / "slow.py").write_text(DRIVER)
    (tmp_path / f"hang-{call}").touch()
    dra_sandbox.run_driver("node-1", tmp_path / "slow.py")
    dra_sandbox.apply(ONE_DEVICE)
    if call == "unprepare":
        dra_sandbox.wait_for_pod("user")
        with pytest.raises(SandboxFailed):
            dra_sandbox.delete("Pod", "user", timeout=0)
    dra_sandbox.wait("the call hangs", (tmp_path / f"in-{call}").exists)
    (socket,) = dra_sandbox.node("node-1").registry.glob("*.sock")
    socket.unlink()  # the driver creates it again
    dra_sandbox.wait("it is unregistered", lambda: "unregistered" in dra_sandbox.log("sandbox"))
    (tmp_path / f"hang-{call}").unlink()
    if call == "prepare":
        assert dra_sandbox.container("user", timeout=20).env["SLOW"] == "1"
    dra_sandbox.delete("Pod", "user", timeout=20)
    assert not list(dra_sandbox.node("node-1").cdi.iterdir())


def test_a_call_that_runs_during_a_restart_is_answered(dra_sandbox, tmp_path):
    (tmp_path / "slow.py").write_text(DRIVER)
    (tmp_path / "hang-prepare").touch()
    dra_sandbox.run_driver("node-1", tmp_path / "slow.py")
    dra_sandbox.apply(ONE_DEVICE)
    dra_sandbox.wait("the call hangs", (tmp_path / "in-prepare").exists)
    ending = threading.Timer(2, (tmp_path / "hang-prepare").unlink)
    ending.start()
    dra_sandbox.stop_driver("node-1")
    ending.join()
    assert dra_sandbox.container("user", timeout=20).env["SLOW"] == "1"


def test_the_slices_of_a_crashed_driver_are_deleted_unless_it_returns_in_time(dra_sandbox):
    dra_sandbox.run_driver("node-1", "gpu")
    dra_sandbox.wait("a slice", lambda: dra_sandbox.objects("ResourceSlice"))
    dra_sandbox.restart_driver("node-1", kill=True)
    time.sleep(5)  # so that a deletion for the first crash would come too early
    crashed = time.monotonic()
    dra_sandbox.stop_driver("node-1", kill=True)
    dra_sandbox.wait("no slice", lambda: not dra_sandbox.objects("ResourceSlice"), timeout=60)
    assert time.monotonic() - crashed >= 30

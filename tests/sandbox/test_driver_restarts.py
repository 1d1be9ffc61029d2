"""The sandbox's kubelet while a driver restarts."""

import pytest

from dra_sandbox.sandbox import SandboxFailed
from dra_testing.pods import ONE_DEVICE

pytestmark = pytest.mark.variation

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

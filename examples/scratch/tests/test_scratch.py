"""Runs the driver in a sandbox, with real mounts and daemons. Those need root."""

import ctypes
import os
import subprocess
import sys
from pathlib import Path

import pytest
from dra_sandbox.conformance import Conformance
from dra_sandbox.sandbox import Sandbox

from scratch_driver import ScratchDriver
from scratch_driver.pad import Pad

pytestmark = pytest.mark.dra_sandbox(check_paths=True)

CLASS = "{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: scratch.example.com}}"
EXAMPLE = Path(__file__).parents[1] / "example.yaml"
CLONE_NEWNS = 0x20000


@pytest.fixture(scope="session")
def own_mounts() -> None:
    """Moves pytest, and all that it starts, away from the mounts of this machine."""
    if sys.platform != "linux" or ctypes.CDLL(None).unshare(CLONE_NEWNS):
        pytest.skip("needs root on Linux, for a mount namespace")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)


def ask(pad: Pad) -> str:
    return subprocess.check_output(["cat", pad.pipe], text=True, timeout=60)


@pytest.fixture
def pad(own_mounts: None, dra_sandbox: Sandbox) -> Pad:
    """That of the pod in example.yaml."""
    dra_sandbox.run_driver("node-1", ScratchDriver, {"mebibytes": "1"})
    dra_sandbox.apply(CLASS, EXAMPLE)
    return Pad(dra_sandbox.container("scratch-user").mounts["/scratch/pad-0/data"].parent)


@pytest.mark.usefixtures("own_mounts")
class TestConformance(Conformance):
    PROFILE = ScratchDriver

    def hardware(self, folder: Path) -> list[str]:
        return sorted(path.name for path in folder.glob("pads/*/*") if Pad(path).has_daemon())

    def reset_hardware(self, folder: Path) -> None:
        for path in folder.glob("pads/*/*"):
            Pad(path).stop_daemon()


def test_the_devices_tell_their_size(dra_sandbox: Sandbox) -> None:
    dra_sandbox.run_driver("node-1", ScratchDriver, {"count": "1", "mebibytes": "3"})
    (found,) = dra_sandbox.wait("it publishes", lambda: dra_sandbox.objects("ResourceSlice"))
    assert found["spec"]["devices"] == [{"name": "pad-0", "capacity": {"size": {"value": "3Mi"}}}]


def test_a_pod_gets_a_mount_and_a_daemon(dra_sandbox: Sandbox, pad: Pad) -> None:
    assert ask(pad) == "0 of 1048576 bytes used\n"
    with pytest.raises(OSError, match="No space left"):
        (pad.data / "file").write_bytes(bytes(2**21))
    assert ask(pad) == "1048576 of 1048576 bytes used\n"
    dra_sandbox.delete("Pod", "scratch-user")
    assert not pad.data.parent.exists()


def test_the_daemon_is_back_after_a_restart(dra_sandbox: Sandbox, pad: Pad) -> None:
    (pad.data / "file").write_bytes(bytes(65536))
    dra_sandbox.stop_driver("node-1")
    pad.stop_daemon()  # on a node, it ends with the driver's container
    dra_sandbox.restart_driver("node-1")
    assert ask(pad) == "65536 of 1048576 bytes used\n"


def test_only_what_the_pod_mounts_is_labelled(pad: Pad, monkeypatch: pytest.MonkeyPatch) -> None:
    labels: dict[Path, bytes] = {}

    def set_label(path: Path, _name: str, label: bytes, **_: bool) -> None:
        labels[path] = label

    monkeypatch.setattr(os, "getxattr", lambda *_, **__: b"system_u:object_r:tmpfs_t:s0")
    monkeypatch.setattr(os, "setxattr", set_label)
    pad.mount(1)
    pad.start_daemon()
    assert set(labels) == {pad.data, pad.pipe.parent, pad.pipe}
    assert set(labels.values()) == {b"system_u:object_r:container_file_t:s0"}

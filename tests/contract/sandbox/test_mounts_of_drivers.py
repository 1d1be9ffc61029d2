"""A sandbox stops while its driver has mounted a disk below its folder."""

import os
import subprocess
from pathlib import Path

import pytest

from dra_core.errors import StorageError
from dra_driver.claims.metadata_directory import MetadataDirectory
from dra_sandbox.sandbox import Sandbox, remove
from dra_service.process.folders import describe, remove_tree
from dra_testing.objects.pods import ONE_DEVICE
from dra_testing.programs.command_line import dra

pytestmark = pytest.mark.slow

DRIVER = """
import pathlib, subprocess
from dra_driver import api

DISK = pathlib.Path(__file__).with_name("disk")


class Disks:
    SUMMARY, DRIVER_NAME, OPTIONS = "disks", "disk.example.com", ()

    def __init__(self, context):
        self.node, self.point = context.node_name, context.plugin_dir / "mounted"

    def pools(self):
        return [api.Pool(self.node, (api.Device("disk-0"),))]

    def prepare(self, claim, results):
        self.point.mkdir(exist_ok=True)
        if not (self.point / "data").exists():
            subprocess.run(["mount", "--bind", DISK, self.point], check=True)
        return [api.ContainerEdits(env={"DISK": "1"})]

    def unprepare(self, claim, results):
        if (DISK / "busy").exists():
            raise api.PreparationFailed("the disk is busy")
        subprocess.run(["umount", self.point], check=True)


raise SystemExit(api.main(profiles={"disks": Disks}))
"""


def mount(source, point):
    point.parent.mkdir(parents=True, exist_ok=True)
    (point.mkdir if source.is_dir() else point.touch)()
    return subprocess.run(["mount", "--bind", source, point], check=False).returncode == 0


def unmount_all(source):
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        root, point = line.replace("\\040", "\0").split()[3:5]
        if root.removesuffix("/data").endswith("/".join(source.parts[-3:])):
            subprocess.run(["umount", point.replace("\0", " ")], check=True)


@pytest.fixture
def disk(tmp_path):
    """A folder to mount. It is on the file system of the sandbox, so ``st_dev`` tells nothing."""
    (disk := tmp_path / "disk").mkdir()
    (disk / "data").write_text("precious")
    if os.geteuid() != 0 or not mount(disk, tmp_path / "probe"):
        pytest.skip("mounting needs root")
    unmount_all(disk)
    yield disk
    unmount_all(disk)
    assert (disk / "data").read_text() == "precious"


@pytest.fixture
def sandbox(disk):
    disk.with_name("disks.py").write_text(DRIVER)
    started = Sandbox.start(f"mounts{os.getpid()}", nodes=["node-1"])
    try:
        started.run_driver("node-1", disk.with_name("disks.py"))
        started.apply(ONE_DEVICE)
        started.wait_for_pod("user")
        yield started
    finally:
        unmount_all(disk)
        started.stop()
        remove(started.folder)


def test_claims_of_running_pods_are_unprepared(sandbox):
    sandbox.stop()
    assert not sandbox.folder.exists()


def test_a_driver_that_has_only_just_restarted_unprepares_them(sandbox):
    sandbox.restart_driver("node-1")
    sandbox.stop()
    assert not sandbox.folder.exists()


def test_the_mount_of_a_crashed_driver_stays_and_is_named(sandbox):
    point = sandbox.node("node-1").plugins / "disk.example.com" / "mounted"
    sandbox.stop_driver("node-1", kill=True)
    with pytest.warns(RuntimeWarning, match=f"{point}: it is a mount point"):
        sandbox.stop()
    assert [path for path in sandbox.folder.rglob("*") if path.is_file()] == [point / "data"]


def test_down_fails_and_names_a_mount_that_the_driver_cannot_remove(sandbox, disk):
    (disk / "busy").touch()
    done = dra("sandbox", "down", "--name", sandbox.folder.name)
    assert (done.status, done.out) == (1, "")
    assert "disk.example.com/mounted: it is a mount point. Unmount" in done.err


@pytest.mark.parametrize("source", ["", "data"])
@pytest.mark.parametrize("point", ["top", "top/a b/c"])
def test_all_but_a_mount_is_removed(disk, tmp_path, source, point):
    assert mount(disk / source, tmp_path / point)
    if point != "top":
        (tmp_path / "top/link").symlink_to(disk)
        (tmp_path / "top/z/z").mkdir(parents=True)
    left = list(map(describe, remove_tree(tmp_path / "top")))
    assert left == [f"{tmp_path / point}: it is a mount point"]
    assert not {*tmp_path.glob("top/link"), *tmp_path.glob("top/z")}


def test_the_driver_leaves_a_mount_among_the_metadata_of_a_claim(disk, tmp_path):
    assert mount(disk, tmp_path / "metadata/uid/request")
    with pytest.raises(StorageError, match="uid/request: it is a mount point"):
        MetadataDirectory(tmp_path / "metadata").remove("uid")

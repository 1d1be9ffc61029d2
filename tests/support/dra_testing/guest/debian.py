"""Builds what the guest boots: Debian 13 with systemd, udev, AppArmor and runc, and its kernel."""

from __future__ import annotations

import lzma
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from testcluster import build, driver_image, locks, packages, paths
from testcluster.progress import Progress

_SUITE = "trixie"
_PACKAGES = (
    *("systemd-sysv", "dbus", "udev", "kmod", "apparmor"),
    *("runc", "containernetworking-plugins", "nftables", "iproute2"),
)
#: For apt. The kernel is only unpacked, since installing it would build Debian's large initramfs.
_KERNEL = "?reverse-depends(?exact-name(linux-image-amd64))"
_BOOT_MODULES = ("ahci", "sd_mod", "crc32c_generic", "ext4")
_INIT = """#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod $module; done
until mount -t ext4 /dev/sda /root; do sleep 1; done
exec switch_root /root /sbin/init
"""


def ensure() -> Path:
    """A folder in the cache with ``kernel``, ``initrd`` and the tree ``root``."""
    key = build.digest([_SUITE, *_PACKAGES, _KERNEL, *_BOOT_MODULES, _INIT])
    folder = paths.cache() / f"guest-{key}"
    with locks.held("guest"):
        if not folder.exists():
            for outdated in paths.cache().glob("guest*"):
                shutil.rmtree(outdated)
            with tempfile.TemporaryDirectory(dir=paths.cache(), prefix="guest-new-") as work:
                _build(Path(work)).rename(folder)
    return folder


def _build(work: Path) -> Path:
    result = work / "result"
    root = result / "root"
    root.mkdir(parents=True)
    archive = driver_image.pack_debian(_PACKAGES, work, _SUITE)
    packages.run("tar", "--numeric-owner", f"--directory={root}", "-xf", archive)
    packages.unpack([_KERNEL], root, Progress(), _SUITE)
    (kernel,) = root.glob("boot/vmlinuz-*")
    version = kernel.name.removeprefix("vmlinuz-")
    kernel.rename(result / "kernel")
    packages.run("chroot", root, "/sbin/depmod", version)
    _write_initramfs(work / "initramfs", _boot_modules(root, version), result / "initrd")
    return result


def _boot_modules(root: Path, version: str) -> list[Path]:
    """The modules that mount the disk, in the order in which they must be loaded."""
    options = (f"--set-version={version}", "--all", "--show-depends")
    commands = packages.run("chroot", root, "/sbin/modprobe", *options, *_BOOT_MODULES)
    names = dict.fromkeys(re.findall(r"(?m)^insmod /(\S+)", commands))
    return [root / name for name in names]


def _write_initramfs(tree: Path, modules: list[Path], archive: Path) -> None:
    for name in ("bin", "dev", "modules", "root"):
        (tree / name).mkdir(parents=True)
    for index, module in enumerate(modules):
        unpacked = lzma.decompress(module.read_bytes())
        (tree / "modules" / f"{index:03}-{module.stem}").write_bytes(unpacked)
    shutil.copy(packages.program("busybox"), tree / "bin")
    (tree / "init").write_text(_INIT)
    (tree / "init").chmod(0o755)
    names = "\n".join(str(path.relative_to(tree)) for path in sorted(tree.rglob("*")))
    with archive.open("wb") as out:
        cpio = ["busybox", "cpio", "-o", "-H", "newc"]
        subprocess.run(cpio, input=names.encode(), stdout=out, cwd=tree, check=True)

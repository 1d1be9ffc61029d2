"""A device of this machine that tests can plug in and out, with real uevents."""

from __future__ import annotations

import contextlib
import fcntl
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

#: A loop device that nobody else on this machine uses.
LOOP = 1000 + os.getpid() % 100_000


def plug(*, present: bool) -> None:
    """Create or remove the loop device."""
    add, remove = 0x4C80, 0x4C81  # linux/loop.h
    control = os.open("/dev/loop-control", os.O_RDWR)
    try:
        fcntl.ioctl(control, add if present else remove, LOOP)
    finally:
        os.close(control)


@contextlib.contextmanager
def formatted(image: Path) -> Iterator[str]:
    """Put an empty ext4 on the loop device, and yield its path. The data is in ``image``."""
    path = f"/dev/loop{LOOP}"
    subprocess.run(["mkfs.ext4", "-q", image, "16M"], check=True, capture_output=True)
    subprocess.run(["losetup", path, image], check=True)
    try:
        yield path
    finally:
        subprocess.run(["losetup", "--detach", path], check=True)


@contextlib.contextmanager
def mounted(path: str, folder: Path) -> Iterator[None]:
    """Mount a disk in a mount namespace of its own, which no other process can inherit."""
    script = 'mount "$0" "$1" && echo mounted && cat'
    command = ["unshare", "--mount", "sh", "-c", script, path, str(folder)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"mounted\n"
        yield

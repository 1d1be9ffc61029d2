"""A device of this machine that tests can plug in and out, with real uevents."""

from __future__ import annotations

import fcntl
import os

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

"""Watches for devices that are plugged in or unplugged, and for changed configuration files."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

#: From ``linux/netlink.h``.
_NETLINK_KOBJECT_UEVENT = 15
#: The multicast group to which the kernel sends its messages.
_KERNEL_GROUP = 1
_MESSAGE_MAX: Final = 8192
#: Seconds after the last uevent at which ``changed`` is called once more, because udev creates its
#: symbolic links later. This is also the interval at which files are checked.
_QUIET: Final = 1.0


def watch(changed: Callable[[], None], files: Callable[[], list[Path]]) -> None:
    """Start a thread that calls ``changed`` after changes of device nodes or of ``files``."""
    threading.Thread(target=_run, args=(changed, files), name="uevents", daemon=True).start()


def _run(changed: Callable[[], None], files: Callable[[], list[Path]]) -> None:
    """Call ``changed`` when the kernel reports a device change, or one of ``files`` changes."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_KOBJECT_UEVENT) as events:
        events.bind((0, _KERNEL_GROUP))
        events.settimeout(_QUIET)
        file_states = _states(files())
        had_event = False
        while True:
            has_event = _concerns_nodes(events)
            previous_states = file_states
            file_states = _states(files())
            if has_event or had_event or previous_states != file_states:
                changed()
            had_event = has_event


def _concerns_nodes(events: socket.socket) -> bool:
    """Wait for a kernel uevent, and return whether it concerns a device node or a driver."""
    try:
        message = events.recv(_MESSAGE_MAX)
    except TimeoutError:
        return False
    except OSError:  # ENOBUFS: messages were lost
        return True
    return b"\0DEVNAME=" in message or message.startswith((b"bind@", b"unbind@"))


def _states(files: Iterable[Path]) -> dict[Path, tuple[int, int]]:
    """Returns each file's inode and mtime. The inode changes when a ConfigMap is updated."""
    states = {}
    for file in files:
        with contextlib.suppress(OSError):
            status = file.stat()
            states[file] = status.st_ino, status.st_mtime_ns
    return states

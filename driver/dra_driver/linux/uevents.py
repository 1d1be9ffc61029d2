"""Listens to the kernel's uevents, which announce that a device has appeared, gone or changed."""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Collection
from typing import Final

#: From ``linux/netlink.h``.
_NETLINK_KOBJECT_UEVENT: Final = 15
#: The multicast group to which the kernel sends its messages.
_KERNEL_GROUP: Final = 1
_MESSAGE_MAX: Final = 8192
#: Seconds after the last uevent at which ``changed`` is called once more, because udev creates its
#: symbolic links later.
_QUIET: Final = 1.0


def subscribe() -> socket.socket:
    """Returns a socket that receives all uevents from now on. Raises OSError."""
    events = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_KOBJECT_UEVENT)
    try:
        events.bind((0, _KERNEL_GROUP))
    except OSError:
        events.close()
        raise
    return events


def watch(events: socket.socket, subsystems: Collection[str], changed: Callable[[], None]) -> None:
    """Call ``changed`` for each uevent that matters. Returns only if the socket fails."""
    is_unsettled = False
    with events:
        while True:
            events.settimeout(_QUIET if is_unsettled else None)
            try:
                if not matters(events.recv(_MESSAGE_MAX), subsystems):
                    continue
                is_unsettled = True
            except TimeoutError:
                is_unsettled = False
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                is_unsettled = True  # the kernel has dropped messages, and any of them may matter
            changed()


def matters(message: bytes, subsystems: Collection[str]) -> bool:
    """Returns whether a uevent is from one of the subsystems.

    Without any, it returns whether the uevent is about a device file, a PCI device or the binding
    of a driver. That leaves out the network interfaces that each new pod causes.
    """
    lines = message.decode(errors="replace").split("\0")
    fields = dict(line.partition("=")[::2] for line in lines)
    if subsystems:
        return fields.get("SUBSYSTEM") in subsystems
    if "DEVNAME" in fields or fields.get("SUBSYSTEM") == "pci":
        return True
    return fields.get("ACTION") in ("bind", "unbind")

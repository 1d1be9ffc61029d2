"""Identifies the hardware behind a device node, its "owner", by values that are never reused.

The kernel gives a new device the lowest free number. So ttyUSB0, sdb, 188:0 and IOMMU group 12 can
each stand for other hardware after a replug or a reboot.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from dra_driver.profiles.host import machine as sysfs
from dra_driver.profiles.host import platform_devices
from dra_driver.profiles.host.machine import Hardware, Machine, Node, Number

_SCSI_ADDRESS: Final = re.compile(r"\d+:(\d+:\d+:\d+)")
_ATA_PORT: Final = re.compile(r"ata\d+")
#: IDs of disks without a world-wide one: of the device mapper, virtio and memory cards.
_DISK_IDS: Final = ("dm/uuid", "serial", "device/cid")


class Owner(NamedTuple):
    """The hardware behind a node, and which ``part`` of it the node is.

    ``ids`` is ``vendor:product``, and ``place`` is the USB port or PCI address.
    """

    ids: str
    serial: str
    place: str
    part: str
    #: See :func:`platform`. Files have it under a key of its own, which earlier releases ignore.
    platform: str = ""

    @property
    def stored(self) -> tuple[str, str, str, str]:
        return self.ids, self.serial, self.place, self.part

    def __str__(self) -> str:
        if self.platform:
            return platform_devices.device_of(self.platform)
        where = self.place and f"at {self.place}"
        return " ".join(filter(None, (self.ids, self.serial, where))) or self.part


def of(machine: Machine, node: Node) -> Owner | None:
    """Returns a node's hardware, or None if sysfs lacks the node or loses it meanwhile."""
    if node.sysfs is None:
        return None
    functions = machine.vfio_functions(node.path)
    hardware = functions[0] if functions else machine.hardware(node)
    if functions:
        part = "vfio"
    else:
        in_hardware = hardware.port or hardware.pci
        part = mark(machine, node) or (sysfs.role(node) if in_hardware else node.sysfs.name)
    owner = whole(hardware, part)._replace(platform=platform(machine, node, hardware))
    return owner if sysfs.text(node.sysfs / "dev") else None


def whole(hardware: Hardware, part: str = "") -> Owner:
    """Returns the identity of a USB or PCI device, or of one ``part`` of it."""
    ids = hardware.vendor and f"{hardware.vendor}:{hardware.product}"
    return Owner(ids, hardware.serial, hardware.port or hardware.pci, part)


def of_number(machine: Machine, number: Number) -> Owner | None:
    """Returns the hardware that has a device number now, or None if the number is unused."""
    node = machine.node(number)
    return of(machine, node) if node else None


def platform(machine: Machine, node: Node, hardware: Hardware) -> str:
    """Returns where a node is on a board, unless something better identifies it."""
    if hardware.port or hardware.pci or "/devices/virtual/" in str(node.sysfs):
        return ""
    return "" if mark(machine, node) else platform_devices.position(node)


def mark(machine: Machine, node: Node) -> str:
    """Returns what identifies a node if its USB port or PCI address and its role do not.

    These are VFIO groups, disks, and the serial ports of a PCI card. For others it is empty.
    """
    if functions := machine.vfio_functions(node.path):
        return "/".join(whole(functions[0]).stored)
    if node.sysfs is None:
        return ""
    kind = sysfs.subsystem(node)
    position = "/".join(_position(node.sysfs))
    if kind == "tty":
        return _rank(machine, node)
    if kind != "block" and not position:
        return ""
    partition = sysfs.text(node.sysfs / "partition")
    disk = node.sysfs.parent if partition else node.sysfs
    hardware = machine.hardware(node)
    if not hardware.port:  # a USB disk is known by its USB device
        ids = (sysfs.disk_id(node), *(sysfs.text(disk / name) for name in _DISK_IDS))
        position = next(filter(None, ids), position)
    return f"{kind}/{position}/{partition}" if position or hardware.pci else ""


def _position(folder: Path) -> Iterator[str]:
    """Yields the components of a SCSI device's position on its controller.

    The kernel's numbers of SCSI hosts and ATA ports can change. So the host is left out, and a port
    is counted within its controller.
    """
    for above in reversed(folder.parents):
        if _ATA_PORT.fullmatch(above.name):
            ports = (int(port.name[3:]) for port in above.parent.glob("ata[0-9]*"))
            yield str(sum(port < int(above.name[3:]) for port in ports))
        elif match := _SCSI_ADDRESS.fullmatch(above.name):
            yield match[1]


def _rank(machine: Machine, node: Node) -> str:
    """Returns ``tty/N`` for the Nth serial port of a PCI card, or "" if it is not on PCI."""
    address = machine.hardware(node).pci
    for card in node.sysfs.parents if node.sysfs and address else ():
        if card.name == address:
            ports = (n for n in sysfs.nodes_below(card) if sysfs.subsystem(n) == "tty")
            return f"tty/{sum(port.number < node.number for port in ports)}"
    return ""

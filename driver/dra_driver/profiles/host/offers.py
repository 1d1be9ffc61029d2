"""Decides which of the found devices are offered, so that no two pods get the same hardware."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, fields
from glob import has_magic
from pathlib import Path

from dra_driver.profiles.host.devices import HostDevice
from dra_driver.profiles.host.fields import PciPattern, UsbPattern
from dra_driver.profiles.host.machine import Machine, Node, subsystem
from dra_driver.profiles.host.sets import DeviceSet


@dataclass(frozen=True, slots=True)
class Offer:
    """The devices to publish, and why others are withheld.

    ``instead`` maps each withheld device to the one that has its hardware.

    ``problems`` are mistakes in the sets. ``notes`` say where a default set gives way, and where
    two devices lead to the same hardware by different nodes.
    """

    devices: list[HostDevice]
    instead: dict[str, str] = field(default_factory=dict)
    problems: dict[str, str] = field(default_factory=dict)
    notes: dict[str, str] = field(default_factory=dict)


def offer(found: Sequence[HostDevice]) -> Offer:
    """Selects the devices to publish, withholding those that overlap or cannot be used.

    Of two devices with a node in common, one is normally withheld, unless both are shared. A PCI
    device that is both in a CDI spec and in /dev is offered only as the CDI device.
    """
    result = Offer([])
    with_spec = {device.hardware.pci for device in found if device.cdi} - {""}
    candidates = [d for d in found if d.cdi or d.hardware.pci not in with_spec]
    for device in (d for d in candidates if d.obstacle):
        result.problems[f"device {device.name}"] = f"withheld, because {device.obstacle}"
    candidates = [device for device in candidates if not device.obstacle]
    holders: defaultdict[object, list[HostDevice]] = defaultdict(list)
    for device in sorted(candidates, key=_precedence):
        parts: dict[object, str] = {device.cdi: device.cdi} if device.cdi else {}
        parts |= {node.number: node.path for node in device.nodes}
        clashes = (
            (p, o) for key, p in parts.items() for o in holders[key] if _clash(key, device, o)
        )
        for path, other in clashes:
            if _settle(result, device, other, path):
                break
        else:
            for key in parts:
                holders[key].append(device)
    result.devices.extend(device for device in candidates if device.name not in result.instead)
    result.notes.update(_same_hardware(result.devices))
    return result


def _same_hardware(offered: Sequence[HostDevice]) -> dict[str, str]:
    """Returns a note for each set whose hardware another device reaches by a different node.

    For example, the raw USB node of a stick also reaches its serial port.
    """
    nodes = [(d, n) for d in offered for n in d.nodes if n.sysfs and n.number in d.own]
    wider: defaultdict[Path | None, list[tuple[HostDevice, Node]]] = defaultdict(list)
    for device, node in nodes:
        wider[_reach(node)].append((device, node))
    notes: dict[str, str] = {}
    for device, node in nodes:
        for folder in (node.sysfs, *node.sysfs.parents) if node.sysfs else ():
            for other, theirs in wider.get(folder, ()):
                exclusive = device.origin.exclusive or other.origin.exclusive
                if exclusive and other is not device and theirs.number != node.number:
                    notes.setdefault(
                        f"nodes of set {device.origin.name}",
                        f"{node.path} of {device.name} and {theirs.path} of {other.name} (set "
                        f"{other.origin.name}) lead to the same hardware, so two pods can use it "
                        "at the same time; put both in one device, or remove one",
                    )
            if (folder / "idVendor").exists():  # the raw node of a hub is not that of its devices
                break
    return notes


def _reach(node: Node) -> Path | None:
    """Returns the sysfs folder of the other nodes to which this node gives access, if any."""
    kind, folder = subsystem(node), node.sysfs
    if folder and kind in ("scsi_generic", "bsg"):
        return folder.parents[1]
    if folder and kind == "nvme-generic":
        return folder.with_name(folder.name.replace("ng", "nvme"))
    return folder if kind in ("usb", "block", "nvme") else None


def _precedence(device: HostDevice) -> tuple[bool, bool]:
    """A sort key that puts the user's sets first, and among them those without wildcards."""
    origin = device.origin
    patterns = (*origin.nodes, *(path.path for path in origin.group), origin.cdi)
    return origin.is_default, any(map(has_magic, patterns))


def _clash(key: object, first: HostDevice, second: HostDevice) -> bool:
    """Returns whether two devices conflict over ``key``, a device number or CDI name of both."""
    if first.cdi and second.cdi and first.cdi != second.cdi:
        # Partitions of a GPU have nodes in common. The device "all" has those of each GPU.
        nested = first.own < second.own or second.own < first.own
        if not nested or first.origin.name == second.origin.name:
            return False
    if (key in first.own and key in second.own) or key == first.cdi:
        return first.origin.exclusive or second.origin.exclusive
    return any(key in device.own and device.origin.exclusive for device in (first, second))


def _settle(result: Offer, device: HostDevice, other: HostDevice, path: str) -> bool:
    """Reports that two devices have ``path``. Returns whether ``device`` is withheld for it."""
    mine, theirs = device.origin, other.origin
    subject, where = f"set {mine.name}", f"{path} is also in set {theirs.name}"
    if mine.is_default:
        result.notes[subject] = f"{where}, so this default set does not offer {device.name}"
    elif (mine.group or theirs.group) and not (mine.exclusive and theirs.exclusive):
        # generic-device-plugin's example offers /dev/snd for many pods and each card for one.
        result.problems[subject] = (
            f"{where}, so two pods can get it at the same time; remove it from one of the sets"
        )
        return False
    elif mine.name == theirs.name:
        result.problems[subject] = (
            f"{path} is also in device {other.name}, so {device.name} is withheld; name it once, "
            "or under 'with' if all devices need it"
        )
    else:
        result.problems[subject] = (
            f"{where}, so {device.name} is withheld; remove it from one of the sets"
        )
    result.instead[device.name] = other.name
    return True


def without_devices(
    machine: Machine, sets: Sequence[DeviceSet], found: Sequence[HostDevice]
) -> dict[str, str]:
    """Returns a message for each of the user's sets that finds no device."""
    have = {device.origin.name for device in found}
    wanted: defaultdict[str, list[str]] = defaultdict(list)
    for origin in sets:
        if not origin.is_default and origin.name not in have:
            wanted[origin.name] += _missing(machine, origin)
    return {name: f"nothing matches {', '.join(items)}" for name, items in wanted.items()}


def _missing(machine: Machine, origin: DeviceSet) -> Iterator[str]:
    """Yields descriptions of what a set has looked for in vain."""
    paths = (*origin.nodes, *origin.together, *origin.companions, *(p.path for p in origin.group))
    yield from (path for path in paths if not machine.matches(path))
    if all(map(machine.matches, origin.companions)):
        kinds = f" with a node of {' or '.join(origin.give)}" if origin.give else ""
        yield from (f"usb {_text(pattern)}{kinds}" for pattern in origin.usb)
        for pattern in origin.pci:
            limit = "" if pattern.is_exact else " other than a disk or an input device"
            yield f"pci {_text(pattern)} with a device node{limit}"
    yield from filter(None, [origin.cdi])


def _text(pattern: UsbPattern | PciPattern) -> str:
    values = {item.name: getattr(pattern, item.name) for item in fields(pattern)}
    return " ".join(f"{key}={value}" for key, value in values.items() if value != "*") or "*"

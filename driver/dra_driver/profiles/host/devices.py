"""Finds the host devices that match the device sets, and gives them stable names.

A name does not depend on the order in which the kernel found the devices: it consists of the name
of the set and the USB serial number, the USB port, the UUID of a GPU or the PCI address. Other
devices use their kernel name.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from glob import escape
from typing import Final

from dra_driver.profiles.host.cdi_specs import CdiDevice, CdiSpecs
from dra_driver.profiles.host.fields import GroupPath
from dra_driver.profiles.host.machine import Hardware, Machine, Node, subsystem
from dra_driver.profiles.host.sets import DeviceSet

#: Leaves room for the suffix of a copy (see driver) in the 63 characters of a device name.
_NAME_MAX: Final = 52
_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", re.IGNORECASE)
#: Serial numbers that manufacturers leave at a default have fewer different characters than this.
_CHARACTERS_MIN: Final = 3


@dataclass(frozen=True, slots=True)
class HostDevice:
    """A device of the host that the driver offers.

    ``names`` gives device nodes additional paths in the container: it maps each path to its device
    node. ``cdi`` is the fully qualified CDI name, if the device comes from a CDI spec.
    """

    name: str
    origin: DeviceSet
    hardware: Hardware
    nodes: tuple[Node, ...]
    names: Mapping[str, Node] = field(default_factory=dict)
    cdi: str = ""


@dataclass(frozen=True, slots=True)
class _Found:
    identity: str
    hardware: Hardware
    nodes: tuple[Node, ...]
    names: Mapping[str, Node] = field(default_factory=dict)
    cdi: str = ""
    path: str = ""


def find(machine: Machine, sets: Iterable[DeviceSet], specs: CdiSpecs) -> list[HostDevice]:
    found: list[HostDevice] = []
    usb = machine.usb_devices()
    repeated = frozenset(s for s, n in Counter(h.serial for h, _ in usb).items() if n > 1)
    for origin in sets:
        matches = [
            *_by_path(machine, origin.nodes, repeated),
            *_by_group(machine, origin.group, repeated),
            *_by_usb(usb, origin, repeated),
            *_by_cdi(machine, specs.find(origin.cdi)),
        ]
        more = tuple(n for p in origin.optional for _, nodes in machine.matches(p) for n in nodes)
        for match in matches:
            name = _name(origin.name, match.identity)
            nodes = tuple(dict.fromkeys((*match.nodes, *more)))
            names = {**match.names, origin.alias: nodes[0]} if origin.alias else match.names
            found.append(HostDevice(name, origin, match.hardware, nodes, names, match.cdi))
    return _numbered(found)


def offered(found: Sequence[HostDevice]) -> list[HostDevice]:
    """Returns the devices to publish.

    If a PCI device was found both in a CDI spec and in /dev, only the CDI device is returned.
    """
    taken = {device.hardware.pci for device in found if device.cdi} - {""}
    return [device for device in found if device.cdi or device.hardware.pci not in taken]


def overlaps(found: Iterable[HostDevice]) -> dict[str, str]:
    """Finds devices that must not be shared, but that two configuration entries both select.

    Returns a map from the entry (``set NAME``) to an error message.
    """
    problems, first = {}, dict[str, DeviceSet]()
    for device in found:
        name = device.cdi or device.nodes[0].path  # partitions of a GPU have the same first node
        origin, other = device.origin, first.setdefault(name, device.origin)
        if other.name != origin.name and (other.exclusive or origin.exclusive):
            problems[f"set {origin.name}"] = (
                f"{name} is also in set {other.name}, so two pods can get it at the same time; "
                "remove it from one of the sets"
            )
    return problems


def _by_path(
    machine: Machine, patterns: Iterable[str], repeated: frozenset[str]
) -> Iterator[_Found]:
    """Yields a device for each matching path. Links to the same device node count once."""
    seen: dict[tuple[Node, ...], list[str]] = {}
    fixed = set()
    for pattern in patterns:
        for path, nodes in machine.matches(pattern):
            seen.setdefault(nodes, []).append(path)
            if path == pattern:
                fixed.add(nodes)
    for nodes, paths in seen.items():
        hardware = machine.hardware(nodes[0])
        identity = _identity(hardware, repeated)
        if not identity and not (len(seen) == 1 and nodes in fixed):
            identity = nodes[0].path.rpartition("/")[2]
        links = [path for path in paths if not f"{nodes[0].path}/".startswith(f"{path}/")]
        yield _Found(identity, hardware, nodes, dict.fromkeys(links, nodes[0]), path=paths[0])


def _by_group(
    machine: Machine, group: Iterable[GroupPath], repeated: frozenset[str]
) -> Iterator[_Found]:
    """Yields devices that consist of several device nodes, one for each path pattern in ``group``.

    The first device gets the first match of each pattern, the second device the second, and so on.
    """
    matches = {path: list(_by_path(machine, [path.path], repeated)) for path in group}
    matches = {path: found for path, found in matches.items() if found or not path.optional}
    count = min((len(found) * path.limit for path, found in matches.items()), default=0)
    longest: list[_Found] = max(matches.values(), key=len, default=[])
    for index, device in enumerate(longest[:count]):
        parts = [_mounted(found[index % len(found)], path) for path, found in matches.items()]
        nodes = tuple(node for part in parts for node in part.nodes)
        names = {name: node for part in parts for name, node in part.names.items()}
        yield replace(device, nodes=nodes, names=names)


def _mounted(found: _Found, path: GroupPath) -> _Found:
    nodes = tuple(replace(node, permissions=path.permissions) for node in found.nodes)
    names, place = dict.fromkeys(found.names, nodes[0]), path.mount_path
    if place.endswith("/"):
        place += found.path.rpartition("/")[2]
    for node in nodes if place else ():
        in_folder = node.path.startswith(f"{found.path}/")
        names[place + node.path.removeprefix(found.path) if in_folder else place] = node
    return replace(found, nodes=nodes, names=names)


def _by_usb(
    usb: Iterable[tuple[Hardware, tuple[Node, ...]]], origin: DeviceSet, repeated: frozenset[str]
) -> Iterator[_Found]:
    for hardware, nodes in usb:
        ids = hardware.vendor, hardware.product, hardware.serial, hardware.port
        pattern = next((p for p in origin.usb if p.matches(*ids)), None)
        given = tuple(n for n in nodes if not origin.give or subsystem(n) in origin.give)
        if pattern is None or not given:
            continue
        by_port = pattern.port != "*"
        yield _Found(hardware.port if by_port else _identity(hardware, repeated), hardware, given)


def _by_cdi(machine: Machine, devices: Iterable[CdiDevice]) -> Iterator[_Found]:
    for device in devices:
        paths = [escape(path) for path in device.paths if path.startswith("/dev/")]
        nodes = tuple(n for path in paths for _, found in machine.matches(path) for n in found)
        # Sysfs has the hardware of only some device nodes: of /dev/dri/card0, not of /dev/nvidia0.
        hardware = next((h for n in nodes if (h := machine.hardware(n)).pci), Hardware())
        name, full_name = device.names[0], f"{device.kind}={device.names[0]}"
        if uuid := _UUID.search(name):
            hardware = replace(hardware, serial=name)
        identity = uuid[0] if uuid else hardware.pci or name
        yield _Found(identity, hardware, nodes, cdi=full_name)


def _identity(hardware: Hardware, repeated: frozenset[str]) -> str:
    """Returns an ID that is stable across reboots: the serial number, USB port or PCI address.

    Serial numbers in ``repeated`` are not used, because several USB devices have them.
    """
    serial = hardware.serial
    if serial and serial not in repeated and len(set(serial)) >= _CHARACTERS_MIN:
        return serial
    return hardware.port or hardware.pci


def _numbered(found: Sequence[HostDevice]) -> list[HostDevice]:
    """Append a number to duplicate names, as when one camera has several device nodes."""
    count, seen = Counter(device.name for device in found), Counter[str]()
    numbered = []
    for device in found:
        seen[device.name] += 1
        number = f"-{seen[device.name]}" if count[device.name] > 1 else ""
        numbered.append(replace(device, name=device.name + number))
    return numbered


def _name(prefix: str, identity: str) -> str:
    text = re.sub(r"[^a-z0-9]+", "-", identity.lower()).strip("-")
    name = f"{prefix}-{text}" if text else prefix
    if len(name) <= _NAME_MAX:
        return name
    digest = hashlib.sha256(identity.encode()).hexdigest()[:8]
    return f"{name[: _NAME_MAX - 9].rstrip('-')}-{digest}"

"""Keeps device names stable after an upgrade from a release that stored no history.

Such a release computed the names at each scan, from the devices that were present. This module
works out which hardware each name stood for. It has two sources: ``published.json`` lists the
names, and the CDI files of prepared claims list their device nodes.
"""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from dra_driver.profiles.host.devices import HostDevice
from dra_driver.profiles.host.machine import Hardware, Machine
from dra_driver.profiles.host.names import Identity, is_real_serial, name_of

#: The suffix of the copies that replace a shared device in a cluster without device sharing.
COPY: Final = re.compile(r"-share-\d+$")
_UNREADABLE: Final = (OSError, ValueError, LookupError, TypeError, AttributeError)


def published(folder: Path) -> dict[str, Identity]:
    """Returns the last published devices by name, each identified by its attributes."""
    return {name: _identity(texts) for name, texts in _attributes(folder).items()}


def drivers(folder: Path) -> dict[str, str]:
    """Returns the kernel driver of each device that was published last, if it had one."""
    return {name: texts["driver"] for name, texts in _attributes(folder).items() if texts["driver"]}


def _attributes(folder: Path) -> Mapping[str, Mapping[str, str]]:
    """Returns the string attributes of each published device. A missing one reads as ""."""
    found = {}
    try:
        for item in json.loads((folder / "published.json").read_bytes())["slices"]:
            for device in item["spec"].get("devices", ()):
                texts = {k: v.get("string", "") for k, v in device["attributes"].items()}
                found[COPY.sub("", device["name"])] = defaultdict(str, texts)
    except _UNREADABLE:
        return {}
    return found


def _identity(texts: Mapping[str, str]) -> Identity:
    if texts["serial"] and not texts["port"]:  # the UUID of a GPU
        return Identity(texts["set"], texts["serial"])
    pci = texts["resource.kubernetes.io/pciBusID"]
    hardware = Hardware(texts["vendor"], texts["product"], texts["serial"], texts["port"], pci=pci)
    return Identity.of(texts["set"], hardware)


def given_out(cdi_folder: Path | None, driver: str) -> dict[str, str]:
    """Returns the path of the first node of each device of a prepared claim."""
    found = {}
    for file in cdi_folder.glob(f"k8s.{driver}-claim_*.json") if cdi_folder else ():
        try:
            for device in json.loads(file.read_bytes())["devices"]:
                name = COPY.sub("", device["name"].rpartition("_")[2])
                found[name] = device["containerEdits"]["deviceNodes"][0]["hostPath"]
        except _UNREADABLE:
            continue
    return found


def match(
    machine: Machine,
    found: Sequence[HostDevice],
    names: Mapping[str, Identity],
    paths: Mapping[str, str],
) -> dict[str, HostDevice]:
    """Maps former names to present devices. Omits a name whose device is gone or ambiguous.

    ``paths`` gives the path of a device node for some of the names. That is the best evidence,
    because a device may have been unplugged since the names were computed.
    """
    result = {}
    sources = {device.name: _source(machine, device) for device in found}
    for name, old in names.items():
        of_set = [device for device in found if device.origin.name == old.set]
        same = [d for d in of_set if _may_be(d, sources[d.name].hardware, old)]
        holding = [d for d in same if paths.get(name) in {node.path for node in d.nodes}]
        siblings = [other for other, identity in names.items() if identity == old]
        if len(holding) == 1:
            result[name] = holding[0]
        elif name in paths and not (old.place or holding):
            continue  # its node is gone
        elif len(same) == 1 and (old.place or _is_folder(same[0])) and _is_one(same[0], siblings):
            result[name] = same[0]
        elif device := dict(_computed(same, sources, len(siblings))).get(name):
            result[name] = device
    return result


class _Source(NamedTuple):
    """The node that a device was named after. ``literal`` means that no wildcard selected it."""

    hardware: Hardware
    kernel_name: str = ""
    literal: bool = False


def _source(machine: Machine, device: HostDevice) -> _Source:
    """Describes the node from which the former release derived a device's name.

    That is the first node. In a group, it is the node of the first path with the most matches.
    """
    if device.cdi:
        return _Source(device.hardware)
    origin, node, path = device.origin, device.nodes[0], device.path
    matches = max((machine.matches(p.path) for p in origin.group), key=len, default=[])
    for matched, nodes in matches:
        if nodes[0].number in {own.number for own in device.nodes}:
            node, path = nodes[0], matched
    literal = path in (*origin.nodes, *(item.path for item in origin.group))
    return _Source(machine.hardware(node), node.path.rpartition("/")[2], literal)


def _is_folder(device: HostDevice) -> bool:
    return bool(device.needs) and device.needs[0] == device.path


def _is_one(device: HostDevice, names: Sequence[str]) -> bool:
    """Returns whether all of ``names``, which have the same identity, can refer to ``device``.

    One device has several names only if a set found the same hardware twice.
    """
    return len(names) == 1 or not device.wish.identity.role or bool(device.origin.usb)


def _may_be(device: HostDevice, hardware: Hardware, old: Identity) -> bool:
    """Returns whether the device is compatible with the published identity ``old``."""
    if _is_folder(device):
        return True  # its first node may be another one by now
    new = Identity.of(old.set, hardware)
    if new.serial[:64] != old.serial or (new.serial and old.ids and new.ids != old.ids):
        return False
    if old.place and old.place == device.hardware.pci:  # also that of a VFIO group
        return True
    # On some boards, releases up to 0.6.0 published no PCI address.
    return new.place == old.place or device.wish.moves or not (old.place or hardware.port)


def _computed(
    found: Sequence[HostDevice], sources: Mapping[str, _Source], expected: int
) -> Iterator[tuple[str, HostDevice]]:
    """Repeats the former naming rules, and yields the names that a set's devices may have had.

    ``expected`` is the number of such devices that were published.
    """
    plain = []
    for device in found:
        hardware, kernel_name, literal = sources[device.name]
        twin = hardware == device.hardware and not (device.wish.moves or _is_folder(device))
        real = is_real_serial(hardware.serial) and not twin
        label = hardware.serial if real else hardware.port or hardware.pci
        if device.cdi:
            yield name_of(device.origin.name, device.wish.label), device
        elif not label:
            yield name_of(device.origin.name, kernel_name), device
            label = "" if literal else kernel_name
        plain.append(name_of(device.origin.name, label))
    count, seen = Counter(plain), Counter[str]()
    for name, device in zip(plain, found, strict=True):
        seen[name] += 1
        if count[name] == 1:
            yield name, device
        elif len(found) == expected:  # with one more or less, the numbers have shifted
            yield f"{name}-{seen[name]}", device

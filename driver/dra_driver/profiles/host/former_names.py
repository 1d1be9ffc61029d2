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

from dra_driver.profiles.host.host_device import HostDevice
from dra_driver.profiles.host.machine import Hardware, Machine
from dra_driver.profiles.host.names import Identity, is_real_serial, name_of

#: The suffix of the copies that replace a shared device in a cluster without device sharing.
COPY_SUFFIX: Final = re.compile(r"-share-\d+$")
_UNREADABLE: Final = (OSError, ValueError, LookupError, TypeError, AttributeError)


def published(folder: Path) -> dict[str, Identity]:
    """Returns the last published devices by name, each identified by its attributes."""
    return {name: _identity(attributes) for name, attributes in _attributes(folder).items()}


def drivers(folder: Path) -> dict[str, str]:
    """Returns the kernel driver of each device that was published last, if it had one."""
    return {
        name: attributes["driver"]
        for name, attributes in _attributes(folder).items()
        if attributes["driver"]
    }


def _attributes(folder: Path) -> Mapping[str, Mapping[str, str]]:
    """Returns the string attributes of each published device. A missing one reads as ""."""
    by_device = {}
    try:
        for resource_slice in json.loads((folder / "published.json").read_bytes())["slices"]:
            for device in resource_slice["spec"].get("devices", ()):
                attributes = {k: v.get("string", "") for k, v in device["attributes"].items()}
                by_device[COPY_SUFFIX.sub("", device["name"])] = defaultdict(str, attributes)
    except _UNREADABLE:
        return {}
    return by_device


def _identity(attributes: Mapping[str, str]) -> Identity:
    if attributes["serial"] and not attributes["port"]:  # the UUID of a GPU
        return Identity(attributes["set"], attributes["serial"])
    pci = attributes["resource.kubernetes.io/pciBusID"]
    hardware = Hardware(
        attributes["vendor"],
        attributes["product"],
        attributes["serial"],
        attributes["port"],
        pci=pci,
    )
    return Identity.of(attributes["set"], hardware)


def prepared_paths(cdi_folder: Path | None, driver: str) -> dict[str, str]:
    """Returns the path of the first node of each device of a prepared claim."""
    paths = {}
    for file in cdi_folder.glob(f"k8s.{driver}-claim_*.json") if cdi_folder else ():
        try:
            for device in json.loads(file.read_bytes())["devices"]:
                name = COPY_SUFFIX.sub("", device["name"].rpartition("_")[2])
                paths[name] = device["containerEdits"]["deviceNodes"][0]["hostPath"]
        except _UNREADABLE:
            continue
    return paths


def has_cdi_file(cdi_folder: Path | None, driver: str, uid: str) -> bool:
    """Returns whether a claim has been prepared, so that its containers may be running."""
    return cdi_folder is not None and (cdi_folder / f"k8s.{driver}-claim_{uid}.json").exists()


def host_paths(cdi_folder: Path | None, driver: str, uid: str) -> set[str]:
    """Returns the paths of the nodes that a prepared claim's containers get."""
    if cdi_folder is None:
        return set()
    try:
        content = json.loads((cdi_folder / f"k8s.{driver}-claim_{uid}.json").read_bytes())
        edits = [device["containerEdits"] for device in content["devices"]]
        return {node["hostPath"] for item in edits for node in item.get("deviceNodes", ())}
    except _UNREADABLE:
        return set()


def match(
    machine: Machine,
    devices: Sequence[HostDevice],
    names: Mapping[str, Identity],
    paths: Mapping[str, str],
) -> dict[str, HostDevice]:
    """Maps former names to present devices. Omits a name whose device is gone or ambiguous.

    ``paths`` gives the path of a device node for some of the names. That is the best evidence,
    because a device may have been unplugged since the names were computed.

    ``names`` has the identity with which each name was published.
    """
    matched = {}
    sources = {device.name: _name_source(machine, device) for device in devices}
    for name, old in names.items():
        in_set = [device for device in devices if device.device_set.name == old.set]
        candidates = [d for d in in_set if _is_compatible(d, sources[d.name].hardware, old)]

        # 1. Exactly one candidate has the node that is recorded for the name.
        with_node = [d for d in candidates if paths.get(name) in {node.path for node in d.nodes}]
        if len(with_node) == 1:
            matched[name] = with_node[0]
            continue
        if name in paths and not old.place and not with_node:
            continue  # the node is gone, and nothing else identifies the device

        # 2. There is only one candidate, and a port, an address or a folder identifies it.
        siblings = [other for other, identity in names.items() if identity == old]
        if len(candidates) == 1:
            candidate = candidates[0]
            if (old.place or _is_folder(candidate)) and _can_have_all_names(candidate, siblings):
                matched[name] = candidate
                continue

        # 3. The former naming rules give this name to one of the candidates.
        recomputed = dict(_recompute_names(candidates, sources, len(siblings)))
        if name in recomputed:
            matched[name] = recomputed[name]
    return matched


class _NameSource(NamedTuple):
    """The node that a device was named after. ``literal`` means that no wildcard selected it."""

    hardware: Hardware
    kernel_name: str = ""
    literal: bool = False


def _name_source(machine: Machine, device: HostDevice) -> _NameSource:
    """Describes the node from which the former release derived a device's name.

    That is the first node. In a group, it is the node of the first path with the most matches.
    """
    if device.cdi:
        return _NameSource(device.hardware)
    device_set = device.device_set
    node = device.nodes[0]
    path = device.path
    matches = max((machine.matches(p.path) for p in device_set.group), key=len, default=[])
    for matched, nodes in matches:
        if nodes[0].number in {device_node.number for device_node in device.nodes}:
            node = nodes[0]
            path = matched
    literal = path in (*device_set.nodes, *(group_path.path for group_path in device_set.group))
    return _NameSource(machine.hardware(node), node.path.rpartition("/")[2], literal)


def _is_folder(device: HostDevice) -> bool:
    """Returns whether the device stands for all nodes in a folder, such as /dev/snd."""
    return bool(device.needs) and device.needs[0] == device.path


def _can_have_all_names(device: HostDevice, names: Sequence[str]) -> bool:
    """Returns whether all of ``names``, which have the same identity, can refer to ``device``.

    One device has several names only if a set found the same hardware twice.
    """
    return len(names) == 1 or not device.naming.identity.role or bool(device.device_set.usb)


def _is_compatible(device: HostDevice, hardware: Hardware, old: Identity) -> bool:
    """Returns whether the device is compatible with the published identity ``old``."""
    if _is_folder(device):
        return True  # its first node may be another one by now
    new = Identity.of(old.set, hardware)
    if new.serial[:64] != old.serial or (new.serial and old.ids and new.ids != old.ids):
        return False
    if old.place and old.place == device.hardware.pci:
        # This also covers a VFIO group, which has the PCI address of its first function.
        return True
    # On some boards, releases up to 0.6.0 published no PCI address.
    return (
        new.place == old.place or device.naming.follows_serial or not (old.place or hardware.port)
    )


def _recompute_names(
    devices: Sequence[HostDevice], sources: Mapping[str, _NameSource], expected: int
) -> Iterator[tuple[str, HostDevice]]:
    """Repeats the former naming rules, and yields the names that a set's devices may have had.

    ``expected`` is the number of such devices that were published.
    """
    base_names = []
    for device in devices:
        hardware, kernel_name, literal = sources[device.name]
        # A serial number was not used if another device had it, too.
        is_duplicate = hardware == device.hardware and not (
            device.naming.follows_serial or _is_folder(device)
        )
        if is_real_serial(hardware.serial) and not is_duplicate:
            label = hardware.serial
        else:
            label = hardware.port or hardware.pci
        if device.cdi:
            yield name_of(device.device_set.name, device.naming.label), device
        elif not label:
            yield name_of(device.device_set.name, kernel_name), device
            label = "" if literal else kernel_name
        base_names.append(name_of(device.device_set.name, label))
    # Devices with the same base name were numbered.
    count = Counter(base_names)
    seen = Counter[str]()
    for name, device in zip(base_names, devices, strict=True):
        seen[name] += 1
        if count[name] == 1:
            yield name, device
        elif len(devices) == expected:  # with one more or less, the numbers have shifted
            yield f"{name}-{seen[name]}", device

"""Builds the container edits for host devices: device nodes, mounts and environment variables."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

from dra_driver import api
from dra_driver.profiles.host import udev
from dra_driver.profiles.host.devices import HostDevice, main_node
from dra_driver.profiles.host.machine import Node, subsystem
from dra_driver.profiles.host.sets import DeviceSet

#: How the scheduler names the requests that it makes of extended resources.
_OF_CONTAINER: Final = re.compile(r"(container-\d+)-request-\d+")
_PLACEHOLDER: Final = re.compile(r"\$\{(path|address)\}")


def paths(device: HostDevice, sets: Sequence[DeviceSet]) -> dict[str, Node]:
    """Returns a device's nodes, keyed by their paths in a container.

    A node normally keeps its host path. It loses that if it also has another path, and any set uses
    the host path as an alias or mountPath. This rule depends on the sets alone, because a container
    can have devices of several claims.
    """
    chosen = _chosen_paths(sets)
    named = set(device.names.values())
    kept = (node for node in device.nodes if not (node in named and node.path in chosen))
    return {**{node.path: node for node in kept}, **device.names}


def _chosen_paths(sets: Sequence[DeviceSet]) -> set[str]:
    """Returns the container paths that the sets configure as an alias or mountPath."""
    aliases = {origin.alias for origin in sets}
    mount_paths = {path.mount_path for origin in sets for path in origin.group}
    return (aliases | mount_paths) - {""}


def _with_links(device: HostDevice, sets: Sequence[DeviceSet]) -> dict[str, Node]:
    """Returns :func:`paths` plus udev's links, unless they overlap an alias or mountPath."""
    found = paths(device, sets)
    chosen = _chosen_paths(sets)
    for link, node in device.links.items():
        if not any(_is_within(link, path) or _is_within(path, link) for path in chosen):
            found.setdefault(link, node)
    return found


def _is_within(path: str, outer: str) -> bool:
    return path == outer or path.startswith(f"{outer}/")


def shared_paths(found: Sequence[HostDevice], sets: Sequence[DeviceSet]) -> dict[str, str]:
    """Finds the sets that have different nodes at one path. Returns a note for each."""
    notes, first = {}, dict[str, tuple[str, Node]]()
    for device in found:
        for path, node in () if device.cdi else paths(device, sets).items():
            name, other = first.setdefault(path, (device.origin.name, node))
            if name != device.origin.name and other.number != node.number:
                notes[f"path {path}"] = (
                    f"is {other.path} in set {name} and {node.path} in set {device.origin.name}; "
                    "for a container that needs both, give each an alias or mountPath of its own"
                )
    return notes


def edits(
    devices: Sequence[tuple[str, HostDevice]], sets: Sequence[DeviceSet]
) -> tuple[list[api.ContainerEdits], list[str]]:
    """Returns the container edits for a claim's devices, and a message for each path conflict.

    ``devices`` contains pairs of a request name and a device. If two nodes need the same path, the
    one with an alias or mountPath gets it, or else the first.
    """
    wanted = [{} if device.cdi else _with_links(device, sets) for _, device in devices]
    containers = [_container(request) for request, _ in devices]
    claims = sorted(
        (path not in devices[index][1].names, index, path)
        for index, nodes in enumerate(wanted)
        for path in nodes
    )
    owners: defaultdict[str, list[tuple[int, Node]]] = defaultdict(list)
    clashes = []
    for is_host_name, index, path in claims:
        node, mine = wanted[index][path], containers[index]
        rivals = [
            (other, theirs)
            for other, theirs in owners[path]
            if theirs.number != node.number and not _apart(mine, containers[other])
        ]
        owners[path].append((index, node))
        if not rivals:
            continue
        name, (other, theirs) = devices[index][1].name, rivals[0]
        clash = f"{path} is {theirs.path} of {devices[other][1].name}"
        if is_host_name or any(containers[other] == mine for other, _ in rivals):
            place = f"{path}-{len(rivals) + 1}"
            wanted[index][place] = wanted[index].pop(path)
            clashes.append(f"{clash}, so {node.path} of {name} is at {place}")
        else:  # two requests may well be for two containers, each of which expects its alias
            clashes.append(f"{clash} and {node.path} of {name}, so no container can have both")
    return [
        api.ContainerEdits(
            env=_variables(
                device, [d for (_, d), c in zip(devices, containers, strict=True) if c == mine]
            ),
            device_nodes=tuple(
                api.DeviceNode(path, n.kind, n.major, n.minor, n.permissions, host_path=n.path)
                for path, n in nodes.items()
            ),
            mounts=(udev.DATABASE,) if device.origin.udev else (),
            cdi_devices=(device.cdi,) if device.cdi else (),
        )
        for (_, device), nodes, mine in zip(devices, wanted, containers, strict=True)
    ], clashes


def _container(request: str) -> str:
    """Returns a key that is equal for devices that go to the same containers.

    For an extended resource the container is known, and the key is ``/container-N``. Otherwise the
    key is the request's name.
    """
    match = _OF_CONTAINER.fullmatch(request)
    return f"/{match[1]}" if match else request


def _apart(first: str, second: str) -> bool:
    """Returns whether two container keys certainly refer to different containers."""
    return first != second and first.startswith("/") and second.startswith("/")


def _variables(device: HostDevice, together: Sequence[HostDevice]) -> Mapping[str, str]:
    """Returns the set's environment variables, with ``${path}`` and ``${address}`` expanded.

    A placeholder lists the values of all devices that the container has from this set.
    """
    alike = [other for other in together if other.origin.name == device.origin.name]

    def values(match: re.Match[str]) -> str:
        if match[1] == "path":
            return ",".join(main_node(other).path for other in alike if other.nodes)
        return ",".join(address for other in alike for address in _addresses(other))

    return {key: _PLACEHOLDER.sub(values, text) for key, text in device.origin.env.items()}


def _addresses(device: HostDevice) -> Sequence[str]:
    """Returns the values for ``${address}``: PCI addresses, or ``bus:device`` for USB."""
    raw = (node.path.split("/")[-2:] for node in device.nodes if subsystem(node) == "usb")
    usb = [":".join(number.lstrip("0") for number in numbers) for numbers in raw]
    hardware = device.hardware
    return device.addresses or usb or [*filter(None, [hardware.bus_address or hardware.pci])]

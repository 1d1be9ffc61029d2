"""Warns if a drain leaves out another driver that publishes the same PCI device, or its functions.

The scheduler takes the devices of two drivers for different hardware, so the pods of the other
driver keep running on a card that looks drained.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from dra_cli.commands.drain.derived_names import stem
from dra_cli.inputs.named_devices import NamedDevices, as_address
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import counted, listed
from dra_core.model.devices import DeviceId
from dra_core.pools import hardware

#: How many nodes get a warning of their own.
_NODES_MAX: Final = 5

#: The devices of one node, by PCI address.
_ByAddress = Mapping[str, set[DeviceId]]


def warnings(
    snapshot: ClusterSnapshot, selected: Collection[DeviceId], command: str
) -> Iterator[str]:
    """Yields a warning for each node with such devices, and the ``command`` that covers them."""
    overlaps = {}
    for node, by_address in _devices_by_node(snapshot, selected).items():
        if left_out := _left_out(by_address, selected):
            overlaps[node] = left_out
    for node in sorted(overlaps)[:_NODES_MAX]:
        left_out = overlaps[node]
        devices = sorted(set().union(*left_out.values()))
        drivers = sorted({device.driver for device in devices})
        names = " ".join(_names_covering(snapshot, node, left_out))
        yield (
            f"warning: on node {node}, {listed(sorted(left_out))} is also published by "
            f"{listed(drivers)}, whose pods can still use it; to cover both drivers, run: "
            f"{command} {names} --node {node}"
        )
    if len(overlaps) > _NODES_MAX:
        others = counted(len(overlaps) - _NODES_MAX, "more node")
        yield f"warning: the same holds on {others}; dra doctor lists them"


def about_functions(
    lookup: NamedDevices, selected: set[DeviceId], names: Collection[str], command: str
) -> Iterator[str]:
    """Yields a warning for each selected NIC whose virtual functions stay in service.

    ``names`` are the command's arguments.
    """
    warned = 0
    for node, address in sorted(lookup.places(selected)):
        left_out = lookup.certain_functions_at(node, address) - selected
        if not left_out:
            continue
        warned += 1
        if warned > _NODES_MAX:
            continue
        advice = f"{command} {address} --node {node}"
        if address in map(as_address, names):  # the same command would find the same stored drain
            advice += f" --name {stem(f'{node}-{address}-functions')}"
        yield (
            f"warning: the virtual functions {listed(sorted(map(str, left_out)))} of {address} "
            f"stay in service; to cover them too, run: {advice}"
        )
    if warned > _NODES_MAX:
        yield f"warning: the same holds for {counted(warned - _NODES_MAX, 'more NIC')}"


def _devices_by_node(
    snapshot: ClusterSnapshot, selected: Collection[DeviceId]
) -> dict[str, _ByAddress]:
    """Returns the devices with a PCI address, on the nodes of the selected devices."""
    published = [device for pool in snapshot.devices.pools() for device in pool.devices]
    # node_selection[0] is the nodeName of the device or its slice.
    nodes = {device.node_selection[0] for device in published if device.id in selected}
    cards = NamedDevices(snapshot, "", "").cards(selected)
    by_node: dict[str, defaultdict[str, set[DeviceId]]] = {}
    for device in published:
        node = device.node_selection[0]
        if not node or node not in nodes:
            continue
        addresses = {name for name in hardware.identities(device.device) if ":" in name}
        if card := cards.get(device.id):  # a partition may name only the UUID of its card
            addresses.update(card.addresses)
        for address in addresses:
            by_node.setdefault(node, defaultdict(set))[address].add(device.id)
    return dict(by_node)


def _left_out(by_address: _ByAddress, selected: Collection[DeviceId]) -> _ByAddress:
    """Returns the devices at the selected addresses, of drivers that have none selected there."""
    left_out = {}
    for address, devices in by_address.items():
        drivers = {device.driver for device in devices if device in selected}
        others = {device for device in devices if device.driver not in drivers}
        if drivers and others:
            left_out[address] = others
    return left_out


def _names_covering(snapshot: ClusterSnapshot, node: str, left_out: _ByAddress) -> list[str]:
    """Returns the addresses, and the full names of the devices that an address does not select.

    Some drivers have the address only in the name of a device.
    """
    lookup = NamedDevices(snapshot, node, "")
    addresses = [address for address in sorted(left_out) if lookup.has(address)]
    covered = lookup.selected(lookup.selectors(addresses)) if addresses else set()
    uncovered = set().union(*left_out.values()) - covered
    return [*addresses, *map(str, sorted(uncovered))]

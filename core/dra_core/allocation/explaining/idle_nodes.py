"""Finds the nodes that have room for a pod, and lack a kind of device that other nodes have.

Everything else reasons from the published devices. To that, a node whose driver does not run is
invisible, and the cluster looks full.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.allocation.allocator.requests import Option, options
from dra_core.allocation.placement.neighbours import labels_of
from dra_core.allocation.placement.nodes import offered, requests
from dra_core.allocation.placement.places import Places
from dra_core.allocation.reasons import Code, Finding, Unschedulable
from dra_core.cel import CelError
from dra_core.errors import InvalidValue, listed
from dra_core.model.claims import Claim
from dra_core.model.requests import DeviceSelector
from dra_core.wire import JSON

_INSTANCE_TYPE: Final = "node.kubernetes.io/instance-type"
#: Nodes with and without devices have these labels alike.
_GENERAL_LABELS: Final = ("kubernetes.io/os", "kubernetes.io/arch", "topology.kubernetes.io/")
#: How many nodes the facts name.
_NAMED: Final = 100


@dataclass(frozen=True, slots=True)
class IdleNodes:
    """``suspect`` names nodes that seem meant for the pod, and ``others`` the remaining ones."""

    suspect: Sequence[Finding] = ()
    others: Sequence[Finding] = ()


@dataclass(frozen=True, slots=True)
class _Wish:
    """A request with its alternatives, and the nodes that have such a device, free or not."""

    options: Sequence[Option]
    nodes: Collection[str]
    #: Whether these devices belong to their nodes, and are not reached over a network.
    is_local: bool
    is_extended: bool


def find(claims: Sequence[Claim], places: Places, troubled: Collection[str]) -> IdleNodes:
    """``troubled`` names the nodes on which a driver reports a problem."""
    if places.pod is None or places.pinned or not places.fleet.known:
        return IdleNodes()
    try:
        wishes = list(_wishes(claims, places))
    except (Unschedulable, InvalidValue):
        return IdleNodes()
    if not all(wish.nodes for wish in wishes):
        return IdleNodes()  # what no node has is the cause
    # Some drivers take a device out of their slice while it is in use.
    hiding = {device.pool for device in places.devices.unpublished()}
    signs = _Signs(places.pod, wishes, places)
    suspect: dict[str, list[str]] = {}
    others: dict[str, list[str]] = {}
    for name, node in places.nodes.items():
        wish = _first_missing(wishes, node, places)
        if wish is None or name in hiding:
            continue
        classes = " or ".join(dict.fromkeys(o.request.device_class_name for o in wish.options))
        what = f"no device of class {classes}"
        has_class = _has_class(wish, node, places)
        if has_class:
            what += f" that request {wish.options[0].name.partition('/')[0]} selects"
        if name in troubled or (not has_class and signs.is_meant(node, wish)):
            suspect.setdefault(what, []).append(name)
        elif not has_class:
            others.setdefault(what, []).append(name)
    return IdleNodes(_findings(suspect), _findings(others))


def _wishes(claims: Sequence[Claim], places: Places) -> Iterator[_Wish]:
    extended = next(filter(None, map(places.extended_on, places.nodes.values())), None)
    for claim in [*claims, extended.claim] if extended else claims:
        for request in claim.spec.devices.requests:
            found = options(claim, request, places.classes, places.devices.features)
            nodes, is_local = _nodes_with(found, places)
            yield _Wish(found, nodes, is_local, extended is not None and claim is extended.claim)


def _nodes_with(alternatives: Sequence[Option], places: Places) -> tuple[set[str], bool]:
    found: set[str] = set()
    is_local = True
    reaches: list[object] = []
    for pool in places.devices.pools():
        for device in pool.devices:
            name = device.node_selection[0]
            is_known = name in found if name else device.node_selection in reaches
            if is_known or not any(_selects(_selectors(o), device) for o in alternatives):
                continue
            if name:
                found.add(name)
                continue
            is_local = False
            reaches.append(device.node_selection)
            nodes = places.fleet.nodes.items()
            found.update(name for name, node in nodes if device.is_available_on(node))
    return found, is_local


def _first_missing(wishes: Sequence[_Wish], node: JSON, places: Places) -> _Wish | None:
    for wish in wishes:
        if wish.is_extended and not places.extended_on(node):
            continue  # its device plugin offers the resource
        if node["metadata"]["name"] not in wish.nodes:
            return wish
    return None


def _has_class(wish: _Wish, node: JSON, places: Places) -> bool:
    return any(
        _selects(option.device_class.spec.selectors, device)
        for pool in places.devices.pools_for(node)
        for device in pool.devices
        for option in wish.options
    )


def _selectors(option: Option) -> Iterable[DeviceSelector]:
    return (*option.device_class.spec.selectors, *option.request.selectors)


def _selects(selectors: Iterable[DeviceSelector], device: PublishedDevice) -> bool:
    """If a selector fails, that is the cause, and no device is called missing."""
    try:
        return all(device.is_selected_by(item.expression or "") for item in selectors)
    except CelError:
        return True


class _Signs:
    """Tells a node that has lost its devices from one that never had any, as far as that shows."""

    def __init__(self, pod: JSON, wishes: Sequence[_Wish], places: Places) -> None:
        self._wishes = wishes
        self._resources = [name for name in requests(pod) if "/" in name]
        keys = pod["spec"].get("nodeSelector") or {}
        self._is_narrowed = any(not key.startswith(_GENERAL_LABELS) for key in keys)
        self._types = {
            id(wish): {_instance_type(places.fleet.nodes.get(name)) for name in wish.nodes} - {""}
            for wish in wishes
        }

    def is_meant(self, node: JSON, missing: _Wish) -> bool:
        if self._is_narrowed or _instance_type(node) in self._types[id(missing)]:
            return True
        if any(offered(node, resource) for resource in self._resources):
            return True
        name = node["metadata"]["name"]
        return any(wish.is_local and name in wish.nodes for wish in self._wishes)


def _instance_type(node: JSON | None) -> str:
    return labels_of(node).get(_INSTANCE_TYPE, "") if node else ""


def _findings(lacking: dict[str, list[str]]) -> list[Finding]:
    found = []
    for what, names in lacking.items():
        names.sort()
        who = f"nodes {listed(names)} have" if names[1:] else f"node {names[0]} has"
        facts = {"nodes": len(names), "names": names[:_NAMED]}
        found.append(
            Finding(Code.NODE_WITHOUT_DEVICES, f"{who} room for the pod, but {what}", facts)
        )
    return found

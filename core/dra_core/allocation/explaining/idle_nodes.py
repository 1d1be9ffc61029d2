"""Finds the nodes that have room for a pod, and lack a kind of device that other nodes have.

The rest of an explanation looks only at published devices. It cannot see a node whose driver does
not run, so the cluster would just look full.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.allocation.allocator.requests import Option, options
from dra_core.allocation.explaining.node_evidence import Evidence
from dra_core.allocation.placement.feasible_nodes import SchedulingContext
from dra_core.allocation.placement.nodes import offered, requests
from dra_core.allocation.reasons import Code, Finding, Unschedulable
from dra_core.cel import CelError
from dra_core.errors import InvalidValue, listed
from dra_core.model.claims import Claim
from dra_core.model.objects import empty_map
from dra_core.model.requests import DeviceSelector
from dra_core.wire import JSON

#: The most node names in a finding's ``facts``.
_NAMED: Final = 100


@dataclass(frozen=True, slots=True)
class IdleNodes:
    """Findings about the nodes that have room for the pod, but not its devices.

    ``suspect`` is about nodes that probably should have the devices, and ``others`` about the rest.
    """

    suspect: Sequence[Finding] = ()
    others: Sequence[Finding] = ()
    #: All nodes of ``suspect``, by a text such as "no device of class gpu".
    lacking: Mapping[str, Sequence[str]] = empty_map()


@dataclass(frozen=True, slots=True, eq=False)
class _Need:
    """A request with its alternatives, and the nodes that have such a device, free or not."""

    options: Sequence[Option]
    nodes: Collection[str]
    drivers: Collection[str]
    #: Whether these devices belong to their nodes, and are not reached over a network.
    is_local: bool
    is_extended: bool

    @property
    def class_names(self) -> list[str]:
        return list(dict.fromkeys(option.request.device_class_name for option in self.options))


def find(
    claims: Sequence[Claim], context: SchedulingContext, troubled: Collection[str]
) -> IdleNodes:
    """Returns the nodes that could run the pod if they had its devices.

    ``troubled`` names the nodes on which a driver reports a problem.
    """
    if context.pod is None or context.pinned or not context.fleet.known:
        return IdleNodes()
    try:
        needs = list(_needs(claims, context))
    except (Unschedulable, InvalidValue):
        return IdleNodes()
    if not all(need.nodes for need in needs):
        # If no node has a requested kind of device, that is the cause, and no node stands out.
        return IdleNodes()
    # Some drivers take a device out of their slice while it is in use. Such a pool is
    # assumed to have the name of its node.
    pools_with_hidden_devices = {device.pool for device in context.devices.unpublished()}
    evidence = {need: _evidence(context.pod, need, needs, context) for need in needs}
    suspect: dict[str, list[str]] = {}
    others: dict[str, list[str]] = {}
    for name, node in context.nodes.items():
        need = _first_missing(needs, node, context)
        if need is None or name in pools_with_hidden_devices:
            continue
        missing = f"no device of class {' or '.join(need.class_names)}"
        has_class = _has_class(need, node, context)
        if has_class:
            missing += f" that request {need.options[0].name.partition('/')[0]} selects"
        if name in troubled:
            suspect.setdefault(missing, []).append(name)
        elif has_class:
            continue  # the node has its devices, and they are just not the requested ones
        elif evidence[need].should_have(node, has_driver=_has_driver(need, node, context)):
            suspect.setdefault(missing, []).append(name)
        else:
            others.setdefault(missing, []).append(name)
    return IdleNodes(_findings(suspect), _findings(others), suspect)


def requested_among(
    devices: Sequence[PublishedDevice], claims: Sequence[Claim], context: SchedulingContext
) -> list[PublishedDevice]:
    """Returns those of the devices that a request or an extended resource of the pod selects."""
    if not devices:
        return []
    try:
        wanted = [_selectors(option) for need in _needs(claims, context) for option in need.options]
    except (Unschedulable, InvalidValue):
        return []
    return [item for item in devices if any(may_select(selectors, item) for selectors in wanted)]


def _needs(claims: Sequence[Claim], context: SchedulingContext) -> Iterator[_Need]:
    """Yields each request of the claims and of the pod's extended resources."""
    extended = next(filter(None, map(context.extended_on, context.nodes.values())), None)
    if extended:
        claims = [*claims, extended.claim]
    for claim in claims:
        for request in claim.spec.devices.requests:
            alternatives = options(claim, request, context.classes, context.devices.features)
            is_extended = extended is not None and claim is extended.claim
            yield _need_for(alternatives, context, is_extended=is_extended)


def _need_for(
    alternatives: Sequence[Option], context: SchedulingContext, *, is_extended: bool
) -> _Need:
    """Finds the nodes and drivers that publish a device for any alternative of a request."""
    drivers: set[str] = set()
    node_names: set[str] = set()
    is_local = True
    seen_selections: list[object] = []
    for pool in context.devices.pools():
        for device in pool.devices:
            name = device.node_selection[0]
            # Skip the selectors for a device whose nodes are already known to have a match.
            is_covered = name in node_names if name else device.node_selection in seen_selections
            if is_covered or not any(may_select(_selectors(o), device) for o in alternatives):
                continue
            drivers.add(device.id.driver)
            if name:
                node_names.add(name)
                continue
            is_local = False
            seen_selections.append(device.node_selection)
            nodes = context.fleet.nodes.items()
            node_names.update(name for name, node in nodes if device.is_available_on(node))
    return _Need(alternatives, node_names, drivers, is_local, is_extended)


def _first_missing(needs: Sequence[_Need], node: JSON, context: SchedulingContext) -> _Need | None:
    """Returns the first request for which the node publishes no device, or None."""
    for need in needs:
        if need.is_extended and not context.extended_on(node):
            continue  # its device plugin offers the resource
        if node["metadata"]["name"] not in need.nodes:
            return need
    return None


def _has_class(need: _Need, node: JSON, context: SchedulingContext) -> bool:
    """Returns whether the node has a device of the request's class, selected or not."""
    return any(
        may_select(option.device_class.spec.selectors, device)
        for pool in context.devices.pools_for(node)
        for device in pool.devices
        for option in need.options
    )


def _has_driver(need: _Need, node: JSON, context: SchedulingContext) -> bool:
    """Returns whether a driver of the requested devices publishes any device for the node."""
    pools = context.devices.pools_for(node)
    return any(device.id.driver in need.drivers for pool in pools for device in pool.devices)


def _selectors(option: Option) -> Iterable[DeviceSelector]:
    return (*option.device_class.spec.selectors, *option.request.selectors)


def may_select(selectors: Iterable[DeviceSelector], device: PublishedDevice) -> bool:
    """Returns whether all selectors match. A CEL error counts as a match.

    The error is then the cause, and no device should be reported as missing.
    """
    try:
        return all(device.is_selected_by(item.expression or "") for item in selectors)
    except CelError:
        return True


def _evidence(
    pod: JSON, need: _Need, needs: Sequence[_Need], context: SchedulingContext
) -> Evidence:
    """Collects the signs that a node should have the devices for a request."""
    nodes = context.fleet.nodes
    companions: defaultdict[str, set[str]] = defaultdict(set)
    for other in needs:
        if other is not need and other.is_local:
            companions[f"{other.options[0].name} {other.class_names}"].update(other.nodes)
    for resource in requests(pod):
        if "/" in resource:
            companions[resource].update(name for name in nodes if offered(nodes[name], resource))
    return Evidence(pod, nodes, need.class_names, need.nodes, companions, drivers=need.drivers)


def _findings(lacking: dict[str, list[str]]) -> list[Finding]:
    findings = []
    for missing, names in lacking.items():
        names.sort()
        subject = f"nodes {listed(names)} have" if names[1:] else f"node {names[0]} has"
        facts = {"nodes": len(names), "names": names[:_NAMED]}
        findings.append(
            Finding(Code.NODE_WITHOUT_DEVICES, f"{subject} room for the pod, but {missing}", facts)
        )
    return findings

"""Chooses a node for a pod, and devices for its claims."""

from __future__ import annotations

import uuid
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from dra_core.allocation.devices import PublishedDevice
from dra_core.allocation.nodes import matches_node
from dra_core.allocation.reasons import SelectorFailed, Unschedulable
from dra_core.allocation.requests import options
from dra_core.allocation.search import Choice, search
from dra_core.model.claims import Allocation, AllocationResult, Claim, DeviceAllocation
from dra_core.model.nodes import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from dra_core.model.requests import DeviceConfiguration
from dra_core.wire import tables
from dra_sandbox.client import JSON
from dra_sandbox.scheduler.cluster import Cluster
from dra_sandbox.scheduler.nodes import check_node

_REASONS_MAX = 3
#: How many suitable nodes are tried for a pod with selectors.
_COMPARED = 100


@dataclass(frozen=True, slots=True)
class Placement:
    node: str
    allocations: Mapping[str, JSON]


def place(pod: JSON, claims: Sequence[Claim], cluster: Cluster) -> Placement:
    """Choose a node for the pod, and devices for its claims.

    Chooses the suitable node with the fewest pods, or raises Unschedulable. Like kube-scheduler, it
    does not stop at the first match when evaluating the claims' CEL selectors: it looks for up to
    100 suitable nodes, and raises SelectorFailed if an evaluation fails on any node that it tries.
    """
    selects = any(
        exact.selectors
        for claim in claims
        for request in claim.spec.devices.requests
        for exact in (request.exactly, *request.first_available)
        if exact
    )
    for claim in claims:
        for request in claim.spec.devices.requests if claim.results is None else ():
            options(claim, request, cluster.classes)  # reports errors that concern all nodes
    pods = cluster.usage.pods
    reasons, found = [], list[Placement]()
    for name in sorted(cluster.nodes, key=lambda name: (pods[name], name)):
        try:
            found.append(Placement(name, _allocations(pod, claims, cluster, name)))
        except SelectorFailed:
            raise
        except Unschedulable as reason:
            reasons.append(reason)
        if len(found) == (_COMPARED if selects else 1):
            break
    if found:
        return found[0]
    raise Unschedulable(_message(reasons))


def _allocations(
    pod: JSON, claims: Sequence[Claim], cluster: Cluster, name: str
) -> dict[str, JSON]:
    node = cluster.nodes[name]
    check_node(pod, node, cluster.usage.of(name))
    for claim in claims:
        known = claim.status.allocation if claim.status else None
        if known and known.node_selector and not matches_node(known.node_selector, node):
            raise Unschedulable(f"the devices of claim {claim.metadata.name} are on other nodes")
    missing = [claim for claim in claims if claim.results is None]
    if not missing:
        return {}
    devices = cluster.devices
    chosen = search(missing, cluster.classes, devices.pools_for(node), devices)
    now = datetime.now(UTC)
    allocations = {}
    for claim in missing:
        choices = [choice for choice in chosen if choice[0].claim is claim]
        allocation = allocation_of(claim, choices, name, now)
        allocations[claim.metadata.uid] = tables.ALLOCATION.write(allocation)
    return allocations


def _message(reasons: Sequence[Unschedulable]) -> str:
    nodes = Counter(map(str, reasons))
    parts = []
    for text, count in nodes.most_common(_REASONS_MAX):
        devices = [reason.devices for reason in reasons if str(reason) == text]
        parts.append(f"{count} node(s): {text}{_device_counts(devices)}")
    if len(nodes) > _REASONS_MAX:
        parts.append("other reasons on the remaining nodes")
    details = f": {'. '.join(parts)}." if parts else "."
    return f"0/{len(reasons)} nodes are available{details}"


def _device_counts(devices: Sequence[Counter[str] | None]) -> str:
    known = [item for item in devices if item is not None]
    total = sum(known, Counter[str]())
    found = ", ".join(f"{count} {why}" for why, count in total.most_common())
    return f", found: {found or 'none'}" if known else ""


def allocation_of(claim: Claim, choices: Sequence[Choice], node: str, now: datetime) -> Allocation:
    results = tuple(
        AllocationResult(
            request=option.name,
            driver=published.id.driver,
            pool=published.id.pool,
            device=published.id.device,
            admin_access=option.request.admin_access or None,
            tolerations=option.request.tolerations,
            binding_conditions=published.device.binding_conditions,
            binding_failure_conditions=published.device.binding_failure_conditions,
            skip_node_operations=published.slice.skip_node_operations,
            share_id=str(uuid.uuid4()) if published.device.allow_multiple_allocations else None,
            consumed_capacity=(
                option.consumption(published) if published.device.allow_multiple_allocations else {}
            ),
        )
        for option, published in choices
    )
    config = tuple(_configuration(claim, choices))
    selector = _node_selector([published for _, published in choices], node)
    return Allocation(DeviceAllocation(results, config), selector, now)


def _configuration(claim: Claim, choices: Sequence[Choice]) -> Iterator[DeviceConfiguration]:
    chosen = {option.name: option for option, _ in choices}
    classes = {o.device_class.metadata.name: o.device_class for o in chosen.values()}
    for name, device_class in classes.items():
        users = tuple(o.name for o in chosen.values() if o.request.device_class_name == name)
        requests = () if len(users) == len(chosen) else users
        for config in device_class.spec.config:
            yield replace(config, source="FromClass", requests=requests)
    for config in claim.spec.devices.config:
        if any(option.is_in(config.requests) for option in chosen.values()):
            for_all = all(option.is_in(config.requests) for option in chosen.values())
            requests = () if for_all else config.requests
            yield replace(config, source="FromClaim", requests=requests)


def _node_selector(devices: Sequence[PublishedDevice], node: str) -> NodeSelector | None:
    expressions: list[NodeSelectorRequirement] = []
    fields: list[NodeSelectorRequirement] = []
    for published in devices:
        name, selector, _ = published.node_selection
        if name or published.device.binds_to_node:
            this_node = NodeSelectorRequirement("metadata.name", "In", (node,))
            return NodeSelector((NodeSelectorTerm(match_fields=(this_node,)),))
        for term in selector.terms if selector else ():
            expressions += [item for item in term.match_expressions if item not in expressions]
            fields += [item for item in term.match_fields if item not in fields]
    if not expressions and not fields:
        return None
    return NodeSelector((NodeSelectorTerm(tuple(expressions), tuple(fields)),))

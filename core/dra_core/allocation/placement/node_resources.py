"""Checks that a node has the cpu, memory and hugepages that the chosen devices need.

kube-scheduler first chooses the devices, and then rejects a node that lacks these resources.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from dra_core.allocation.allocator.capacity import of_nanos
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.allocation.placement.nodes import (
    Amounts,
    allocatable_of,
    parts_requests,
    requests,
    shortages,
)
from dra_core.quantity import Quantity, stored_quantity
from dra_core.wire import JSON
from dra_core.wire.pods import claim_names, containers_of, status_of

_NONE: Final = Quantity.parse("0")
_ONE: Final = Quantity.parse("1")
_FIELD: Final = "nodeAllocatableResourceClaimStatuses"

#: A device of a claim, and what the claim consumes of its capacities.
Use = tuple[PublishedDevice, Mapping[str, Quantity]]


def statuses(pod: JSON | None, claims: Mapping[str, Sequence[Use]]) -> list[JSON]:
    """Returns ``status.nodeAllocatableResourceClaimStatuses`` of a pod with these claims."""
    found = []
    for name, uses in sorted(claims.items()):
        totals: dict[str, dict[str, dict[str, Quantity]]] = {}
        for part, resource, field, amount in (need for use in uses for need in _needs(*use)):
            entry = totals.setdefault(part, {}).setdefault(resource, {})
            entry[field] = entry[field].add(amount) if field in entry else amount
        status: JSON = {
            part: [
                {"name": resource} | {field: str(amount) for field, amount in entry.items()}
                for resource, entry in sorted(entries.items())
            ]
            for part, entries in totals.items()
        }
        if status:
            found.append(
                {"resourceClaimName": name, "containers": _containers(pod, name), **status}
            )
    return found


def with_statuses(pod: JSON, found: Sequence[JSON]) -> JSON:
    return {**pod, "status": {**status_of(pod), _FIELD: list(found)}} if found else pod


def claims_in_statuses(pod: JSON) -> set[str]:
    return {item.get("resourceClaimName", "") for item in status_of(pod).get(_FIELD) or []}


def status_for(found: Sequence[JSON], minor: int) -> JSON:
    """Returns the result of :func:`statuses` as the status of a pod in Kubernetes 1.36 or 1.37."""
    if minor > 36:
        return {_FIELD: list(found)}
    return {
        _FIELD: [
            {name: item[name] for name in ("resourceClaimName", "containers")}
            | {"resources": {entry["name"]: entry["quantity"] for entry in item.get("mapping", [])}}
            for item in found
        ]
    }


def shortage(pod: JSON | None, node: JSON, used: Amounts, found: Sequence[JSON]) -> str:
    """Returns a message if the node lacks cpu, memory or hugepages for the pod and its devices.

    Returns "" if the pod fits or the node's capacity is unknown. ``used`` is the total that other
    pods on the node request, and ``found`` is the result of :func:`statuses`.
    """
    pod = {"spec": pod["spec"] if pod else {"containers": []}}
    whole = with_statuses(pod, found)
    parts, total = parts_requests(whole), requests(whole)
    for resource in (pod["spec"].get("resources") or {}).get("requests") or {}:
        if parts[resource] > total[resource]:
            return f"the pod's own request for {resource} is less than containers and devices need"
    own = parts_requests(pod)
    for resource, left in shortages(total, node, used) if allocatable_of(node) else ():
        if parts[resource] > own[resource]:
            like = stored_quantity(allocatable_of(node).get(resource))
            need = of_nanos(parts[resource] - own[resource], like)
            return (
                f"node {node['metadata']['name']} has {of_nanos(left, like)} of {like} {resource} "
                f"left; the devices need {need}, the containers {of_nanos(own[resource], like)}"
            )
    return ""


def needs_resources(published: PublishedDevice) -> bool:
    return bool(published.device.node_allocatable or published.device.node_allocatable_136)


def replaces_requests(published: PublishedDevice) -> bool:
    """Returns whether allocating the device gives the pod some of the node's cpu or memory.

    Hugepages count as memory. Only one pod can use a claim that has such a device.
    """
    device = published.device
    return bool(device.node_allocatable_136) or any(
        need.mapping for need in device.node_allocatable.values()
    )


def _needs(
    published: PublishedDevice, consumed: Mapping[str, Quantity]
) -> Iterator[tuple[str, str, str, Quantity]]:
    """Yields what the device needs: the list in the status, the resource, the field, the amount."""
    device = published.device
    mappings = [
        (name, m.capacity_key, m.capacity_multiplier or m.device_multiplier)
        for name, need in device.node_allocatable.items()
        if (m := need.mapping)
    ]
    mappings += [
        (name, m.capacity_key, m.allocation_multiplier)
        for name, m in device.node_allocatable_136.items()
    ]
    for name, key, multiplier in mappings:
        amount = multiplier or _ONE
        if key:
            used = consumed.get(key, _NONE)
            amount = used if amount == _ONE else used.times(amount)
        yield "mapping", name, "quantity", amount
    for name, need in device.node_allocatable.items():
        if need.overhead and need.overhead.per_pod:
            yield "overhead", name, "perPod", need.overhead.per_pod
        if need.overhead and need.overhead.per_container:
            yield "overhead", name, "perContainer", need.overhead.per_container


def _containers(pod: JSON | None, claim: str) -> list[str]:
    if pod is None:
        return [""]
    names = {entry for entry, name in claim_names(pod).items() if name == claim}
    return [
        container["name"]
        for container in containers_of(pod)
        for entry in (container.get("resources") or {}).get("claims") or []
        if entry["name"] in names
    ]

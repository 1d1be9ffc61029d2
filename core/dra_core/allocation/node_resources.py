"""Checks that a node has the cpu, memory and hugepages that the chosen devices need.

kube-scheduler first chooses the devices, and then rejects a node that lacks these resources.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from dra_core.allocation.capacity import of_nanos
from dra_core.allocation.devices import PublishedDevice
from dra_core.allocation.nodes import Amounts, allocatable_of, requests
from dra_core.allocation.requests import Option
from dra_core.quantity import Quantity
from dra_core.wire import JSON

_NONE: Final = Quantity.parse("0")
_ONE: Final = Quantity.parse("1")


def shortage(
    pod: JSON | None, node: JSON, used: Amounts, chosen: Sequence[tuple[Option, PublishedDevice]]
) -> str:
    """Returns a message if the node lacks cpu, memory or hugepages for the pod and its devices.

    Returns "" if the pod fits or the node's capacity is unknown. ``used`` is the total that other
    pods on the node request.
    """
    allocatable = allocatable_of(node)
    needs: Amounts = Counter()
    for option, published in chosen:
        for resource, amount in _needs(pod, option, published):
            needs[resource] += amount
    own = requests(pod) if pod else Counter[str]()
    for resource, needed in needs.items() if allocatable else ():
        total = Quantity.parse(str(allocatable.get(resource, "0")))
        if needed + own[resource] + used[resource] > total.nanos:
            left = of_nanos(max(total.nanos - used[resource], 0), total)
            need, others = of_nanos(needed, total), of_nanos(own[resource], total)
            return (
                f"node {node['metadata']['name']} has {left} of {total} {resource} left; the "
                f"devices need {need}, the containers {others}"
            )
    return ""


def replaces_requests(published: PublishedDevice) -> bool:
    """Returns whether allocating the device gives the pod some of the node's cpu or memory.

    Hugepages count as memory. Only one pod can use a claim that has such a device.
    """
    device = published.device
    return bool(device.node_allocatable_136) or any(
        need.mapping for need in device.node_allocatable.values()
    )


def _needs(
    pod: JSON | None, option: Option, published: PublishedDevice
) -> Iterator[tuple[str, int]]:
    """Yields each node resource that the device needs, with the amount in units of 10^-9."""
    device, consumed = published.device, option.consumption(published)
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
        amount = consumed.get(key, _NONE) if key else _ONE
        yield name, amount.nanos * (multiplier or _ONE).nanos // _ONE.nanos
    for name, need in device.node_allocatable.items():
        if need.overhead:
            yield name, (need.overhead.per_pod or _NONE).nanos
            each = (need.overhead.per_container or _NONE).nanos
            yield name, each * _containers(pod, option.claim.metadata.name)


def _containers(pod: JSON | None, claim: str) -> int:
    if pod is None:
        return 1
    spec, status = pod["spec"], pod.get("status") or {}
    entries = [*(spec.get("resourceClaims") or []), *(status.get("resourceClaimStatuses") or [])]
    names = {entry["name"] for entry in entries if entry.get("resourceClaimName") == claim}
    containers = [*(spec.get("initContainers") or []), *spec["containers"]]
    used = [c for item in containers for c in (item.get("resources") or {}).get("claims") or []]
    return sum(entry["name"] in names for entry in used)

"""Groups pending pods by their requests for CPU, memory and storage.

``dra explain -A`` explains each group once. Two pods with different requests can share an
explanation if the same nodes are too small for both.
"""

from __future__ import annotations

from bisect import bisect_left

from dra_core.allocation.placement.node_resources import needs_resources
from dra_core.allocation.placement.nodes import offered, requests
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.wire import JSON


class PodSizes:
    """Compares the requests of pods with what the nodes of a cluster have free."""

    def __init__(self, cluster: ClusterSnapshot) -> None:
        self._cluster = cluster
        #: By resource: what each node has left, in ascending order.
        self._free_by_resource: dict[str, list[int]] = {}
        devices = (device for pool in cluster.devices.pools() for device in pool.devices)
        self._devices_use_node_resources = any(map(needs_resources, devices))

    def size_of(self, pod: JSON) -> str:
        """Returns a grouping key. Pods with equal keys lack the same resources on the same nodes.

        If devices use node resources too, only equal requests give equal keys.
        """
        if self._devices_use_node_resources:
            return exact_size(pod)
        return str(self._count_too_small_nodes(pod))

    def exceeds_all_nodes(self, pod: JSON) -> bool:
        """Returns whether the pod requests more of some resource than any node has free."""
        fleet = self._cluster.fleet()
        return fleet.known and len(fleet.nodes) in self._count_too_small_nodes(pod).values()

    def _count_too_small_nodes(self, pod: JSON) -> dict[str, int]:
        """Counts the nodes that have too little of each resource."""
        amounts = ((name, amount) for name, amount in requests(pod).items() if "/" not in name)
        return {name: bisect_left(self._free_amounts(name), amount) for name, amount in amounts}

    def _free_amounts(self, resource: str) -> list[int]:
        if resource not in self._free_by_resource:
            fleet = self._cluster.fleet()
            self._free_by_resource[resource] = sorted(
                max(offered(node, resource) - fleet.used_on(node)[resource], 0)
                for node in fleet.nodes.values()
            )
        return self._free_by_resource[resource]


def exact_size(pod: JSON) -> str:
    """Returns a grouping key that is equal only for the same requests and limits."""
    spec = pod["spec"]
    parts = (spec, *spec["containers"], *(spec.get("initContainers") or ()))
    resources = (part.get("resources") or {} for part in parts)
    return str([(item.get("requests"), item.get("limits")) for item in resources])


def without_size(pod: JSON) -> JSON:
    """Returns a copy that requests only claims and extended resources."""
    spec = _without_amounts(pod["spec"])
    for name in ("containers", "initContainers"):
        if spec.get(name):
            spec[name] = list(map(_without_amounts, spec[name]))
    return pod | {"spec": spec}


def _without_amounts(part: JSON) -> JSON:
    resources = dict(part.get("resources") or {})
    for kind in ("requests", "limits"):
        amounts = resources.pop(kind, None) or {}
        if extended := {name: amount for name, amount in amounts.items() if "/" in name}:
            resources[kind] = extended
    return part | {"resources": resources}

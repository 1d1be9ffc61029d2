"""Tracks resource requests per node, and checks whether a pod fits on a node."""

from __future__ import annotations

from collections import Counter

from dra_core.allocation import nodes
from dra_core.allocation.nodes import Amounts, requests
from dra_core.allocation.reasons import Unschedulable
from dra_sandbox.client import JSON


class Usage:
    """The total resource requests and the number of pods on each node."""

    def __init__(self) -> None:
        self._requests: dict[str, tuple[str, Amounts]] = {}
        self._nodes: dict[str, Amounts] = {}
        self.pods: Counter[str] = Counter()

    def add(self, pod: JSON, node: str) -> None:
        self.remove(pod)
        amounts = requests(pod)
        self._requests[pod["metadata"]["uid"]] = node, amounts
        self._nodes.setdefault(node, Counter()).update(amounts)
        self.pods[node] += 1

    def remove(self, pod: JSON) -> bool:
        """Subtract the pod's requests from its node. Returns False if the pod was not counted."""
        node, amounts = self._requests.pop(pod["metadata"]["uid"], ("", Counter()))
        if node:
            self._nodes[node].subtract(amounts)
            self.pods[node] -= 1
        return bool(node)

    def of(self, node: str) -> Amounts:
        return self._nodes.get(node) or Counter()


def check_node(pod: JSON, node: JSON, used: Amounts) -> None:
    """Raises Unschedulable if the pod cannot run on the node, or uses unsupported fields."""
    if unsupported := _unsupported(pod["spec"]):
        raise Unschedulable(f"the sandbox does not support {unsupported}")
    nodes.check_node(pod, node, used)


def _unsupported(spec: JSON) -> str:
    affinity = spec.get("affinity") or {}
    for name in ("podAffinity", "podAntiAffinity"):
        if (affinity.get(name) or {}).get("requiredDuringSchedulingIgnoredDuringExecution"):
            return f"required {name}"
    spread = spec.get("topologySpreadConstraints") or []
    if any(constraint["whenUnsatisfiable"] == "DoNotSchedule" for constraint in spread):
        return "a topologySpreadConstraint with DoNotSchedule"
    return ""

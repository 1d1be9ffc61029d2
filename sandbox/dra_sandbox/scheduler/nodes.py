"""Tracks the pods on each node, and their resource requests."""

from __future__ import annotations

from collections import Counter

from dra_core.allocation.placement.feasible_nodes import Fleet
from dra_core.allocation.placement.inter_pod_rules import repels
from dra_core.allocation.placement.nodes import Amounts, requests
from dra_sandbox.client import JSON


class Usage:
    """The total resource requests and the number of pods on each node."""

    def __init__(self) -> None:
        self._pods: dict[str, JSON] = {}
        self._repelling: dict[str, JSON] = {}
        self._nodes: dict[str, Amounts] = {}
        self.pods: Counter[str] = Counter()

    def add(self, pod: JSON, node: str) -> None:
        self.remove(pod)
        uid = pod["metadata"]["uid"]
        self._pods[uid] = {**pod, "spec": {**pod["spec"], "nodeName": node}}
        if repels(pod):
            self._repelling[uid] = self._pods[uid]
        self._nodes.setdefault(node, Counter()).update(requests(pod))
        self.pods[node] += 1

    def remove(self, pod: JSON) -> bool:
        """Subtract the pod's requests from its node. Returns False if the pod was not counted."""
        self._repelling.pop(pod["metadata"]["uid"], None)
        known = self._pods.pop(pod["metadata"]["uid"], None)
        if known:
            self._nodes[known["spec"]["nodeName"]].subtract(requests(known))
            self.pods[known["spec"]["nodeName"]] -= 1
        return bool(known)

    def fleet(self, nodes: dict[str, JSON]) -> Fleet:
        pods, repelling = list(self._pods.values()), list(self._repelling.values())
        return Fleet(nodes, True, self._nodes, pods, repelling)

"""For each DeviceTaintRule, the pods that must go and still have its devices.

This follows the store alone. So it is the same in every instance, whoever has evicted or deleted
a pod, and a pod counts until it has terminated.
"""

from __future__ import annotations

from dataclasses import replace

from dra_core.control.eviction import EvictionDecision
from dra_core.model.reduced import Pod
from dra_operator.cache.cluster import ClusterCache, discard


def evicting_rules(decision: EvictionDecision) -> frozenset[str]:
    """Returns the UIDs of the rules that evict the pod, now or later."""
    sources = (cause.taint.source for cause in decision.causes if cause.evict_at is not None)
    return frozenset(source.uid for source in sources if source.kind == "DeviceTaintRule")


class RulePods:
    """Indexes the pods that each DeviceTaintRule evicts. Not thread-safe."""

    def __init__(self, cluster: ClusterCache) -> None:
        self._cluster = cluster
        self._rules_by_pod: dict[str, frozenset[str]] = {}
        self._pods_by_rule: dict[str, set[str]] = {}

    def update(self, uid: str, decision: EvictionDecision | None) -> None:
        """Index a pod under the rules that evict it. ``decision`` is None if the pod is gone."""
        for rule in self._rules_by_pod.pop(uid, ()):
            discard(self._pods_by_rule, rule, uid)
        if decision is None or not decision.tainted:
            return
        if decision.pod.deleting:
            decision = self._cluster.decide_for(replace(decision.pod, deleting=False))
        self._rules_by_pod[uid] = evicting_rules(decision)
        for rule in self._rules_by_pod[uid]:
            self._pods_by_rule.setdefault(rule, set()).add(uid)

    def of(self, rule: str) -> list[Pod]:
        return [self._cluster.pods[uid] for uid in self._pods_by_rule.get(rule, ())]

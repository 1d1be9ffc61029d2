"""Keeps a DeviceTaintRule that selects too many devices by mistake from draining the cluster.

Such a rule is "held": it evicts no pods until a user confirms it with an annotation.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import structlog

from dra_core.model.taints import DeviceTaintRule
from dra_core.pools.taints import TaintSource
from dra_core.wire import reduced
from dra_core.wire.reduced import CONFIRMED
from dra_operator.cache.cluster import ClusterCache
from dra_operator.eviction import rule_conditions
from dra_operator.eviction.eviction_queue import EvictionQueue, PlannedEviction
from dra_operator.process.interfaces import Dependencies

_log = structlog.get_logger(__name__)

HELD: Final = "DeviceTaintEvictionHeld"
#: A rule that would evict up to this many pods is never held.
_FEW: Final = 10
#: Seconds for which the total number of pods is cached.
_COUNT_AGE: Final = 1.0
#: UID and generation of a rule.
Version = tuple[str, int | None]


class HeldRules:
    """Tracks the rules that evict no pods until a user confirms them. Not thread-safe.

    A rule is held if it would evict more than ``share`` of all pods with claims. A rule that was
    not held is checked again only when it would evict more pods than before.
    """

    def __init__(
        self, cluster: ClusterCache, queue: EvictionQueue, dependencies: Dependencies, share: float
    ) -> None:
        self._cluster = cluster
        self._queue = queue
        self._dependencies = dependencies
        self._share = share
        self._held: set[Version] = set()
        #: How many pods a rule would evict when it was last checked and not held.
        self._allowed: dict[Version, int] = {}
        self._total = float("-inf"), 0

    def is_held(self, uid: str) -> bool:
        """Returns whether a DeviceTaintRule waits for a user's confirmation before it evicts pods.

        Returns False if ``uid`` is not the UID of a rule, but for example of a ResourceSlice.
        """
        rule = self._cluster.find_rule(uid)
        if rule is None or self._share >= 1.0 or _is_confirmed(rule):
            return False
        if _has_held_condition(rule):
            self._held.add(_version(rule))  # somebody may remove the condition later
        return _version(rule) in self._held

    def remove(self, uid: str) -> None:
        self._held = {version for version in self._held if version[0] != uid}
        self._allowed = {v: pods for v, pods in self._allowed.items() if v[0] != uid}

    def hold_wide_rules(self, plans: Iterable[PlannedEviction], now: float) -> list[str]:
        """Make rules that would evict too many pods wait for confirmation; returns their UIDs."""
        sources = {plan.source.uid: plan.source for plan in plans}
        return [source.uid for source in sources.values() if self._hold_if_wide(source, now)]

    def _hold_if_wide(self, source: TaintSource, now: float) -> bool:
        rule = self._cluster.find_rule(source.uid)
        if rule is None or _is_confirmed(rule) or self.is_held(source.uid):
            return False
        version, pods = _version(rule), self._queue.count(source.uid)
        if pods <= self._allowed.get(version, 0):
            return False
        if now >= self._total[0] + _COUNT_AGE:
            self._total = now, self._cluster.count_pods()
        total = self._total[1]
        if pods <= _FEW or pods <= self._share * total:
            self._allowed[version] = pods
            return False
        self._held.add(version)
        note = (
            f"the rule would evict {pods} of the {total} pods that use devices, more than the "
            f"share of {self._share:g} (--hold-share): it evicts no pod until it has the "
            f'annotation {CONFIRMED}: "true" or its spec is changed'
        )
        _log.warning(
            "rule would evict too many pods, waiting for confirmation",
            rule=source.name,
            reason=note,
        )
        self._dependencies.metrics.add("rules_held_total")
        events = self._dependencies.events
        self._dependencies.submit(lambda: events.record(source, "Warning", HELD, note))
        return True


def _version(rule: DeviceTaintRule) -> Version:
    return rule.metadata.uid, rule.metadata.generation


def _is_confirmed(rule: DeviceTaintRule) -> bool:
    return rule.metadata.annotations.get(CONFIRMED) == "true"


def _has_held_condition(rule: DeviceTaintRule) -> bool:
    return any(
        (item.type, item.reason) == (rule_conditions.TYPE, reduced.HELD)
        and item.observed_generation == rule.metadata.generation
        for item in (rule.status.conditions if rule.status else ())
    )

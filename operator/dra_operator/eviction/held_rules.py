"""Keeps a DeviceTaintRule that selects too many devices by mistake from draining the cluster.

Such a rule is "held": it evicts no pods until a user confirms it with an annotation. A
confirmation is for one spec. Its value is either the rule's generation, or "true", which counts for
the generation at which it was set. That is known if it is the first generation, if the operator saw
the annotation appear, or if the rule's condition says so.
"""

from __future__ import annotations

from typing import Final

import structlog

from dra_core.model.objects import Condition
from dra_core.model.taints import DeviceTaintRule
from dra_core.pools.taints import TaintSource
from dra_core.wire import reduced
from dra_core.wire.reduced import CONFIRMED, CONFIRMED_TRUE
from dra_operator.cache.cluster import ClusterCache
from dra_operator.eviction import rule_conditions
from dra_operator.eviction.eviction_queue import EvictionQueue
from dra_operator.process.interfaces import Dependencies

_log = structlog.get_logger(__name__)

HELD: Final = "DeviceTaintEvictionHeld"
#: A rule that would evict up to this many pods is never held.
_NEVER_HELD_PODS: Final = 10
#: Seconds for which the total number of pods is cached.
_COUNT_AGE: Final = 1.0
#: UID and generation of a rule.
RuleVersion = tuple[str, int | None]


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
        self._held: set[RuleVersion] = set()
        #: How many pods a rule would evict when it was last checked and not held.
        self._allowed: dict[RuleVersion, int] = {}
        self._total_pods = 0
        self._counted_at = float("-inf")
        #: By UID of a rule whose annotation was not "true" when last seen: its generation then.
        self._unconfirmed_generations: dict[str, int | None] = {}
        #: By UID of a rule: the generation that "true" confirms.
        self._confirmed_generations: dict[str, int | None] = {}

    def update(self, rule: DeviceTaintRule, *, listed: bool) -> None:
        """Note a rule's confirmation. If it is ``listed``, earlier changes may have been missed."""
        uid, generation = _version(rule)
        if rule.metadata.annotations.get(CONFIRMED) != "true":
            self._unconfirmed_generations[uid] = generation
            self._confirmed_generations.pop(uid, None)
            return
        saw_confirmation = False
        if uid in self._unconfirmed_generations:
            last_generation = self._unconfirmed_generations.pop(uid)
            saw_confirmation = last_generation == generation or not listed
        is_first_generation = generation in (None, 1)
        is_in_condition = any(item.message == CONFIRMED_TRUE for item in _conditions(rule))
        if saw_confirmation or is_first_generation or is_in_condition:
            self._confirmed_generations[uid] = generation

    def confirmation(self, uid: str) -> str:
        """Returns the value of the annotation that confirms the rule, or that would do so."""
        rule = self._cluster.find_rule(uid)
        if rule is None:
            return "true"
        value = rule.metadata.annotations.get(CONFIRMED)
        if value is None or (value == "true" and self.is_confirmed(uid)):
            return "true"
        return str(rule.metadata.generation)

    def is_confirmed(self, uid: str) -> bool:
        rule = self._cluster.find_rule(uid)
        if rule is None:
            return False
        generation = rule.metadata.generation
        if uid in self._confirmed_generations and self._confirmed_generations[uid] == generation:
            return True
        return rule.metadata.annotations.get(CONFIRMED) == str(generation)

    def is_held(self, uid: str) -> bool:
        """Returns whether a DeviceTaintRule waits for a user's confirmation before it evicts pods.

        A hold that only the rule's condition shows, as after a restart, is remembered from now on.
        Returns False if ``uid`` is not the UID of a rule, but for example of a ResourceSlice.
        """
        rule = self._cluster.find_rule(uid)
        if rule is None or self._share >= 1.0 or self.is_confirmed(uid):
            return False
        if any(item.reason == reduced.HELD for item in _conditions(rule)):
            self._held.add(_version(rule))  # somebody may remove the condition later
        return _version(rule) in self._held

    def remove(self, uid: str) -> None:
        self._held = {version for version in self._held if version[0] != uid}
        self._allowed = {v: pods for v, pods in self._allowed.items() if v[0] != uid}
        self._unconfirmed_generations.pop(uid, None)
        self._confirmed_generations.pop(uid, None)

    def hold_wide_rules(self, now: float) -> list[str]:
        """Make rules that would evict too many pods wait for confirmation; returns their UIDs."""
        sources = self._queue.take_changed_rules()
        return [source.uid for source in sources if self._hold_if_wide(source, now)]

    def _hold_if_wide(self, source: TaintSource, now: float) -> bool:
        rule = self._cluster.find_rule(source.uid)
        if rule is None or self.is_confirmed(source.uid) or self.is_held(source.uid):
            return False
        version = _version(rule)
        pods = self._queue.count(source.uid)
        if pods <= self._allowed.get(version, 0):
            return False
        if now >= self._counted_at + _COUNT_AGE:
            self._total_pods = self._cluster.count_pods()
            self._counted_at = now
        total = self._total_pods
        if pods <= _NEVER_HELD_PODS or pods <= self._share * total:
            self._allowed[version] = pods
            return False
        self._held.add(version)
        note = (
            f"the rule would evict {pods} of the {total} pods that use devices, more than the "
            f"share of {self._share:g} (--hold-share): it evicts no pod until it has the "
            f'annotation {CONFIRMED}: "{self.confirmation(source.uid)}" or its spec is changed'
        )
        _log.warning(
            "rule would evict too many pods, waiting for confirmation",
            rule=source.name,
            reason=note,
        )
        self._dependencies.metrics.rules_held_total.inc()
        events = self._dependencies.events
        self._dependencies.submit(lambda: events.record(source, "Warning", HELD, note))
        return True


def _version(rule: DeviceTaintRule) -> RuleVersion:
    return rule.metadata.uid, rule.metadata.generation


def _conditions(rule: DeviceTaintRule) -> list[Condition]:
    """Returns the condition EvictionInProgress, if it is about the current spec."""
    if not rule.status:
        return []
    return [
        item
        for item in rule.status.conditions
        if (item.type, item.observed_generation) == (rule_conditions.TYPE, rule.metadata.generation)
    ]

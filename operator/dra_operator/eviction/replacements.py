"""Keeps evictions from going on for ever when each new pod gets the tainted device again.

That happens if the pods of a workload name one claim, if a claim tolerates the taint for a limited
time that is over, or if the scheduler ignores the taint.
"""

from __future__ import annotations

from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.control import eviction
from dra_core.control.eviction import Cause
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import Pod
from dra_core.pools.taints import EffectiveTaint
from dra_operator.cache.cluster import ClusterCache, PodUIDs
from dra_operator.process.interfaces import Clock

_TOLERATED: Final = (
    "the claim tolerates the taint, so new pods get the same device; remove the toleration, or add "
    "a NoSchedule taint that it does not tolerate, then delete the pod"
)
#: Identifies a taint by its device, key, value and time. Its source is left out, because a driver
#: can replace its slices.
_Key = tuple[DeviceId, str, str, datetime]


def _key(device: DeviceId, effective: EffectiveTaint) -> _Key:
    return device, effective.taint.key, effective.taint.value, effective.since


class Replacements:
    """Recognizes pods that got a device after its taint began to evict pods. Not thread-safe."""

    def __init__(self, cluster: ClusterCache, clock: Clock) -> None:
        self._cluster = cluster
        self._clock = clock
        #: The pods that used a device when the taint first evicted a pod with a controller.
        self._originals: dict[_Key, PodUIDs] = {}

    def record_eviction(self, pod: Pod) -> None:
        """Remember which pods have the tainted devices now, to tell them from replacements."""
        for cause in self._due_causes(pod):
            key = _key(cause.device, cause.taint)
            if key not in self._originals:
                self._originals[key] = self._cluster.pods_with([cause.device])

    def advice(self, pod: Pod) -> str:
        """Returns what to do instead if evicting the pod would not help, otherwise ""."""
        advice_by_cause = [self._advice(pod, cause) for cause in self._due_causes(pod)]
        return advice_by_cause[0] if advice_by_cause and all(advice_by_cause) else ""

    def forget_lifted_taints(self) -> None:
        self._originals = {
            key: pods
            for key, pods in self._originals.items()
            if any(_key(key[0], item) == key for item in self._cluster.taints_of(key[0]))
        }

    def _due_causes(self, pod: Pod) -> list[Cause]:
        decision = self._cluster.decide(pod.uid) if pod.controller else None
        now = self._clock.now()
        causes = decision.causes if decision else ()
        return [cause for cause in causes if cause.evict_at is not None and cause.evict_at <= now]

    def _advice(self, pod: Pod, cause: Cause) -> str:
        claim = self._cluster.find_claim(pod.namespace, cause.claim)
        due = cause.evict_at
        created = pod.created
        if claim is None or due is None or created is None or created < due.replace(microsecond=0):
            return ""
        originals = self._originals.get(_key(cause.device, cause.taint))
        is_replacement = originals is not None and pod.uid not in originals
        if eviction.outlasts(claim, pod):
            advice = eviction.held_by_group([claim]) or eviction.JOINED_CLAIM
            return advice if is_replacement or self._is_newer(pod, cause) else ""
        if is_replacement and cause.tolerated_seconds:
            return _TOLERATED
        scheduler_saw_taint = created >= times.add_seconds(due, eviction.SCHEDULER_DELAY)
        return eviction.ignored_taint_advice(pod) if is_replacement and scheduler_saw_taint else ""

    def _is_newer(self, pod: Pod, cause: Cause) -> bool:
        """Returns whether the pod is surely newer than the taint, which a new leader can tell too.

        ``timeAdded`` does not prove it: it can be backdated, and stays when a selector is changed.
        """
        rule = self._cluster.find_rule(cause.taint.source.uid)
        if rule is None or rule.metadata.generation != 1:
            return False
        since = rule.metadata.creation_timestamp
        return since is not None and pod.created is not None and pod.created > since

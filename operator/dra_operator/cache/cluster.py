"""Keeps the watched objects in memory, and finds the pods that use tainted devices.

Objects have only the needed fields (:mod:`dra_core.wire.reduced`). Each update returns the UIDs of
the pods whose eviction may have changed. Objects are stored by UID, since the events of a deleted
object and of a new one with the same name can arrive in any order. Not thread-safe:
:class:`~dra_operator.eviction.controller.EvictionController` holds the lock.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from itertools import product
from typing import Final, TypeVar

from dra_core.claims import eviction
from dra_core.claims.eviction import EvictionDecision
from dra_core.claims.maintenance import Use
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaintRule, Effect
from dra_core.model.usage import ClaimInUse, Pod, SliceTaints
from dra_core.names import DriverName, PodUID, PoolName
from dra_core.pools import taints
from dra_core.pools.taints import EffectiveTaint, TolerationSemantics
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES

K = TypeVar("K")
T = TypeVar("T")

Pool = tuple[DriverName, PoolName]
#: The UID of a rule or slice, and a pool. ``--pool-share`` applies to each group separately.
EvictionGroup = tuple[str, Pool]
NamespacedName = tuple[str, str]
#: The driver, pool and device that a rule selects; None selects all.
Selection = tuple[str | None, str | None, str | None]
CachedObject = Pod | ClaimInUse | SliceTaints | DeviceTaintRule
PodUIDs = frozenset[PodUID]

NO_PODS: Final[PodUIDs] = frozenset()


@dataclass(frozen=True, slots=True)
class RulePreview:
    """Counts the devices that a rule selects, and the pods that effect NoExecute would evict."""

    published: int
    allocated: int
    pods: int
    namespaces: int


class ClusterCache:
    def __init__(
        self, now: Callable[[], datetime], semantics: TolerationSemantics = taints.API_SEMANTICS
    ) -> None:
        self._now = now
        self._semantics = semantics
        self.pods: dict[str, Pod] = {}
        #: By UID of a terminating pod: when the operator first saw that it was terminating.
        self._terminating_since: dict[str, datetime] = {}
        self._claims: dict[str, ClaimInUse] = {}
        self._slices: dict[str, SliceTaints] = {}
        self._rules: dict[str, tuple[DeviceTaintRule, EffectiveTaint]] = {}
        # Indexes.
        self._claim_by_name: dict[NamespacedName, str] = {}
        self._pods_by_claim: dict[NamespacedName, set[PodUID]] = {}
        self._claims_by_pool: dict[Pool, set[str]] = {}
        self._slices_by_pool: dict[Pool, set[str]] = {}
        self._rules_by_selection: dict[Selection, set[str]] = {}
        self._taints_by_pool: dict[Pool, taints.Taints] = {}

    # -- updates

    def update(self, item: CachedObject) -> PodUIDs:
        if isinstance(item, Pod):
            return self._update_pod(item)
        if isinstance(item, ClaimInUse):
            return self._update_claim(item)
        if isinstance(item, SliceTaints):
            return self._update_slice(item)
        return self._update_rule(item)

    def remove(self, plural: str, uid: str) -> PodUIDs:
        if plural == PODS:
            return self._remove_pod(uid)
        if plural == CLAIMS:
            return self._remove_claim(uid)
        if plural == SLICES:
            old_slice = self._slices.pop(uid, None)
            return NO_PODS if old_slice is None else self._slice_changed(old_slice, None)
        old = self._rules.pop(uid, None)
        if old is None:
            return NO_PODS
        _discard(self._rules_by_selection, _selection(old[0]), uid)
        return self._selected_by(old[0])

    def uids(self, plural: str) -> frozenset[str]:
        objects: dict[str, Iterable[str]] = {
            PODS: self.pods,
            CLAIMS: self._claims,
            SLICES: self._slices,
            RULES: self._rules,
        }
        return frozenset(objects[plural])

    def _update_pod(self, pod: Pod) -> PodUIDs:
        before = self.pods.get(pod.uid)
        if before == pod:
            return NO_PODS
        if before is not None:
            self._unindex_pod(before)
        self.pods[pod.uid] = pod
        if pod.deleting:
            self._terminating_since.setdefault(pod.uid, self._now())
        for claim in pod.claims:
            self._pods_by_claim.setdefault((pod.namespace, claim.name), set()).add(pod.uid)
        return frozenset({pod.uid})

    def _remove_pod(self, uid: str) -> PodUIDs:
        pod = self.pods.pop(uid, None)
        if pod is None:
            return NO_PODS
        self._terminating_since.pop(uid, None)
        self._unindex_pod(pod)
        return frozenset({pod.uid})

    def _unindex_pod(self, pod: Pod) -> None:
        for claim in pod.claims:
            _discard(self._pods_by_claim, (pod.namespace, claim.name), pod.uid)

    def _update_claim(self, claim: ClaimInUse) -> PodUIDs:
        before = self._claims.get(claim.uid)
        if before == claim:
            return NO_PODS
        if before is not None:
            self._unindex_claim(before)
        self._claims[claim.uid] = claim
        self._claim_by_name[claim.namespace, claim.name] = claim.uid
        for result in claim.results:
            self._claims_by_pool.setdefault((result.driver, result.pool), set()).add(claim.uid)
        return self._pods_of_claim(claim)

    def _remove_claim(self, uid: str) -> PodUIDs:
        claim = self._claims.pop(uid, None)
        if claim is None:
            return NO_PODS
        self._unindex_claim(claim)
        if self._claim_by_name.get((claim.namespace, claim.name)) == uid:
            del self._claim_by_name[claim.namespace, claim.name]
        return self._pods_of_claim(claim)

    def _unindex_claim(self, claim: ClaimInUse) -> None:
        for result in claim.results:
            _discard(self._claims_by_pool, (result.driver, result.pool), str(claim.uid))

    def _pods_of_claim(self, claim: ClaimInUse) -> PodUIDs:
        return frozenset(self._pods_by_claim.get((claim.namespace, claim.name), ()))

    def _update_slice(self, item: SliceTaints) -> PodUIDs:
        before = self._slices.get(item.uid)
        if before == item:
            return NO_PODS
        self._slices[item.uid] = item
        return self._slice_changed(before, item)

    def _slice_changed(self, before: SliceTaints | None, after: SliceTaints | None) -> PodUIDs:
        item = after or before
        assert item is not None  # noqa: S101 - for mypy: callers pass at least one
        pool = item.driver, item.pool
        if after is None:
            _discard(self._slices_by_pool, pool, item.uid)
        else:
            self._slices_by_pool.setdefault(pool, set()).add(item.uid)
        slices = [self._slices[uid] for uid in self._slices_by_pool.get(pool, ())]
        old = self._taints_by_pool.get(pool)
        new = taints.pool_taints(slices, old, self._now())
        if slices:
            self._taints_by_pool[pool] = new
        else:
            self._taints_by_pool.pop(pool, None)
        old = old or {}
        changed = {name for name in {*old, *new} if old.get(name) != new.get(name)}
        if not changed:
            return NO_PODS
        return self._pods_with_device(pool, lambda device: device.device in changed)

    def _update_rule(self, rule: DeviceTaintRule) -> PodUIDs:
        uid = rule.metadata.uid
        before = self._rules.get(uid)
        if before is not None and before[0] == rule:
            return NO_PODS
        if before is not None:
            _discard(self._rules_by_selection, _selection(before[0]), uid)
        self._rules[uid] = rule, taints.rule_taint(rule, self._now())
        self._rules_by_selection.setdefault(_selection(rule), set()).add(uid)
        return self._selected_by(rule) | (self._selected_by(before[0]) if before else NO_PODS)

    # -- queries

    def decide(self, uid: str) -> EvictionDecision | None:
        pod = self.pods.get(uid)
        return None if pod is None else self._decide(pod)

    def _decide(self, pod: Pod) -> EvictionDecision:
        return eviction.combine(pod, self._decide_by_claim(pod, self.taints_of))

    def _decide_by_claim(self, pod: Pod, taints_of: eviction.TaintsOf) -> list[EvictionDecision]:
        claims = (self.find_claim(pod.namespace, named.name) for named in pod.claims)
        return [
            decision
            for claim in claims
            if claim is not None
            for decision in eviction.decide(claim, [pod], taints_of, self._semantics)
        ]

    def find_claim(self, namespace: str, name: str) -> ClaimInUse | None:
        uid = self._claim_by_name.get((namespace, name))
        return None if uid is None else self._claims.get(uid)

    def taints_of(self, device: DeviceId) -> list[EffectiveTaint]:
        found = list(
            self._taints_by_pool.get((device.driver, device.pool), {}).get(device.device, ())
        )
        for selection in product((device.driver, None), (device.pool, None), (device.device, None)):
            for uid in self._rules_by_selection.get(selection, ()):
                rule, taint = self._rules[uid]
                if taints.selects(rule.spec, device):
                    found.append(taint)
        return found

    def eviction_groups(self, pod: Pod) -> frozenset[EvictionGroup]:
        """Returns a (rule or slice UID, pool) pair for each taint that evicted the pod.

        The result is empty if the pod was deleted for another reason.
        """
        if not pod.evicted:
            return frozenset()
        now = self._now()
        return frozenset(
            (cause.taint.source.uid, (cause.device.driver, cause.device.pool))
            for cause in self._decide(replace(pod, deleting=False)).causes
            if cause.evict_at is not None and cause.evict_at <= now
        )

    def overdue_terminations(self) -> list[Pod]:
        """Returns pods that take longer to terminate than their grace period allows."""
        now = self._now()
        return [
            pod
            for uid, since in self._terminating_since.items()
            for pod in (self.pods[uid],)
            if not pod.finished
            and now >= since + timedelta(seconds=eviction.termination_seconds(pod))
        ]

    def pods_using(self, pool: Pool) -> list[Pod]:
        pods = (self.pods[uid] for uid in self._pods_with_device(pool, lambda _: True))
        return [pod for pod in pods if pod.node and not pod.finished]

    def allocated_devices(self, driver: str, pool: str) -> set[DeviceId]:
        """Returns all devices of the claims that use the pool. "" matches any driver or pool."""
        pools: Iterable[Pool] = [(DriverName(driver), PoolName(pool))]
        if not driver or not pool:
            pools = (p for p in self._claims_by_pool if driver in ("", p[0]) and pool in ("", p[1]))
        return {result.device_id for claim in self._claims_in(pools) for result in claim.results}

    def uses(self, devices: Collection[DeviceId]) -> list[Use]:
        """Returns the claims that use the devices, with their pods. Admin access is ignored."""
        return [
            (claim, [pod for pod in pods if eviction.uses(claim, pod)])
            for claim in self._claims_in({device[:2] for device in devices})
            if any(r.device_id in devices and not r.admin_access for r in claim.results)
            for pods in [map(self.pods.__getitem__, self._pods_of_claim(claim))]
        ]

    def _claims_in(self, pools: Iterable[Pool]) -> list[ClaimInUse]:
        uids = {uid for pool in pools for uid in self._claims_by_pool.get(pool, ())}
        return [self._claims[uid] for uid in uids]

    def is_published(self, pool: Pool) -> bool:
        return pool in self._slices_by_pool

    def rules(self) -> list[DeviceTaintRule]:
        return [rule for rule, _ in self._rules.values()]

    def find_rule(self, uid: str) -> DeviceTaintRule | None:
        found = self._rules.get(uid)
        return None if found is None else found[0]

    def count_pods(self) -> int:
        return sum(1 for pod in self.pods.values() if pod.node and not pod.finished)

    def preview(self, rule: DeviceTaintRule) -> RulePreview:
        taint = replace(rule.spec.taint, effect=Effect.NO_EXECUTE.value)
        evicting = taints.rule_taint(
            replace(rule, spec=replace(rule.spec, taint=taint)), self._now()
        )

        def only_this(device: DeviceId) -> list[EffectiveTaint]:
            return [evicting] if taints.selects(rule.spec, device) else []

        published = sum(
            taints.selects(rule.spec, DeviceId(*pool, device))
            for pool, uids in self._slices_by_pool.items()
            for device in taints.device_names(self._slices[uid] for uid in uids)
        )
        allocated = {
            result.device_id
            for claim in self._claims.values()
            for result in claim.results
            if taints.selects(rule.spec, result.device_id)
        }
        evicted = [
            pod
            for pod in map(self.pods.__getitem__, self._selected_by(rule))
            if any(d.evict_at is not None for d in self._decide_by_claim(pod, only_this))
        ]
        namespaces = {pod.namespace for pod in evicted}
        return RulePreview(published, len(allocated), len(evicted), len(namespaces))

    def _selected_by(self, rule: DeviceTaintRule) -> PodUIDs:
        selector = rule.spec.selector
        if selector is None:
            return NO_PODS
        found: set[PodUID] = set()
        pools: Iterable[Pool] = self._claims_by_pool
        if selector.driver is not None and selector.pool is not None:
            pools = [(DriverName(selector.driver), PoolName(selector.pool))]
        for pool in pools:
            if selector.driver in (None, pool[0]) and selector.pool in (None, pool[1]):
                found |= self._pods_with_device(pool, lambda d: taints.selects(rule.spec, d))
        return frozenset(found)

    def _pods_with_device(self, pool: Pool, selects: Callable[[DeviceId], bool]) -> PodUIDs:
        found: set[PodUID] = set()
        for uid in self._claims_by_pool.get(pool, ()):
            claim = self._claims[uid]
            if any(
                (result.driver, result.pool) == pool and selects(result.device_id)
                for result in claim.results
            ):
                found |= self._pods_of_claim(claim)
        return frozenset(found)


def _selection(rule: DeviceTaintRule) -> Selection:
    selector = rule.spec.selector
    return (selector.driver, selector.pool, selector.device) if selector else (None, None, None)


def _discard(index: dict[K, set[T]], key: K, item: T) -> None:
    items = index.get(key)
    if items is not None:
        items.discard(item)
        if not items:
            del index[key]

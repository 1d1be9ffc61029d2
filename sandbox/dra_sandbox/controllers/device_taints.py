"""Deletes the pods of devices with a NoExecute taint, as kube-controller-manager does.

Like that controller it ignores PodDisruptionBudgets, and sets a condition on each DeviceTaintRule.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final

from dra_core.control import eviction
from dra_core.errors import ApiNotFound
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import SliceTaints
from dra_core.model.taints import DeviceTaintRule
from dra_core.pools import taints
from dra_core.schema import behaviours
from dra_core.wire import reduced
from dra_sandbox.client import (
    JSON,
    STRATEGIC_PATCH,
    AsyncApiClient,
    Informers,
    key,
    now,
    object_path,
)
from dra_sandbox.events import record_event
from dra_sandbox.objects import CLAIMS, PODS
from dra_sandbox.reconciling import Reconciler

_CONDITION: Final = "EvictionInProgress"
_DISRUPTED: Final = {
    "type": "DisruptionTarget",
    "status": "True",
    "reason": "DeletionByDeviceTaintManager",
    "message": "deleted because a device has a NoExecute taint",
}


class DeviceTaints:
    """``rules`` is the URL path of DeviceTaintRules."""

    def __init__(self, api: AsyncApiClient, informers: Informers, rules: str, minor: int) -> None:
        self._api = api
        empty_effect = behaviours.EMPTY_EFFECT_TOLERATES_EVICTION.applies_to(minor)
        self._semantics = taints.TolerationSemantics(empty_effect=empty_effect)
        self._reconciler = Reconciler("device taints", self._reconcile, workers=1)
        self.run = self._reconciler.run
        self._pods = informers.get(PODS, self._changed)
        self._claims = informers.get(CLAIMS, self._changed)
        self._slices = informers.get("/apis/resource.k8s.io/v1/resourceslices", self._changed)
        self._rules = informers.get(rules, self._changed)
        #: By UID of the rule.
        self._evicted: Counter[str] = Counter()
        self._next: datetime | None = None

    def _changed(self, _kind: str, _item: JSON) -> None:
        self._reconciler.request("")

    async def _reconcile(self, _key: str) -> None:
        time = datetime.now(UTC)
        pending: Counter[str] = Counter()
        later = []
        for pod, decision in list(self._decisions(time)):
            if decision.evict_at is None:
                continue
            sources = {cause.taint.source.uid for cause in decision.causes if cause.evict_at}
            if decision.evict_at <= time:
                await self._delete(pod)
                self._evicted.update(sources)
            else:
                pending.update(sources)
                later.append(decision.evict_at)
        if later and (self._next is None or not time < self._next <= min(later)):
            self._next = min(later)
            self._reconciler.request("", after=(self._next - time).total_seconds() + 0.01)
        for rule in list(self._rules.objects.values()):
            await self._set_condition(rule, pending[rule["metadata"]["uid"]])

    def _decisions(self, time: datetime) -> Iterator[tuple[JSON, eviction.EvictionDecision]]:
        taints_of = self._taints(time)
        semantics = self._semantics
        claims = [reduced.claim(claim) for claim in self._claims.objects.values()]
        tainted = [claim for claim in claims if eviction.causes(claim, taints_of, semantics)]
        for item in self._pods.objects.values() if tainted else ():
            pod = reduced.pod(item)
            found = [d for c in tainted for d in eviction.decide(c, [pod], taints_of, semantics)]
            yield item, eviction.combine(pod, found)

    def _taints(self, time: datetime) -> eviction.TaintsOf:
        pools: dict[tuple[str, str], list[SliceTaints]] = {}
        for item in map(reduced.resource_slice, self._slices.objects.values()):
            pools.setdefault((item.driver, item.pool), []).append(item)
        published = {pool: taints.pool_taints(found, None, time) for pool, found in pools.items()}
        rules: list[DeviceTaintRule] = list(map(reduced.rule, self._rules.objects.values()))

        def of(device: DeviceId) -> list[taints.EffectiveTaint]:
            own = published.get((device.driver, device.pool), {}).get(device.device, ())
            return [
                *own,
                *(taints.rule_taint(r, time) for r in rules if taints.selects(r.spec, device)),
            ]

        return of

    async def _delete(self, pod: JSON) -> None:
        same = {"uid": pod["metadata"]["uid"]}
        status = {"conditions": [{**_DISRUPTED, "lastTransitionTime": now()}]}
        with contextlib.suppress(ApiNotFound):
            await self._pods.patch(pod, {"metadata": same, "status": status}, STRATEGIC_PATCH)
            deleted = await self._api.request(
                "DELETE", object_path(PODS, pod), {"preconditions": same}
            )
            if key(pod) in self._pods.objects:
                self._pods.store(deleted)
            await record_event(
                self._api,
                pod,
                "Normal",
                "DeviceTaintManagerEviction",
                "Marking for deletion",
                component="device-taint-eviction-controller",
            )

    async def _set_condition(self, rule: JSON, pending: int) -> None:
        evicted = self._evicted[rule["metadata"]["uid"]]
        effect = rule["spec"]["taint"]["effect"]
        if effect != "NoExecute":
            reason = "NoEffect" if effect == "None" else "OtherEffect"
        else:
            reason = "PodsPendingEviction" if pending else "Completed" if evicted else "NotStarted"
        wanted = {
            "type": _CONDITION,
            "status": str(pending > 0),
            "reason": reason,
            "message": f"{pending} pod(s) to be evicted, {evicted} evicted.",
            "observedGeneration": rule["metadata"].get("generation"),
        }
        conditions = (rule.get("status") or {}).get("conditions") or []
        if not any(wanted.items() <= condition.items() for condition in conditions):
            others = [condition for condition in conditions if condition["type"] != _CONDITION]
            status = {"conditions": [*others, {**wanted, "lastTransitionTime": now()}]}
            with contextlib.suppress(ApiNotFound):
                await self._rules.update_status(rule, status)

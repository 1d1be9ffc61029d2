"""Schedules pods one after the other."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Final

import structlog

from dra_core.allocation.allocator import gates
from dra_core.allocation.placement.node_resources import (
    replaces_requests,
    status_for,
    uses_of,
    with_statuses,
)
from dra_core.allocation.reasons import Unschedulable
from dra_core.errors import ApiError, ApiNotFound, DraError, InvalidValue
from dra_core.model.claims import PODS_MAX
from dra_core.schema.servers import Server
from dra_core.wire import claim_from_json, reduced
from dra_core.wire.pods import has_ended, is_deleting
from dra_sandbox.client import JSON, STRATEGIC_PATCH, AsyncApiClient, Informers, Key, key, now
from dra_sandbox.events import record_event
from dra_sandbox.objects import CLAIMS, PODS, is_reserved_for, reserved_for
from dra_sandbox.reconciling import Reconciler
from dra_sandbox.scheduler.binding import SCHEDULER_NAME, Binder
from dra_sandbox.scheduler.cluster import Cluster
from dra_sandbox.scheduler.extended_resources import create_claim
from dra_sandbox.scheduler.placement import Placement, place

_log = structlog.get_logger(__name__)

#: Seconds until unschedulable pods are retried after a change, and additional seconds per pod.
_RETRY_DELAY, _RETRY_DELAY_PER_POD = 0.05, 0.005
#: Seconds until a pod that could not be bound is retried.
_BIND_RETRY_DELAY: Final = 0.5


class Scheduler:
    """Schedules one pod after another.

    Like kube-scheduler, it counts the chosen devices as allocated before the API server has stored
    the allocation.
    """

    def __init__(
        self, api: AsyncApiClient, rules: str, binding_timeout: float, server: Server | None = None
    ) -> None:
        self._api = api
        self._reconciler = Reconciler("scheduler", self._reconcile, workers=1)
        self._informers = Informers(api)
        self._cluster = Cluster(self._informers, rules, self._retry_soon, server)
        self._pods = self._informers.get(PODS, self._pod_changed)
        self._claims = self._informers.get(CLAIMS, self._claim_changed)
        self._binder = Binder(api, self._pods, self._claims, binding_timeout)
        self._waiting: set[Key] = set()
        self._will_retry = False
        #: UIDs of the pods that are being bound, and of the claims that are being allocated.
        self._binding: set[str] = set()
        self._allocating: set[str] = set()
        self._tasks = asyncio.TaskGroup()

    async def run(self) -> None:
        async with self._tasks as tasks:
            tasks.create_task(self._informers.run())
            await self._informers.synced()
            # Awaited here, it ends before the group does, which then takes no more bindings.
            await self._reconciler.run()

    def _pod_changed(self, kind: str, pod: JSON) -> None:
        node = pod["spec"].get("nodeName")
        ended = has_ended(pod)
        if node or ended or kind == "DELETED":
            self._binding.discard(pod["metadata"]["uid"])
            self._waiting.discard(key(pod))
        if ended or kind == "DELETED":
            if self._cluster.usage.remove(pod):
                self._retry_soon()
        elif node:
            self._cluster.usage.add(pod, node)
            if any(map(self._follows_others, self._waiting)):
                self._retry_soon()
        else:
            self._reconciler.request(key(pod))

    def _follows_others(self, name: Key) -> bool:
        """Returns whether a pod can become schedulable because another pod was scheduled."""
        spec = self._pods.objects[name]["spec"] if name in self._pods.objects else {}
        return "topologySpreadConstraints" in spec or "podAffinity" in (spec.get("affinity") or {})

    def _claim_changed(self, kind: str, claim: JSON) -> None:
        uid = claim["metadata"]["uid"]
        allocation = (claim.get("status") or {}).get("allocation")
        if kind == "DELETED":
            allocation = None
        elif uid in self._allocating and not allocation:
            return  # the allocation is not written yet
        known = uid in self._allocating
        self._allocating.discard(uid)
        freed = self._cluster.devices.set_allocation(uid, allocation or {})
        if freed or known or kind == "ADDED":
            self._retry_soon()

    def _retry_soon(self) -> None:
        if not self._will_retry:
            self._will_retry = True
            delay = _RETRY_DELAY + _RETRY_DELAY_PER_POD * len(self._waiting)
            asyncio.get_running_loop().call_later(delay, self._retry)

    def _retry(self) -> None:
        self._will_retry = False
        for name in self._waiting:
            self._reconciler.request(name)
        self._waiting.clear()

    async def _reconcile(self, name: Key) -> None:
        await asyncio.sleep(0)  # lets other tasks of the event loop run
        pod = self._pods.objects.get(name)
        if pod is None or not _is_pending(pod) or pod["metadata"]["uid"] in self._binding:
            return
        claims: list[JSON] = []
        try:
            claims += self._claims_of(pod)
            placement = place(pod, [claim_from_json(claim) for claim in claims], self._cluster)
            if placement.extended:  # it depends on the node whether the pod needs this claim
                pod = await create_claim(pod, placement.extended, self._pods, self._claims)
                claims = list(self._claims_of(pod))
                placement = place(pod, list(map(claim_from_json, claims)), self._cluster)
        except (Unschedulable, InvalidValue) as error:
            await self._handle_unschedulable(pod, str(error), claims)
            return
        self._binding.add(pod["metadata"]["uid"])
        self._cluster.usage.add(with_statuses(pod, placement.statuses), placement.node)
        for uid, allocation in placement.allocations.items():
            self._allocating.add(uid)
            self._cluster.devices.set_allocation(uid, allocation)
        self._tasks.create_task(self._bind(pod, claims, placement))

    def _claims_of(self, pod: JSON) -> Iterator[JSON]:
        """Yields the pod's ResourceClaims. Raises Unschedulable if any of them is not usable.

        The error message is empty if a claim is merely still being created or allocated.
        """
        statuses = (pod.get("status") or {}).get("resourceClaimStatuses") or []
        known = {item["name"] for item in statuses}
        for entry in pod["spec"].get("resourceClaims") or []:
            if "resourceClaimTemplateName" in entry and entry["name"] not in known:
                raise Unschedulable("")
        for named in reduced.pod(pod).claims:
            claim = self._claims.objects.get((pod["metadata"]["namespace"], named.name))
            if claim is None:
                raise Unschedulable(
                    "" if named.generated else f"ResourceClaim {named.name!r} does not exist"
                )
            if claim["metadata"]["uid"] in self._allocating:
                raise Unschedulable("")
            if len(reserved_for(claim)) >= PODS_MAX and not is_reserved_for(claim, pod):
                raise Unschedulable(
                    f"ResourceClaim {named.name!r} has reached the limit of {PODS_MAX} pods"
                )
            if reserved_for(claim) and not is_reserved_for(claim, pod) and self._is_cpu(claim):
                raise Unschedulable(
                    f"node allocatable resource claim {named.name} has a mapped device and cannot "
                    "be shared across pods"
                )
            yield claim

    def _is_cpu(self, claim: JSON) -> bool:
        """Returns whether the claim's devices count as cpu or memory of one pod."""
        devices = self._cluster.devices
        if gates.NODE_ALLOCATABLE in devices.gates_off:
            return False
        uses = uses_of(claim_from_json(claim), devices)
        return any(replaces_requests(use.published) for use in uses)

    async def _handle_unschedulable(self, pod: JSON, reason: str, claims: list[JSON]) -> None:
        """Mark the pod as unschedulable, and deallocate the claims that no other pod uses.

        The next attempt can then choose devices on other nodes.
        """
        self._waiting.add(key(pod))
        if not reason:
            return
        await self._set_unschedulable(pod, reason)
        for claim in claims:
            status = claim.get("status") or {}
            users = status.get("reservedFor") or []
            if "allocation" in status and all(u["uid"] == pod["metadata"]["uid"] for u in users):
                await self._binder.release(claim, pod)

    async def _bind(self, pod: JSON, claims: list[JSON], placement: Placement) -> None:
        try:
            for claim in claims:
                allocation = placement.allocations.get(claim["metadata"]["uid"])
                await self._binder.reserve(claim, allocation, pod)
            await self._binder.wait_until_ready(claims, pod)
            if placement.statuses:
                status = status_for(placement.statuses, self._cluster.devices.minor)
                patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status}
                await self._pods.patch(pod, patch)
            await self._binder.bind(pod, placement.node)
        except Exception as error:  # noqa: BLE001 - one pod must not stop the scheduler
            if not isinstance(error, DraError):
                name = "/".join(key(pod))
                _log.error("failed to bind pod, will retry", pod=name, exc_info=error)
            await self._undo(pod, claims, placement)
            await self._set_unschedulable(pod, str(error))
            self._reconciler.request(key(pod), after=_BIND_RETRY_DELAY)
        else:
            message = f"Successfully assigned {'/'.join(key(pod))} to {placement.node}"
            await record_event(
                self._api, pod, "Normal", "Scheduled", message, component=SCHEDULER_NAME
            )

    async def _undo(self, pod: JSON, claims: list[JSON], placement: Placement) -> None:
        for claim in claims:
            with contextlib.suppress(ApiError):  # else controllers release it after the pod's end
                await self._binder.release(claim, pod)
        self._allocating.difference_update(placement.allocations)
        for claim in claims:
            current = self._claims.objects.get(key(claim))
            if current is not None:
                with contextlib.suppress(InvalidValue):
                    self._claim_changed("MODIFIED", current)
        self._cluster.usage.remove(pod)
        self._binding.discard(pod["metadata"]["uid"])

    async def _set_unschedulable(self, pod: JSON, message: str) -> None:
        conditions = (pod.get("status") or {}).get("conditions") or []
        known = [item for item in conditions if item["type"] == "PodScheduled"]
        if known and known[0].get("message") == message:
            return
        condition = {
            "type": "PodScheduled",
            "status": "False",
            "reason": "Unschedulable",
            "message": message,
            "lastTransitionTime": known[0]["lastTransitionTime"] if known else now(),
        }
        uid = pod["metadata"]["uid"]
        patch = {"metadata": {"uid": uid}, "status": {"conditions": [condition]}}
        try:
            await self._pods.patch(pod, patch, STRATEGIC_PATCH)
        except ApiNotFound:
            return
        except ApiError as error:
            _log.warning("failed to set condition of pod", pod="/".join(key(pod)), error=str(error))
        await record_event(
            self._api, pod, "Warning", "FailedScheduling", message, component=SCHEDULER_NAME
        )


def _is_pending(pod: JSON) -> bool:
    spec = pod["spec"]
    return (
        not spec.get("nodeName")
        and not is_deleting(pod)
        and not spec.get("schedulingGates")
        and spec.get("schedulerName", SCHEDULER_NAME) == SCHEDULER_NAME
    )

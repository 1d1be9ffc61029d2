"""Binds a pod to its node, with the same steps as kube-scheduler.

First each claim gets a finalizer, its allocation, and a reservation for the pod. When the binding
conditions of all devices are met, the Binding is created.
"""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta
from typing import Final

from dra_core.control.binding import binding_state
from dra_core.errors import ApiConflict, ApiUnavailable, DraError
from dra_core.model.claims import AllocationResult, Claim
from dra_core.wire import claim_from_json
from dra_sandbox.client import JSON, AsyncApiClient, Informer, key, object_path, version_of
from dra_sandbox.events import record_event
from dra_sandbox.objects import CLAIMS, FINALIZER, PODS, is_reserved_for, with_reservation

#: The default ``schedulerName`` of pods.
SCHEDULER_NAME: Final = "default-scheduler"
#: Seconds between checks of binding conditions, and until a failed request is repeated.
_POLL, _RETRY = 0.05, 0.5


class NotBound(DraError):
    """The pod cannot use the chosen devices and must be scheduled again."""

    retryable = True


class Binder:
    """Reserves claims for pods, and binds the pods to nodes.

    After updating a claim, it also updates the cache ``claims`` without waiting for the watch
    event, because the next pod may use the same claim.
    """

    def __init__(
        self, api: AsyncApiClient, pods: Informer, claims: Informer, binding_timeout: float
    ) -> None:
        self._api = api
        self._pods = pods
        self._claims = claims
        self._timeout = timedelta(seconds=binding_timeout)

    async def reserve(self, claim: JSON, allocation: JSON | None, pod: JSON) -> None:
        """Reserve a claim for the pod. ``allocation`` is None if the claim is already allocated."""
        uid = claim["metadata"]["uid"]
        while True:
            try:
                await self._reserve(claim, allocation, pod)
            except (ApiConflict, ApiUnavailable) as error:
                if isinstance(error, ApiUnavailable):
                    await asyncio.sleep(_RETRY)
                claim = await self._read(claim)
                if claim["metadata"]["uid"] != uid:
                    raise NotBound(
                        f"claim {claim['metadata']['name']} was deleted and created again"
                    ) from error
            else:
                return

    async def _reserve(self, claim: JSON, allocation: JSON | None, pod: JSON) -> None:
        metadata, status = claim["metadata"], claim.get("status") or {}
        if is_reserved_for(claim, pod):
            return
        if "deletionTimestamp" in metadata:
            raise NotBound(f"claim {metadata['name']} is being deleted")
        if (allocation is None) != ("allocation" in status):
            raise NotBound(f"the allocation of claim {metadata['name']} changed during scheduling")
        finalizers = metadata.get("finalizers") or []
        if allocation is not None and FINALIZER not in finalizers:
            protected = metadata | {"finalizers": [*finalizers, FINALIZER]}
            path = object_path(CLAIMS, claim)
            claim = await self._api.request("PUT", path, claim | {"metadata": protected})
        status = with_reservation(claim, pod) | {
            "allocation": status.get("allocation") or allocation
        }
        await self._claims.update_status(claim, status)

    async def _read(self, claim: JSON) -> JSON:
        while True:
            try:
                return await self._api.request("GET", object_path(CLAIMS, claim))
            except ApiUnavailable:
                await asyncio.sleep(_RETRY)

    async def wait_until_ready(self, claims: list[JSON], pod: JSON) -> None:
        """Wait until the binding conditions of all claims are met at once. Raises NotBound."""
        decoded: dict[object, Claim] = {}

        def is_pending(claim: JSON) -> bool:
            current = self._claims.objects.get(key(claim))
            if current is None or key(pod) not in self._pods.objects:
                raise NotBound("the pod or its claim was deleted before the devices were ready")
            version = key(current), version_of(current)
            if version not in decoded:
                decoded[version] = claim_from_json(current)
            return not is_ready(decoded[version], self._timeout, datetime.now(UTC))

        reported = False
        while claim := next(filter(is_pending, claims), None):
            if not reported:
                reported = True
                reason = "BindingConditionsPending"
                message = f"waiting for the devices of claim {claim['metadata']['name']}"
                await record_event(
                    self._api, pod, "Normal", reason, message, component=SCHEDULER_NAME
                )
            await asyncio.sleep(_POLL)

    async def bind(self, pod: JSON, node: str) -> None:
        """Bind the pod to the node.

        Raises NotBound if the pod is bound to another node, and ApiNotFound if it was deleted.
        """
        metadata = {name: pod["metadata"][name] for name in ("name", "namespace", "uid")}
        body = {
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": metadata,
            "target": {"apiVersion": "v1", "kind": "Node", "name": node},
        }
        path = object_path(PODS, pod)
        while True:
            try:
                await self._api.request("POST", f"{path}/binding", body)
            except ApiUnavailable:  # the server may have processed the request
                await asyncio.sleep(_RETRY)
            except ApiConflict as error:
                found = await self._api.request("GET", path)
                if found["spec"].get("nodeName") != node:
                    raise NotBound(f"failed to bind the pod to node {node}: {error}") from error
                return
            else:
                return

    async def release(self, claim: JSON, pod: JSON) -> None:
        """Remove the pod from ``reservedFor``. If no pod is left, deallocate the claim."""
        claim = await self._read(claim)
        status = claim.get("status") or {}
        users = status.get("reservedFor") or []
        others = [user for user in users if user["uid"] != pod["metadata"]["uid"]]
        if "allocation" in status and (not others or others != users):
            kept = {**status, "reservedFor": others} if others else {}
            await self._claims.update_status(claim, kept)


def is_ready(claim: Claim, timeout: timedelta, now: datetime) -> bool:
    """Whether the binding conditions of the claim's devices are met.

    Raises NotBound if a device reports a failure, or is still not ready after ``timeout``.
    """
    waiting = [
        result
        for result in claim.results or ()
        if result.binding_conditions and not _is_attached(claim, result)
    ]
    allocation = claim.status.allocation if claim.status else None
    since = allocation.allocation_timestamp if allocation else None
    if waiting and since and since + timeout < now:
        raise NotBound(
            f"device {waiting[0].device} of claim {claim.metadata.name} was not ready after "
            f"{timeout.total_seconds():g} s of waiting for its binding conditions: "
            f"{', '.join(waiting[0].binding_conditions)}"
        )
    return not waiting


def _is_attached(claim: Claim, result: AllocationResult) -> bool:
    missing, failed = binding_state(claim, result)
    if failed:
        raise NotBound(
            f"device {result.device} of claim {claim.metadata.name} failed: {failed.type}: "
            f"{failed.reason}: {failed.message}"
        )
    return not missing

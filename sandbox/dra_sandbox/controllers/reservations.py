"""Deallocates claims whose pods have ended."""

from __future__ import annotations

from dra_core.errors import ApiNotFound
from dra_core.wire.pods import is_deleting
from dra_sandbox.client import JSON, AsyncApiClient, Informers, Key, key, object_path
from dra_sandbox.objects import (
    CLAIMS,
    FINALIZER,
    PODS,
    claim_names,
    controller_of,
    is_done,
    reserved_for,
)
from dra_sandbox.reconciling import Reconciler


class Reservations:
    def __init__(self, api: AsyncApiClient, informers: Informers) -> None:
        self._api = api
        self._reconciler = Reconciler("reservations", self._reconcile)
        self.run = self._reconciler.run
        self._pods = informers.get(PODS, self._pod_changed)
        self._claims = informers.get(CLAIMS, self._claim_changed)

    def _pod_changed(self, kind: str, pod: JSON) -> None:
        if kind == "DELETED" or is_done(pod):
            for name in claim_names(pod):
                self._reconciler.request((pod["metadata"]["namespace"], name))

    def _claim_changed(self, kind: str, claim: JSON) -> None:
        if kind != "DELETED":
            self._reconciler.request(key(claim))

    async def _reconcile(self, name: Key) -> None:
        claim = self._claims.objects.get(name)
        if claim is None:
            return
        users = reserved_for(claim)
        remaining = [user for user in users if await self._needs(name[0], user)]
        if len(remaining) < len(users) or (is_deleting(claim) and not remaining):
            claim = await self._release(claim, remaining)
        if not remaining and self._owner_is_done(claim):
            body = {"preconditions": {"uid": claim["metadata"]["uid"]}}
            await self._api.request("DELETE", object_path(CLAIMS, claim), body)

    async def _needs(self, namespace: str, user: JSON) -> bool:
        if user.get("apiGroup") or user["resource"] != "pods":
            return True
        pod = self._pods.objects.get((namespace, user["name"]))
        if pod is None:
            try:  # the informer may not have a new pod yet
                path = f"/api/v1/namespaces/{namespace}/pods/{user['name']}"
                pod = await self._api.request("GET", path)
            except ApiNotFound:
                return False
        return bool(pod["metadata"]["uid"] == user["uid"]) and not is_done(pod)

    async def _release(self, claim: JSON, remaining: list[JSON]) -> JSON:
        finalizers = claim["metadata"].get("finalizers") or []
        status = {**(claim.get("status") or {}), "reservedFor": remaining}
        deallocate = not remaining and FINALIZER in finalizers
        if deallocate:
            status.pop("allocation", None)
            status.pop("devices", None)
        path = object_path(CLAIMS, claim)
        if status != claim.get("status") and claim.get("status"):
            claim = await self._api.request("PUT", f"{path}/status", claim | {"status": status})
        if deallocate:
            kept = [item for item in finalizers if item != FINALIZER]
            metadata = claim["metadata"] | {"finalizers": kept}
            claim = await self._api.request("PUT", path, claim | {"metadata": metadata})
        if not is_deleting(claim) or claim["metadata"].get("finalizers"):
            self._claims.store(claim)
        return claim

    def _owner_is_done(self, claim: JSON) -> bool:
        owner = controller_of(claim)
        pod = self._pods.objects.get((claim["metadata"]["namespace"], owner.get("name", "")))
        if owner.get("kind") != "Pod" or pod is None or is_deleting(claim):
            return False
        return pod["metadata"]["uid"] != owner["uid"] or is_done(pod)

"""Creates the service account ``default`` in new namespaces, and empties deleted namespaces."""

from __future__ import annotations

import contextlib
from typing import Final

from dra_core.errors import ApiConflict
from dra_core.wire.pods import is_deleting
from dra_sandbox import discovery
from dra_sandbox.client import JSON, AsyncApiClient, Informers
from dra_sandbox.reconciling import Reconciler

_NAMESPACES: Final = "/api/v1/namespaces"
_FINALIZER: Final = "kubernetes"
#: Seconds between attempts to empty a namespace.
_RETRY: Final = 0.5


class Namespaces:
    def __init__(self, api: AsyncApiClient, informers: Informers) -> None:
        self._api = api
        self._reconciler = Reconciler("namespaces", self._reconcile)
        self.run = self._reconciler.run
        self._namespaces = informers.get(_NAMESPACES, self._changed)

    def _changed(self, kind: str, namespace: JSON) -> None:
        if kind == "ADDED" or is_deleting(namespace):
            self._reconciler.request(namespace["metadata"]["name"])

    async def _reconcile(self, name: str) -> None:
        namespace = self._namespaces.objects.get(("", name))
        if namespace is None:
            return
        if not is_deleting(namespace):
            account = {
                "apiVersion": "v1",
                "kind": "ServiceAccount",
                "metadata": {"name": "default"},
            }
            with contextlib.suppress(ApiConflict):
                await self._api.request("POST", f"{_NAMESPACES}/{name}/serviceaccounts", account)
            return
        finalizers = namespace["spec"].get("finalizers") or []
        if _FINALIZER not in finalizers:
            return
        if await self._delete_contents(name):
            kept = [item for item in finalizers if item != _FINALIZER]
            changed = namespace | {"spec": {"finalizers": kept}}
            await self._api.request("PUT", f"{_NAMESPACES}/{name}/finalize", changed)
        else:
            self._reconciler.request(name, after=_RETRY)

    async def _delete_contents(self, name: str) -> bool:
        """Delete the namespace's objects. Returns False if some remain, e.g. due to finalizers."""
        empty = True
        for resource in await discovery.resources(self._api):
            if not resource.namespaced or not resource.verbs >= {"list", "deletecollection"}:
                continue
            path = resource.path_in(name)
            if (await self._api.request("GET", path, query={"limit": "1"}))["items"]:
                await self._api.request("DELETE", path, {"propagationPolicy": "Background"})
                left = await self._api.request("GET", path, query={"limit": "1"})
                empty = empty and not left["items"]
        return empty

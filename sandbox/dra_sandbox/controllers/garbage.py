"""Deletes objects whose owners are gone, and implements cascading deletion."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from functools import partial
from typing import NamedTuple

import structlog

from dra_core.errors import ApiConflict, ApiNotFound
from dra_core.wire.pods import is_deleting
from dra_sandbox import discovery
from dra_sandbox.client import JSON, MERGE_PATCH, AsyncApiClient, Informer, object_path
from dra_sandbox.discovery import Resource
from dra_sandbox.reconciling import Reconciler

_log = structlog.get_logger(__name__)

_FOREGROUND, _ORPHAN = "foregroundDeletion", "orphan"
#: Seconds between discoveries of resources; maximum seconds to wait for the first lists.
_DISCOVERY_INTERVAL, _SYNC_TIMEOUT = 30.0, 10.0


class _Item(NamedTuple):
    resource: Resource
    object: JSON

    @property
    def path(self) -> str:
        return object_path(self.resource.path, self.object)

    @property
    def owners(self) -> list[JSON]:
        return self.object["metadata"].get("ownerReferences") or []

    @property
    def finalizers(self) -> list[str]:
        return self.object["metadata"].get("finalizers") or []


class GarbageCollector:
    """Caches the metadata of all objects except Events, to find those whose owners are gone."""

    def __init__(self, api: AsyncApiClient) -> None:
        self._api = api
        self._reconciler = Reconciler("garbage collector", self._reconcile)
        self._informers: dict[tuple[str, str], Informer] = {}
        self._resources: dict[tuple[str, str], Resource] = {}
        self._items: dict[str, _Item] = {}
        self._dependents: dict[str, set[str]] = {}
        self._definitions_changed = asyncio.Event()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            started = False
            while True:
                for informer in self._add(await discovery.wait_for_resources(self._api)):
                    group.create_task(informer.run())
                if not started:
                    await self._wait_for_lists()
                    group.create_task(self._reconciler.run())
                    started = True
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_DISCOVERY_INTERVAL):
                        await self._definitions_changed.wait()
                self._definitions_changed.clear()

    def _add(self, found: Iterable[Resource]) -> Iterable[Informer]:
        for resource in found:
            name = resource.group, resource.name
            self._resources[resource.group, resource.kind] = resource
            if (
                name not in self._informers
                and resource.name != "events"
                and resource.verbs >= {"list", "watch", "delete"}
            ):
                changed = partial(self._changed, resource)
                informer = Informer(self._api, resource.path, changed, metadata_only=True)
                self._informers[name] = informer
                yield informer

    async def _wait_for_lists(self) -> None:
        waiting = [asyncio.create_task(i.synced.wait()) for i in self._informers.values()]
        _, late = await asyncio.wait(waiting, timeout=_SYNC_TIMEOUT)
        for task in late:
            task.cancel()

    def _changed(self, resource: Resource, kind: str, item: JSON) -> None:
        if resource.kind == "CustomResourceDefinition":
            self._definitions_changed.set()
        uid = item["metadata"]["uid"]
        before = self._items.pop(uid, None)
        for owner in before.owners if before else ():
            self._dependents.get(owner["uid"], set()).discard(uid)
        current = _Item(resource, item)
        for owner in current.owners:
            if kind != "DELETED":
                self._dependents.setdefault(owner["uid"], set()).add(uid)
            elif owner["uid"] in self._items:
                self._reconciler.request(owner["uid"])  # the owner may wait for this deletion
        if kind != "DELETED":
            self._items[uid] = current
            if current.owners or is_deleting(item):
                self._reconciler.request(uid)
        else:
            for dependent in self._dependents.pop(uid, ()):
                self._reconciler.request(dependent)

    async def _reconcile(self, uid: str) -> None:
        item = self._items.get(uid)
        if item is None:
            return
        if is_deleting(item.object):
            if _FOREGROUND in item.finalizers:
                await self._delete_dependents_of(uid, item)
            elif _ORPHAN in item.finalizers:
                await self._orphan_dependents_of(uid, item)
            return
        missing = [owner["uid"] for owner in item.owners if await self._is_missing(item, owner)]
        if missing and len(missing) == len(item.owners):
            await self._delete(item, "Background")
        elif missing:
            await self._remove_owners(item, missing)

    async def _is_missing(self, item: _Item, owner: JSON) -> bool:
        """Returns whether the object's owner was deleted; False if the owner's kind is unknown."""
        if owner["uid"] in self._items:
            return False
        group = owner["apiVersion"].rpartition("/")[0]
        resource = self._resources.get((group, owner["kind"]))
        namespace = item.object["metadata"].get("namespace")
        if resource is None or (resource.namespaced and namespace is None):
            return False
        path = resource.path_in(namespace) if namespace else resource.path
        try:
            found = await self._api.request("GET", f"{path}/{owner['name']}")
        except ApiNotFound:
            return True
        return bool(found["metadata"]["uid"] != owner["uid"])

    async def _delete_dependents_of(self, uid: str, owner: _Item) -> None:
        """Delete the dependents of an owner that is being deleted in the foreground.

        The owner keeps its finalizer until all dependents that block its deletion are gone.
        """
        blocked = False
        for dependent in sorted(self._dependents.get(uid, ())):
            item = self._items[dependent]
            references = {reference["uid"]: reference for reference in item.owners}
            others = [self._items[other] for other in references if other in self._items]
            if any(not is_deleting(other.object) for other in others):
                await self._remove_owners(item, [uid])
                continue
            if not is_deleting(item.object):
                own = self._dependents.get(dependent)
                await self._delete(item, "Foreground" if own else "Background")
            blocked = blocked or bool(references[uid].get("blockOwnerDeletion"))
        if not blocked:
            await self._remove_finalizer(owner, _FOREGROUND)

    async def _orphan_dependents_of(self, uid: str, owner: _Item) -> None:
        for dependent in sorted(self._dependents.get(uid, ())):
            await self._remove_owners(self._items[dependent], [uid])
        await self._remove_finalizer(owner, _ORPHAN)

    async def _delete(self, item: _Item, policy: str) -> None:
        uid = item.object["metadata"]["uid"]
        options = {"propagationPolicy": policy, "preconditions": {"uid": uid}}
        _log.debug("deleting object because its owner was deleted", path=item.path)
        with contextlib.suppress(ApiNotFound, ApiConflict):  # deleted or replaced
            await self._api.request("DELETE", item.path, options)

    async def _remove_owners(self, item: _Item, owners: list[str]) -> None:
        kept = [reference for reference in item.owners if reference["uid"] not in owners]
        await self._patch(item, {"ownerReferences": kept})

    async def _remove_finalizer(self, item: _Item, finalizer: str) -> None:
        kept = [other for other in item.finalizers if other != finalizer]
        await self._patch(item, {"finalizers": kept})

    async def _patch(self, item: _Item, metadata: JSON) -> None:
        known = item.object["metadata"]
        same = {"uid": known["uid"], "resourceVersion": known["resourceVersion"]}
        patch = {"metadata": same | metadata}
        with contextlib.suppress(ApiNotFound):
            await self._api.request("PATCH", item.path, patch, content=MERGE_PATCH)

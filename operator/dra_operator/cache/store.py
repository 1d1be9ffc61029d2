"""Owns the watched objects and their lock, decodes each, and tells subscribers what changed."""

from __future__ import annotations

import marshal
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import structlog

from dra_core.allocation.allocator.devices import Devices, PublishedDevice
from dra_core.errors import InvalidObject
from dra_core.model.taints import DeviceTaintRule
from dra_core.model.usage import ClaimInUse, Pod, SliceTaints
from dra_core.wire import JSON, reduced
from dra_core.wire.versions import to_v1
from dra_operator.cache.cluster import CachedObject, ClusterCache, PodUIDs
from dra_operator.cache.discovery import resource_version
from dra_operator.process.error_boundary import ErrorBoundary
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES

_log = structlog.get_logger(__name__)

_READERS: Final[Mapping[str, Callable[[Mapping[str, Any]], CachedObject]]] = {
    PODS: reduced.pod,
    CLAIMS: reduced.claim,
    SLICES: reduced.resource_slice,
    RULES: reduced.rule,
}
_PLURALS: Final = {Pod: PODS, ClaimInUse: CLAIMS, SliceTaints: SLICES, DeviceTaintRule: RULES}


@dataclass
class Change:
    """An object that was created, updated or deleted. All subscribers get the same instance."""

    plural: str
    uid: str
    #: None if the object is gone.
    item: CachedObject | None
    #: The pods whose devices or taints may have changed.
    pods: PodUIDs
    #: Whether the object comes from a list, so that earlier changes may have been missed.
    listed: bool = False
    #: The whole object in version v1, for fields that the store does not keep. It is large.
    data: Mapping[str, Any] | None = None
    #: What the store had for this UID until now.
    before: CachedObject | None = None

    @cached_property
    def devices(self) -> Sequence[PublishedDevice]:
        """The devices of a slice with their attributes, which are decoded only on demand."""
        return devices_of(self.data) if self.data else ()

    @cached_property
    def queued(self) -> QueuedSlice:
        item = self.item or self.before
        pool = (item.driver, item.pool) if isinstance(item, SliceTaints) else ("", "")
        return QueuedSlice(self.uid, pool, marshal.dumps(dict(self.data)) if self.data else b"")


@dataclass(frozen=True, slots=True)
class QueuedSlice:
    """A changed slice that waits for a controller. It is packed, since a new list queues all."""

    uid: str
    pool: tuple[str, str]
    packed: bytes

    def devices(self) -> Sequence[PublishedDevice]:
        return devices_of(marshal.loads(self.packed)) if self.packed else ()  # noqa: S302 - our own


def devices_of(data: Mapping[str, Any]) -> Sequence[PublishedDevice]:
    """Returns the devices of a ResourceSlice; none if it is invalid."""
    devices = Devices()
    try:
        devices.slice_changed("ADDED", dict(data))
    except InvalidObject:
        return ()
    return devices.pools()[0].devices


Subscriber = Callable[[Change], None]


class Store:
    """Pods that need devices, claims, slices and rules. Hold ``lock`` to read ``cluster``."""

    def __init__(self, cluster: ClusterCache, metrics: Metrics) -> None:
        self.lock = threading.RLock()
        self.cluster = cluster
        self.progress = WatchProgress()
        self._metrics = metrics
        self._subscribers: dict[str, list[tuple[ErrorBoundary, Subscriber]]] = {
            plural: [] for plural in _READERS
        }

    def subscribe(self, controller: str, subscriber: Subscriber, *plurals: str) -> None:
        """Call ``subscriber`` after each change of these resources, or of any if none is named.

        It is called with the lock held, in the thread of the watches, so it must not block.
        """
        for plural in plurals or _READERS:
            boundary = ErrorBoundary(self._metrics, controller, resource=plural)
            self._subscribers[plural].append((boundary, subscriber))

    @contextmanager
    def locked(self) -> Iterator[ClusterCache]:
        with self.lock:
            yield self.cluster

    def uids(self, plural: str) -> frozenset[str]:
        with self.lock:
            return self.cluster.uids(plural) if plural in _READERS else frozenset()

    def handle(self, plural: str, kind: str | None, data: Mapping[str, Any]) -> None:
        """Store an object. ``kind`` is the type of a watch event, or None for a listed object."""
        uid = str(data["metadata"]["uid"])
        try:
            if plural in _READERS:
                self._decode(plural, kind, uid, data)
        finally:  # only now, so that the store is complete once it counts as synced
            self.progress.record(plural, kind, uid, resource_version(data["metadata"]))

    def _decode(self, plural: str, kind: str | None, uid: str, data: Mapping[str, Any]) -> None:
        try:
            item = None
            if kind != "DELETED" and (plural != PODS or reduced.needs_devices(data)):
                data = data if plural == PODS else to_v1(data)
                item = _READERS[plural](data)
        except Exception as error:  # noqa: BLE001 - objects can contain anything
            _log.warning("invalid object ignored", resource=plural, uid=uid, error=str(error))
            return
        if item is not None:
            self.update(item, listed=kind is None, data=data)
        elif plural != PODS or uid in self.cluster.pods:  # most pods have no claims
            self.remove(plural, [uid])

    def update(
        self, item: CachedObject, *, listed: bool = False, data: Mapping[str, Any] | None = None
    ) -> None:
        uid = item.metadata.uid if isinstance(item, DeviceTaintRule) else item.uid
        plural = _PLURALS[type(item)]
        with self.lock:
            before = self.cluster.find(plural, uid)
            self._notify(Change(plural, uid, item, self.cluster.update(item), listed, data, before))

    def remove(self, plural: str, uids: Iterable[str]) -> None:
        with self.lock:
            for uid in uids:
                before = self.cluster.find(plural, uid)
                pods = self.cluster.remove(plural, uid)
                self._notify(Change(plural, uid, None, pods, before=before))

    def _notify(self, change: Change) -> None:
        for boundary, subscriber in self._subscribers[change.plural]:
            with boundary:
                subscriber(change)


class WatchProgress:
    """How far the watch of each resource has come. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: By resource, until it is synced: the UIDs of its objects. kopf repeats a failed list.
        self._received: defaultdict[str, set[str]] = defaultdict(set)
        #: By resource and UID: the resourceVersion that was last handled. Of the large lists.
        self._versions: dict[str, dict[str, int]] = {PODS: {}, CLAIMS: {}, SLICES: {}}
        self._newest: dict[str, int] = {}
        self._synced: set[str] = set()
        #: Resources that kopf had to list again, so that deletions may have been missed.
        self.relisted: set[str] = set()

    def record(self, plural: str, kind: str | None, uid: str, version: int) -> None:
        with self._lock:
            self._newest[plural] = max(version, self._newest.get(plural, 0))
            versions = self._versions.get(plural, {})
            if kind == "DELETED" or not version:
                versions.pop(uid, None)
            else:
                versions[uid] = version
            if plural in self._synced:
                if kind is None:
                    self.relisted.add(plural)
            elif kind == "DELETED":
                self._received[plural].discard(uid)
            else:
                self._received[plural].add(uid)

    def unknown(self, plural: str, page: list[JSON]) -> list[JSON]:
        """Returns the listed objects that have not been handled in their present version.

        The API server lets a list expire after some minutes. One that takes longer can only end
        because each attempt passes quickly over what the earlier ones have delivered.
        """
        with self._lock:
            versions = self._versions.get(plural, {})
            found = [
                item
                for item in page
                if versions.get(item["metadata"]["uid"]) != resource_version(item["metadata"])
            ]
            if len(found) < len(page):
                self.relisted.add(plural)
            return found

    def forget_all_but(self, plural: str, existing: set[str]) -> None:
        with self._lock:
            versions = self._versions.get(plural, {})
            for uid in versions.keys() - existing:
                del versions[uid]

    def newest_version(self, plural: str) -> int:
        with self._lock:
            return self._newest.get(plural, 0)

    def is_synced(self, plural: str, count: int) -> bool:
        """Returns whether the initial list of a resource, with ``count`` objects, has arrived."""
        with self._lock:
            if len(self._received[plural]) >= count:
                self._synced.add(plural)
                del self._received[plural]
            return plural in self._synced

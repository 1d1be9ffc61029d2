"""Keeps one resource of one namespace in the store equal to the API server's.

The reflector sees each object twice: when it comes from the server, in the server's order, and when
kopf's handler delivers it. kopf keeps the order only for each UID, and does not say when a list has
ended.

A finished list replaces what the store had, and nothing else corrects the store. A comparison with
the server only finds out that a new list is needed.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import structlog

from dra_core.wire import JSON, reduced
from dra_operator.cache.discovery import resource_version
from dra_operator.cache.store import Store
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import PODS

_log = structlog.get_logger(__name__)

#: A placeholder resourceVersion for an object that still has to be delivered to the store.
_UNHANDLED: Final = -1
#: Seconds that a watch gets to deliver the differences that a comparison has found.
GRACE: Final = 4.0


@dataclass(slots=True)
class _RunningList:
    """A list that has not been fully received, or not fully delivered by kopf."""

    #: The UIDs that were known when the list began, and have not appeared on any page yet.
    missing: set[str]
    #: The UIDs that were passed to kopf, and have not reached its handler yet.
    undelivered: set[str] = field(default_factory=set)
    has_last_page: bool = False


@dataclass(slots=True)
class _Comparison:
    """One comparison of the store's resourceVersions with those on the API server."""

    #: The UIDs for which the watch has delivered an event since the comparison began.
    changed: set[str] = field(default_factory=set)
    differing: set[str] = field(default_factory=set)
    server_version: int = 0
    ended_at: float = math.inf


class Reflector:
    """Applies the lists and watch events of one resource to the store, and notices missed changes.

    Thread-safe. A reflector outlives the runs of kopf. ``namespace`` is "" for the whole cluster.
    """

    def __init__(self, plural: str, namespace: str, store: Store, metrics: Metrics) -> None:
        self.plural = plural
        self.namespace = namespace
        self._store = store
        self._metrics = metrics
        self._lock = threading.RLock()
        #: By UID of each object that exists: the resourceVersion that was last handled.
        self._versions: dict[str, int] = {}
        #: The UIDs of the pods that have ever needed a device.
        self._wanted_pods: set[str] = set()
        #: The resourceVersion of the last list, event or bookmark.
        self._last_version = 0
        self._list: _RunningList | None = None
        self._comparison: _Comparison | None = None
        #: Whether a list has replaced what the store had.
        self.is_synced = False
        #: Whether the watch cannot bring the store up to date any more.
        self.needs_list = False
        self.needs_comparison = False
        #: When a page or an object last arrived, in monotonic seconds.
        self.progressed_at = -math.inf

    @property
    def is_following(self) -> bool:
        """Whether the watch alone keeps the store up to date: no list is running or needed."""
        return self.is_synced and self._list is None and not self.needs_list

    # -- from the server

    def receive_page(self, page: JSON, *, is_first: bool) -> list[JSON]:
        """Returns the objects that kopf is to deliver: those that the store lacks.

        The API server lets a list expire after some minutes. A slower list still finishes
        eventually, because each new attempt skips the objects that earlier ones have delivered.
        """
        with self._lock:
            self.progressed_at = time.monotonic()
            if is_first:
                self._begin_list(resource_version(page["metadata"]))
            if self._list is None:
                return []
            wanted = []
            for item in page["items"]:
                uid = item["metadata"]["uid"]
                self._list.missing.discard(uid)
                version = resource_version(item["metadata"])
                is_stored = version > 0 and self._versions.get(uid) == version
                if not is_stored and self._admit(None, item):
                    self._list.undelivered.add(uid)
                    wanted.append(item)
            self._list.has_last_page = not page["metadata"].get("continue")
            self._replace_if_finished()
            return wanted

    def _begin_list(self, version: int) -> None:
        if version < self._last_version:
            self._distrust_versions(version)
        self._last_version = version
        self._list = _RunningList(missing=set(self._versions))
        self._comparison = None
        self.needs_list = False
        self.needs_comparison = False

    def receive_event(self, kind: str, item: JSON) -> bool:
        """Returns whether kopf is to deliver the object."""
        with self._lock:
            self._last_version = max(self._last_version, resource_version(item["metadata"]))
            return kind != "BOOKMARK" and self._admit(kind, item)

    def _admit(self, kind: str | None, item: JSON) -> bool:
        """Returns whether to pass the object to kopf.

        Pods that have never needed a device are dropped. kopf creates a task for each object, which
        costs far more than parsing it.
        """
        uid = item["metadata"]["uid"]
        self._versions.setdefault(uid, _UNHANDLED)
        if self.plural != PODS:
            return True
        if uid in self._wanted_pods or _may_need_devices(item):
            self._wanted_pods.add(uid)
            return True
        self._note_version(kind, item)
        return False

    # -- from kopf

    def deliver(self, kind: str | None, item: Mapping[str, Any]) -> None:
        """Store an object that a kopf handler has received.

        ``kind`` is the type of a watch event, or None for a listed object.
        """
        uid = item["metadata"]["uid"]
        with self._lock:
            try:
                if uid in self._versions:
                    # Otherwise a list has since shown that the object is gone.
                    self._note_version(kind, item)
                    self._store.handle(self.plural, kind, item)
            finally:
                if self._list and kind is None:
                    self._list.undelivered.discard(uid)
                    self._replace_if_finished()

    def _note_version(self, kind: str | None, item: Mapping[str, Any]) -> None:
        uid = item["metadata"]["uid"]
        self.progressed_at = time.monotonic()
        if self._comparison:
            self._comparison.changed.add(uid)
        if kind == "DELETED":
            self._forget(uid)
        else:
            self._versions[uid] = resource_version(item["metadata"])

    def _forget(self, uid: str) -> None:
        self._versions.pop(uid, None)
        self._wanted_pods.discard(uid)

    def _replace_if_finished(self) -> None:
        """Remove the objects that a list lacked, once kopf has delivered the whole list.

        Removals come last, so that a pool whose slices were replaced is never empty.
        """
        if self._list is None or self._list.undelivered or not self._list.has_last_page:
            return
        if count := self._remove(self._list.missing):
            _log.info("deleted objects removed from cache", resource=self.plural, count=count)
            self._metrics.missed_deletions_total.labels(resource=self.plural).inc(count)
        self._list = None
        self.is_synced = True

    def _remove(self, uids: set[str]) -> int:
        stored = uids & self._store.uids(self.plural)
        self._store.remove(self.plural, stored)
        for uid in uids:
            self._forget(uid)
        return len(stored)

    def clear(self) -> None:
        with self._lock:
            self._remove(set(self._versions))

    # -- comparisons

    def compare(self, pages: Iterable[JSON]) -> None:
        """Note which objects have another resourceVersion on the server than in the store.

        ``pages`` reads a consistent list of metadata, while the watch goes on.
        """
        comparison = _Comparison()
        with self._lock:
            self._comparison = comparison
            position = self._last_version
            unlisted = dict(self._versions)
        try:
            for page in pages:
                comparison.server_version = resource_version(page["metadata"])
                for metadata in (item["metadata"] for item in page["items"]):
                    if unlisted.pop(metadata["uid"], None) != resource_version(metadata):
                        comparison.differing.add(metadata["uid"])
        except BaseException:
            with self._lock:
                self._comparison = None
            raise
        with self._lock:
            comparison.differing.update(unlisted)
            comparison.ended_at = time.monotonic()
            self.needs_comparison = False
            if self._comparison is comparison and comparison.server_version < position:
                self._distrust_versions(comparison.server_version)

    def conclude_comparison(self) -> bool:
        """Request a new list if the watch has not delivered the differences of a comparison.

        Returns False while the watch still has time to deliver them.
        """
        with self._lock:
            comparison = self._comparison
            if comparison is None:
                return True
            missed = comparison.differing - comparison.changed
            since = comparison.ended_at
            if self._last_version < comparison.server_version:
                # The watch may still be working through a backlog.
                since = max(since, self.progressed_at)
            if missed and time.monotonic() < since + GRACE:
                return False
            self._comparison = None
            if missed:
                _log.warning(
                    "watch has missed changes, listing again",
                    resource=self.plural,
                    objects=len(missed),
                )
                self.needs_list = True
            return True

    def _distrust_versions(self, server_version: int) -> None:
        """Forget all resourceVersions, and request a new list.

        After a restore of etcd, a version that the store has can mean other content.
        """
        _log.warning(
            "resourceVersion of the API server has gone backwards, listing again",
            resource=self.plural,
            before=self._last_version,
            now=server_version,
        )
        self._versions = dict.fromkeys(self._versions, _UNHANDLED)
        self._last_version = 0
        self._comparison = None
        self.is_synced = False
        self.needs_list = True


def _may_need_devices(pod: Mapping[str, Any]) -> bool:
    try:
        return reduced.needs_devices(pod)
    except (AttributeError, LookupError, TypeError):
        return True  # it is reported when it is decoded, and must not end the watch

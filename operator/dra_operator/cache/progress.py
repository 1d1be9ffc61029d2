"""Follows how far the watch of each resource has come."""

from __future__ import annotations

import threading
from collections import defaultdict

from dra_core.wire import JSON
from dra_operator.cache.discovery import resource_version
from dra_operator.process.resources import CLAIMS, PODS, SLICES


class WatchProgress:
    """Thread-safe."""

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
            if len(found) < len(page) or plural in self._synced:  # even if nothing is left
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

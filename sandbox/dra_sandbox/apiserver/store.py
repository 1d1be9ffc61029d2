"""Keeps objects in memory, together with their latest changes for watches.

Objects are stored as JSON text. Text needs a tenth of the memory of Python values, cannot be
changed by accident, and can be sent to clients without encoding.
"""

from __future__ import annotations

import asyncio
import bisect
import json
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from dra_sandbox.apiserver import statuses
from dra_sandbox.apiserver.discovery import GroupResource
from dra_sandbox.apiserver.schema import JSON, encode

#: Namespace (empty for cluster-scoped objects) and name.
Key = tuple[str, str]

ADDED: Final = "ADDED"
MODIFIED: Final = "MODIFIED"
DELETED: Final = "DELETED"

#: Minimum number of changes that are kept per resource, for watches and pages of lists.
_HISTORY: Final = 4096


@dataclass(frozen=True, slots=True)
class Record:
    """An object at one resourceVersion.

    ``body`` is the JSON of the object without ``kind`` and ``apiVersion``. ``fields`` contains the
    values for field selectors.
    """

    key: Key
    version: int
    labels: Mapping[str, str]
    fields: Mapping[str, str]
    body: bytes

    def decode(self) -> JSON:
        """Returns a new copy of the object, which the caller may modify."""
        found: JSON = json.loads(self.body)
        return found


@dataclass(frozen=True, slots=True)
class Change:
    """A change to a stored object. For a deletion, ``record`` is the object's last state."""

    type: str
    record: Record
    previous: Record | None


class Collection:
    def __init__(self, started: int) -> None:
        self.records: dict[Key, Record] = {}
        self._changes: list[Change] = []
        #: All changes after this version are available.
        self._complete_after = started
        #: Events that are set after each change.
        self.watchers: set[asyncio.Event] = set()

    def changes_after(self, version: int) -> list[Change]:
        """Returns the changes after ``version``. Raises StatusError (410) if it is too old."""
        if version < self._complete_after:
            message = f"too old resource version: {version} ({self._complete_after})"
            raise statuses.StatusError(410, "Expired", message)
        first = bisect.bisect_right(self._changes, version, key=lambda c: c.record.version)
        return self._changes[first:]

    def at(self, version: int) -> Mapping[Key, Record]:
        """Returns the objects at a resourceVersion. Raises StatusError (410) if it is too old."""
        later = self.changes_after(version)
        if not later:
            return self.records
        found = dict(self.records)
        for change in reversed(later):
            if change.previous is None:
                found.pop(change.record.key, None)
            else:
                found[change.record.key] = change.previous
        return found

    def apply(self, change: Change) -> None:
        if change.type == DELETED:
            del self.records[change.record.key]
        else:
            self.records[change.record.key] = change.record
        self._changes.append(change)
        if len(self._changes) >= 2 * _HISTORY:
            self._complete_after = self._changes[_HISTORY - 1].record.version
            del self._changes[:_HISTORY]
        for watcher in self.watchers:
            watcher.set()


class Store:
    """Stores all API objects.

    The function ``selectable`` returns the fields of an object that field selectors can test.
    """

    def __init__(self, selectable: Callable[[GroupResource, JSON], Mapping[str, str]]) -> None:
        self._selectable = selectable
        #: The latest resourceVersion. It starts with the time, to exceed those of earlier servers.
        self.version = time.time_ns() // 1_000_000
        started = self.version
        self._collections: defaultdict[GroupResource, Collection] = defaultdict(
            lambda: Collection(started)
        )

    def collection(self, resource: GroupResource) -> Collection:
        return self._collections[resource]

    def get(self, resource: GroupResource, key: Key) -> Record | None:
        return self._collections[resource].records.get(key)

    def write(self, resource: GroupResource, obj: JSON) -> Record:
        """Store an object with a new resourceVersion, which is also set in ``obj``."""
        before = self.get(resource, _key(obj))
        return self._change(resource, ADDED if before is None else MODIFIED, obj, before)

    def delete(self, resource: GroupResource, obj: JSON) -> Record:
        """Remove an object. The DELETED event of watches contains ``obj``."""
        return self._change(resource, DELETED, obj, self.get(resource, _key(obj)))

    def preview(self, resource: GroupResource, obj: JSON) -> Record:
        """Returns the Record that a write of the object would store, without storing it."""
        return Record(
            key=_key(obj),
            version=self.version,
            labels=obj["metadata"].get("labels") or {},
            fields=self._selectable(resource, obj),
            body=encode({k: v for k, v in obj.items() if k not in {"kind", "apiVersion"}}),
        )

    def _change(
        self, resource: GroupResource, kind: str, obj: JSON, before: Record | None
    ) -> Record:
        self.version += 1
        obj["metadata"]["resourceVersion"] = str(self.version)
        record = self.preview(resource, obj)
        self._collections[resource].apply(Change(kind, record, before))
        return record


def _key(obj: JSON) -> Key:
    return obj["metadata"].get("namespace") or "", obj["metadata"]["name"]

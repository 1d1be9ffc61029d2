"""A copy of this publisher's ResourceSlices, updated by lists, watch events and its own writes."""

from __future__ import annotations

import enum
from collections.abc import Collection, Mapping
from typing import Any

from dra_driver.publishing.conflicts import publisher_mark
from dra_service.kube.watch import WatchEvent

Item = dict[str, Any]


class Scope(enum.Enum):
    """A part of the driver's slices that has its own list and watch."""

    #: Slices with the ``nodeName`` of this node.
    NODE = "node"
    #: Slices without ``nodeName``. On a node: only slices whose owner is this Node. With
    #: ``--no-node``: only slices whose owner is no Node.
    SHARED = "shared"


class SliceStore:
    """Keeps the driver's ResourceSlices in memory, by name. Not thread-safe."""

    def __init__(self, scopes: Collection[Scope] = tuple(Scope)) -> None:
        self.scopes = tuple(scopes)
        self._items: dict[str, Item] = {}
        self._listed: set[Scope] = set()
        # UIDs of slices that this publisher deleted and the watch has not yet reported as deleted.
        self._deleted: set[str] = set()

    @property
    def synced(self) -> bool:
        return self._listed.issuperset(self.scopes)

    def require(self, scope: Scope) -> None:
        """Count the store as synced only once the slices of this scope are listed, too."""
        self.scopes = tuple(dict.fromkeys((*self.scopes, scope)))

    def items(self) -> list[Item]:
        return list(self._items.values())

    def get(self, name: str) -> Item | None:
        return self._items.get(name)

    def replace(self, scope: Scope, items: tuple[Item, ...]) -> bool:
        """Replace the slices of a scope with a new list. Returns whether anything changed."""
        for item in items:
            _check(item)
        cached = {name: item for name, item in self._items.items() if _scope(item) is scope}
        listed = {item["metadata"]["name"]: _unless_changed(item, cached) for item in items}
        changed = scope not in self._listed or listed != cached
        other_scopes = {
            name: item for name, item in self._items.items() if _scope(item) is not scope
        }
        self._items = other_scopes | listed
        self._listed.add(scope)
        self._deleted.clear()
        return changed

    def apply(self, event: WatchEvent) -> bool:
        """Store a watch event; returns whether another client has changed the slice."""
        metadata = event.object["metadata"]
        name = metadata["name"]
        uid = metadata["uid"]
        _check(event.object)
        cached = self._items.get(name)
        if event.kind == "DELETED":
            self._deleted.discard(uid)
            if cached is None or cached["metadata"]["uid"] != uid:
                return False
            del self._items[name]
            return True
        # The event may be older than the server's answer to a write of this publisher.
        if uid in self._deleted or (cached is not None and not _newer(event.object, cached)):
            return False
        self._items[name] = event.object
        return cached is None or _written_part(cached) != _written_part(event.object)

    def update(self, item: Item) -> None:
        _check(item)
        self._items[item["metadata"]["name"]] = item

    def delete(self, name: str) -> None:
        """Remove a slice from memory. Call this after deleting the slice in the cluster."""
        self._deleted.add(self._items.pop(name)["metadata"]["uid"])


def owners(item: Mapping[str, Any]) -> list[str]:
    """Returns the names of the Nodes that own the slice."""
    references = item.get("metadata", {}).get("ownerReferences") or []
    return [str(owner.get("name")) for owner in references if owner.get("kind") == "Node"]


def _written_part(item: Item) -> tuple[object, ...]:
    return item["spec"], owners(item), publisher_mark(item)


def _check(item: Mapping[str, Any]) -> None:
    """Raises KeyError or TypeError if the object is not a ResourceSlice."""
    _ = _identity(item), item["metadata"]["name"], item["spec"]["pool"]["name"]


def _scope(item: Mapping[str, Any]) -> Scope:
    return Scope.NODE if item["spec"].get("nodeName") else Scope.SHARED


def _unless_changed(item: Item, cached_slices: Mapping[str, Item]) -> Item:
    """Returns ``item``, or its copy in ``cached_slices`` if the slice has not changed.

    Reusing the copy avoids parsing the slice again.
    """
    cached = cached_slices.get(item["metadata"]["name"])
    return item if cached is None or _identity(cached) != _identity(item) else cached


def _identity(item: Mapping[str, Any]) -> tuple[str, str]:
    return item["metadata"]["uid"], item["metadata"]["resourceVersion"]


def _newer(a: Mapping[str, Any], b: Mapping[str, Any]) -> bool:
    """Returns whether slice ``a`` is newer than ``b``, based on ``resourceVersion`` (KEP-5504)."""
    first = a["metadata"]["resourceVersion"]
    second = b["metadata"]["resourceVersion"]
    return int(first) > int(second) if first.isdigit() and second.isdigit() else first != second

"""Finds the objects of a namespace, and the claims of a pod, without looking at all others."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from dra_core.wire import JSON
from dra_core.wire.pods import EXTENDED_RESOURCE_CLAIM, POD_CLAIM_NAME

#: Namespace and name.
Key = tuple[str, str]

_CLAIM: Final = "ResourceClaim"


class ObjectIndex:
    """Indexes ``objects``, which are by kind and key. Each index is built on first use."""

    def __init__(self, objects: Mapping[str, Mapping[Key, JSON]]) -> None:
        self._objects = objects
        #: By kind, namespace and name, in the order of ``objects``.
        self._by_namespace: dict[str, defaultdict[str, dict[str, JSON]]] = {}
        #: By namespace and UID of a pod: the name of each claim that it owns, with its entry.
        self._by_owner: defaultdict[Key, dict[str, str]] | None = None

    def in_namespace(self, kind: str, namespace: str) -> Mapping[str, JSON]:
        if kind not in self._by_namespace:
            namespaces: defaultdict[str, dict[str, JSON]] = defaultdict(dict)
            for (space, name), item in self._objects.get(kind, {}).items():
                namespaces[space][name] = item
            self._by_namespace[kind] = namespaces
        return self._by_namespace[kind].get(namespace, {})

    def owned_claims(self, namespace: str, uid: str) -> dict[str, str]:
        """Maps entries of a pod's ``spec.resourceClaims`` to the claims that were made for them.

        The claim for its extended resources has the key ``EXTENDED_RESOURCE_CLAIM``.
        """
        if self._by_owner is None:
            by_owner: defaultdict[Key, dict[str, str]] = defaultdict(dict)
            for (space, name), claim in self._objects.get(_CLAIM, {}).items():
                for owner, entry in _owners(claim):
                    by_owner[space, owner][name] = entry
            self._by_owner = by_owner
        owned = self._by_owner.get((namespace, uid), {})
        return {entry: name for name, entry in sorted(owned.items())}

    def change(self, kind: str, key: Key, item: JSON | None) -> None:
        """Call this before ``objects`` gets the change. None stands for a deletion."""
        namespace, name = key
        if kind in self._by_namespace:
            named = self._by_namespace[kind][namespace]
            if item is None:
                named.pop(name, None)
            else:
                named[name] = item
        if kind == _CLAIM and self._by_owner is not None:
            for owner, _ in _owners(self._objects.get(kind, {}).get(key)):
                self._by_owner[namespace, owner].pop(name, None)
            for owner, entry in _owners(item):
                self._by_owner[namespace, owner][name] = entry

    def reorder(self, kind: str, namespaces: Collection[str]) -> None:
        """Call this after the order of these namespaces' objects has changed."""
        if kind not in self._by_namespace or not namespaces:
            return
        index = self._by_namespace[kind]
        for namespace in namespaces:
            index[namespace] = {}
        for (namespace, name), item in self._objects[kind].items():
            if namespace in namespaces:
                index[namespace][name] = item


def _owners(claim: JSON | None) -> Iterator[tuple[str, str]]:
    """Yields the UID of the pod for which a claim was made, and the name of the pod's entry."""
    metadata = (claim or {}).get("metadata") or {}
    annotations = metadata.get("annotations") or {}
    entry = annotations.get(POD_CLAIM_NAME)
    if annotations.get(EXTENDED_RESOURCE_CLAIM) == "true":
        entry = EXTENDED_RESOURCE_CLAIM
    for owner in metadata.get("ownerReferences") or ():
        if entry and owner.get("kind") == "Pod" and owner.get("controller"):
            yield str(owner.get("uid")), str(entry)

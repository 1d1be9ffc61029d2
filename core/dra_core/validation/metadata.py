"""Validates ``metadata`` like the API server. Object names must be DNS subdomains."""

from __future__ import annotations

from typing import Final

from dra_core.formats import is_dns_subdomain, is_label_key
from dra_core.schema.servers import Server
from dra_core.schema.shapes import JSON
from dra_core.validation import names
from dra_core.validation.problems import (
    ErrorType,
    Path,
    Problem,
    Problems,
    forbidden,
    invalid,
    required,
    too_long,
)

#: Limit for the keys and values of all annotations together, in bytes.
ANNOTATIONS_MAX: Final = 256 * 1024
#: The only valid finalizers without a domain.
_STANDARD_FINALIZERS: Final = ("kubernetes", "orphan", "foregroundDeletion")
#: The server cuts a generateName to this length and adds 5 random characters.
_GENERATED_MAX: Final = 58
_PATH: Final = Path("metadata")


def created_metadata(metadata: JSON, server: Server) -> Problems:
    """Validates a new object's metadata, except the namespace, which comes from the URL."""
    name, prefix = metadata.get("name") or "", metadata.get("generateName") or ""
    if prefix:
        masked = f"{prefix[:-2]}a" if prefix.endswith("-") and len(prefix) > 1 else prefix
        if not is_dns_subdomain(masked):
            rule = "is not a valid prefix of a DNS subdomain: use e.g. 'node-1-'"
            yield invalid(_PATH.child("generateName"), prefix, rule)
        name = name or f"{prefix[:_GENERATED_MAX]}00000"
    where = _PATH.child("name")
    yield from names.dns_subdomain(name, where) if name else [required(where)]
    yield from _common(metadata, server)


def updated_metadata(new: JSON, old: JSON, server: Server) -> Problems:
    yield from _common(new, server)
    prefix = new.get("generateName") or ""
    if "/" in prefix or "%" in prefix:
        yield invalid(_PATH.child("generateName"), prefix, "must not contain '/' or '%'")
    before = old.get("finalizers") or []
    added = [f for f in new.get("finalizers") or [] if f not in before]
    if old.get("deletionTimestamp") and added:
        detail = f"no finalizers can be added during deletion: remove {', '.join(added)}"
        yield forbidden(_PATH.child("finalizers"), detail)
    for field in ("name", "uid"):
        value = new.get(field)
        if value and old.get(field) and value != old[field]:
            yield invalid(_PATH.child(field), value, f"cannot be changed: write {old[field]!r}")


def _common(metadata: JSON, server: Server) -> Problems:
    labels = _PATH.child("labels")
    for key, value in (metadata.get("labels") or {}).items():
        yield from names.label_key(key, labels)
        yield from names.label_value(value, labels)
    annotations, where = metadata.get("annotations") or {}, _PATH.child("annotations")
    for key in annotations:
        yield from names.label_key(key.lower(), where)
    if sum(names.size(k) + names.size(v) for k, v in annotations.items()) > ANNOTATIONS_MAX:
        yield too_long(where, ANNOTATIONS_MAX)
    yield from _finalizers(metadata.get("finalizers") or [])
    yield from _owners(metadata.get("ownerReferences") or [], server)


def _owners(owners: list[JSON], server: Server) -> Problems:
    """Validates ``ownerReferences`` after removing duplicates, as the API server does."""
    path = _PATH.child("ownerReferences")
    given = [{k: v for k, v in owner.items() if v is not None} for owner in owners]
    owners = [owner for i, owner in enumerate(given) if owner not in given[:i]]
    for i, owner in enumerate(owners):
        where = path.index(i) if server.minor >= 37 else path
        for field in ("apiVersion", "kind", "name", "uid"):
            if not owner.get(field):
                at = where.child(field)
                yield required(at) if server.minor >= 37 else invalid(at, "", "must be set")
        version = owner.get("apiVersion") or ""
        if version.count("/") > 1 or version.endswith("/"):
            yield invalid(where.child("apiVersion"), version, "must be group/version or version")
        elif version == "v1" and owner.get("kind") == "Event":
            yield invalid(where, "v1 Event", "cannot own objects")
    if sum(1 for owner in owners if owner.get("controller")) > 1:
        yield invalid(path, len(owners), "owners are set, but only one can have controller: true")


def _finalizers(finalizers: list[str]) -> Problems:
    path = _PATH.child("finalizers")
    for i, finalizer in enumerate(finalizers):
        if not is_label_key(finalizer):
            yield invalid(path, finalizer, "is not a valid finalizer: use 'domain/name'")
        if "/" not in finalizer and finalizer not in _STANDARD_FINALIZERS:
            yield invalid(path.index(i), finalizer, "needs a domain: use 'domain/name'")
    if {"orphan", "foregroundDeletion"} <= set(finalizers):
        detail = "has both orphan and foregroundDeletion: remove one"
        yield Problem(str(path), ErrorType.INVALID, detail)

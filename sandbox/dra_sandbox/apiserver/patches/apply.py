"""Implements server-side apply, and updates ``managedFields`` after all other writes."""

from __future__ import annotations

import json
from typing import Any, Final

from dra_sandbox.apiserver.canonical import WrongFormat, WrongType
from dra_sandbox.apiserver.openapi import Kind, Types
from dra_sandbox.apiserver.schema import JSON, Schema

from .errors import ApplyConflict, Cause, InvalidPatch, Unmergeable
from .fields import Comparison, Fields, Path, merged, named, with_parents, without
from .managers import Manager, Managers, Owned, manager, merge_oldest, read, write

#: Fields that no manager can own.
_UNOWNED: Final[Fields] = {("f:apiVersion",), ("f:kind",), ("f:metadata",)} | {
    ("f:metadata", f"f:{name}")
    for name in ("name", "namespace", "creationTimestamp", "selfLink", "uid", "clusterName",
                 "generation", "managedFields", "resourceVersion")
}  # fmt: skip
#: Groups in which updates of the status cannot change metadata.
_STATUS_ONLY: Final = {"resource.k8s.io", "scheduling.k8s.io"}
_IGNORED_METADATA: Final = {
    "Pod": ("deletionTimestamp", "ownerReferences"),
    "Deployment": ("labels",),
}
_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"


def update(
    types: Types,
    gvk: Kind,
    old: JSON | None,
    new: JSON,
    name: str,
    *,
    subresource: str = "",
    now: str,
) -> JSON:
    """Returns the object ``new`` with updated ``managedFields``, after a create, update or patch.

    ``name`` is the field manager. For server-side apply use :func:`apply` instead. ``old`` is None
    for a new object. Both objects must already have their defaults.
    """
    managers, after = _known_managers(old, new, subresource), _bare(new)
    if old is not None and not managers:
        return after
    writer = manager(name, "Update", new["apiVersion"], subresource)
    before = types.empty(gvk) if old is None else _bare(old)
    return _owned_by(
        after, _Request(types, gvk, subresource, now).update(before, after, managers, writer)
    )


def apply(
    types: Types,
    gvk: Kind,
    live: JSON | None,
    config: JSON,
    name: str,
    *,
    force: bool = False,
    subresource: str = "",
    now: str,
) -> JSON:
    """Returns the object after server-side apply of ``config`` by the field manager ``name``.

    ``live`` is the stored object, or None. Raises InvalidPatch. Without ``force``, raises
    ApplyConflict if ``config`` changes fields of other managers.
    """
    _check(types, gvk, config)
    request = _Request(types, gvk, subresource, now)
    before = types.empty(gvk) if live is None else _bare(live)
    managers = read(live["metadata"].get("managedFields")) if live else {}
    if not managers:
        writer = manager("before-first-apply", "Update", config["apiVersion"], subresource)
        managers = request.update(types.empty(gvk), before, {}, writer)
    writer = manager(name, "Apply", config["apiVersion"], subresource)
    try:
        new, managers = request.apply(before, config, managers, writer, force=force)
    except ApplyConflict as conflict:
        # kubectl may take over the fields of its own client-side apply.
        if name != "kubectl" or not _applied_before(request.schema, before, conflict):
            raise
        new, managers = request.apply(before, config, managers, writer, force=True)
    try:
        new = _owned_by(types.canonical(gvk, new), managers)
    except WrongType as error:
        raise Unmergeable(str(error)) from error
    new = _with_last_applied(new, config) if name == "kubectl" else new
    # Like kube-apiserver, write nothing if only the times in managedFields would change.
    if live and _untimed(types.stored(gvk, new)) == _untimed(live):
        return live
    return new


def _untimed(obj: JSON) -> tuple[JSON, list[JSON]]:
    return _bare(obj), [e | {"time": None} for e in obj["metadata"].get("managedFields", ())]


class _Request:
    def __init__(self, types: Types, gvk: Kind, subresource: str, now: str) -> None:
        self.schema = types.schema(gvk)
        self._ignored = _ignored(gvk, subresource)
        self._now = now

    def update(self, before: JSON, after: JSON, managers: Managers, writer: Manager) -> Managers:
        changed, removed = self._changes(before, after, stored=True)
        left = _without_fields(managers, changed | removed)
        if fields := changed - _UNOWNED:
            previous = left[writer].fields if writer in left else set()
            left[writer] = Owned(fields | previous, writer.api_version, self._now)
        return merge_oldest(left)

    def apply(
        self, before: JSON, config: JSON, managers: Managers, writer: Manager, *, force: bool
    ) -> tuple[JSON, Managers]:
        others = dict(managers)
        last = others.pop(writer, None)
        fields = self._relevant(named(self.schema, config, strict=True))
        after = merged(self.schema, before, config)
        owned = fields.union(*(other.fields for other in others.values()))
        if last and not last.fields <= owned:
            given_up = with_parents(self.schema, last.fields) - with_parents(self.schema, owned)
            present = with_parents(self.schema, named(self.schema, after))
            after = without(self.schema, after, given_up & present)
        changed, removed = self._changes(before, after, stored=False)
        causes = sorted(
            Cause(_described(other, owned), path)
            for other, owned in others.items()
            for path in owned.fields & changed
        )
        if causes and not force:
            raise ApplyConflict(causes)
        left = _without_fields(others, changed | removed)
        if fields := fields - _UNOWNED:
            before_that = last.time if last else None
            time = before_that if before == after else self._now
            left[writer] = Owned(fields, config["apiVersion"], time)
        return after, left

    def _changes(self, before: JSON, after: JSON, *, stored: bool) -> tuple[Fields, Fields]:
        found = Comparison(self.schema, before, after, stored=stored)
        return self._relevant(found.changed), self._relevant(found.removed)

    def _relevant(self, fields: Fields) -> Fields:
        return {path for path in fields if not any(path[: len(i)] == i for i in self._ignored)}


def _ignored(gvk: Kind, subresource: str) -> list[Path]:
    if subresource != "status":
        return [("f:status",)]
    group, _, kind = gvk
    if group in _STATUS_ONLY:
        return [("f:spec",), ("f:metadata",)]
    return [("f:spec",), *(("f:metadata", f"f:{name}") for name in _IGNORED_METADATA.get(kind, ()))]


def _check(types: Types, gvk: Kind, config: Any) -> None:
    group, version, kind = gvk
    expected = (f"{group}/{version}" if group else version, kind)
    found = (config.get("apiVersion"), config.get("kind")) if isinstance(config, dict) else None
    if found != expected:
        raise InvalidPatch(f"apiVersion and kind of the patch must be {expected}, not {found}")
    metadata = config.get("metadata")
    if isinstance(metadata, dict) and metadata.get("managedFields") is not None:
        raise InvalidPatch("metadata.managedFields must be nil")
    _, unknown = types.pruned(gvk, config)
    if unknown:
        raise Unmergeable(f".{unknown[0]}: field not declared in schema")
    try:
        types.canonical(gvk, config)
    except WrongFormat:  # reported when the merged object is checked
        pass
    except WrongType as error:
        raise Unmergeable(str(error)) from error


def _bare(obj: JSON) -> JSON:
    metadata = {key: value for key, value in obj["metadata"].items() if key != "managedFields"}
    return {**obj, "metadata": metadata}


def _owned_by(obj: JSON, managers: Managers) -> JSON:
    if not managers:
        return obj
    return {**obj, "metadata": {**obj["metadata"], "managedFields": write(managers)}}


def _known_managers(old: JSON | None, new: JSON, subresource: str) -> Managers:
    entries = new["metadata"].get("managedFields")
    if entries == [{}] and not subresource:  # the client resets the managers
        return {}
    sent = {} if subresource else read(entries)
    return sent or read(old["metadata"].get("managedFields") if old else None)


def _without_fields(managers: Managers, fields: Fields) -> Managers:
    left = {owner: owned.without(fields) for owner, owned in managers.items()}
    return {owner: owned for owner, owned in left.items() if owned.fields}


def _described(owner: Manager, owned: Owned) -> str:
    text = json.dumps(owner.name)
    if owner.subresource:
        text += f' with subresource "{owner.subresource}"'
    if owner.operation == "Update":
        text += f" using {owned.api_version}" + (f" at {owned.time}" if owned.time else "")
    return text


def _applied_before(schema: Schema, live: JSON, conflict: ApplyConflict) -> bool:
    text = live["metadata"].get("annotations", {}).get(_LAST_APPLIED)
    try:
        last = json.loads(text) if text else None
    except ValueError:
        return False
    if not isinstance(last, dict) or last.get("apiVersion") != live["apiVersion"]:
        return False
    since = Comparison(schema, last, live, stored=False)
    allowed = named(schema, last) - since.changed - since.removed
    return all(cause.path in allowed for cause in conflict.causes)


def _with_last_applied(obj: JSON, config: JSON) -> JSON:
    annotations = obj["metadata"].get("annotations", {})
    if not annotations.get(_LAST_APPLIED):
        return obj
    metadata = dict(config.get("metadata") or {})
    if own := metadata.get("annotations"):
        metadata["annotations"] = {k: v for k, v in own.items() if k != _LAST_APPLIED}
    text = json.dumps({**config, "metadata": metadata}, separators=(",", ":"), sort_keys=True)
    annotations = {**annotations, _LAST_APPLIED: f"{text}\n"}
    return {**obj, "metadata": {**obj["metadata"], "annotations": annotations}}

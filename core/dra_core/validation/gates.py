"""Fields that an API server drops because a feature gate is off.

The server drops the fields before validation. But if the stored object already uses such a field,
it keeps all fields that need the same gate. :mod:`dra_core.schema.types` lists each field's gate.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from dra_core.schema import types
from dra_core.schema.servers import Server
from dra_core.schema.shapes import JSON, ListOf, MapOf, Presence, Shape, Struct
from dra_core.validation import version_134
from dra_core.validation.decoding import Reader
from dra_core.validation.problems import Path, Problem
from dra_core.wire import dropped_fields

#: Driver, pool, device and shareID.
DeviceKey = tuple[str, str, str, str]


def read(
    kind: str, obj: Mapping[str, Any], server: Server, *, as_written: bool = False
) -> tuple[JSON, list[Problem]]:
    reader = Reader(server.minor, as_written=as_written)
    shape = types.KINDS[kind]
    value = reader.read(shape, {n: obj.get(n) for n in shape.fields}, Path())
    reader.read(types.OBJECT_META, obj.get("metadata"), Path("metadata"))
    return value, reader.problems


def metadata_of(obj: Mapping[str, Any]) -> JSON:
    found: JSON = Reader(0).read(types.OBJECT_META, obj.get("metadata"), Path())
    return found


def wrong_types(kind: str, *objects: Mapping[str, Any], server: Server) -> list[Problem]:
    """Returns a problem for each value that the API server cannot decode.

    The API server answers 400 for these values, and validates nothing else.
    """
    return [p for obj in objects for p in read(kind, obj, server)[1]]


def equal(shape: Shape, one: Any, other: Any, server: Server) -> bool:
    """Returns whether the API server treats two values as equal, e.g. ``1`` and ``1000m``."""
    reader = Reader(server.minor, comparing=True)
    return bool(reader.read(shape, one, Path()) == reader.read(shape, other, Path()))


def drop_disabled(
    kind: str,
    obj: Mapping[str, Any],
    old: Mapping[str, Any] | None,
    server: Server,
    *,
    subresource: str = "",
    decoded: JSON | None = None,
) -> JSON:
    """Returns the object with spec and status as the API server would store them.

    ``old`` is the stored object, or None for a create. A missing ``timeAdded`` of a taint stays
    missing, though the API server would set it. ``decoded`` is the result of :func:`read` for
    ``obj``, if the caller has it and needs it no longer.
    """
    new = read(kind, obj, server)[0] if decoded is None else decoded
    before, _ = read(kind, old, server) if old is not None else ({}, [])
    if subresource == "status":
        new = {**new, "spec": before.get("spec", {})}
        _drop_from_status(kind, new, before, server)
    else:
        if "status" in new:
            new = {**new, "status": before.get("status", {})}
        used = before if version_134.applies(server) else {"spec": before.get("spec", {})}
        drop_gated_fields(kind, new, used, server)
    if kind == "DeviceTaintRule" and old is not None and not subresource:
        _reset_time(new["spec"]["taint"], before["spec"]["taint"])
    return {**obj, **new}


def drop_gated_fields(kind: str, new: JSON, old: JSON, server: Server, part: str = "spec") -> None:
    """Removes from ``new`` the fields whose feature gate is off, as the API server does.

    If the stored object ``old`` already uses such a field, all fields that need its gate are kept.
    """
    shape = types.KINDS[kind]
    disabled = frozenset(g for g in _GATES[kind] if not server.has(g))
    if disabled:
        disabled -= _used(shape, old)
        kept: tuple[str, ...] = ()
        if version_134.applies(server):
            disabled = version_134.drop_timestamp(new[part], old, disabled)
            kept = version_134.NEVER_DROPPED
        _drop(shape.fields[part].shape, new[part], disabled, kept)


def used_by(obj: Mapping[str, Any], server: Server) -> frozenset[str]:
    """Returns the feature gates that the fields of an object need."""
    decoded, _ = read(obj["kind"], obj, server)
    return frozenset(_used(types.KINDS[obj["kind"]], decoded))


def missing_gates(kind: str, obj: Mapping[str, Any], server: Server) -> dict[str, list[str]]:
    """Returns the disabled feature gates that the fields of a spec need, by each field's path."""
    shape = types.KINDS[kind].fields["spec"].shape
    spec = read(kind, obj, server)[0]["spec"]
    found = {}
    for needed in _used(shape, spec):
        if disabled := [gate for gate in needed.split(" + ") if not server.has(gate)]:
            kept = copy.deepcopy(spec)
            _drop(shape, kept, frozenset({needed}), ())
            for path in dropped_fields(spec, kept):
                found[path] = disabled
    return found


def device_key(device: Mapping[str, Any]) -> DeviceKey:
    return device["driver"], device["pool"], device["device"], device.get("shareID") or ""


def results(status: Mapping[str, Any]) -> list[JSON]:
    return ((status.get("allocation") or {}).get("devices") or {}).get("results") or []


def allocated(status: Mapping[str, Any]) -> set[DeviceKey]:
    return {device_key(result) for result in results(status)}


def _drop_from_status(kind: str, new: JSON, before: JSON, server: Server) -> None:
    """Removes the fields of disabled gates, and a claim's entries for deallocated devices.

    The order matters, because a device is identified by its ``shareID``, too, which has a gate.
    """
    if kind != "ResourceClaim":
        drop_gated_fields(kind, new, before, server, "status")
    elif version_134.applies(server):
        _drop_deallocated(new["status"], before.get("status", {}))
        drop_gated_fields(kind, new, before, server, "status")
    else:
        drop_gated_fields(kind, new, before, server, "status")
        _drop_deallocated(new["status"], before.get("status", {}))


def _drop_deallocated(status: JSON, before: Mapping[str, Any]) -> None:
    deallocated = allocated(before) - allocated(status)
    kept = [d for d in status.pop("devices", []) if device_key(d) not in deallocated]
    if kept:
        status["devices"] = kept


def _reset_time(taint: JSON, before: Mapping[str, Any]) -> None:
    """Clears ``timeAdded`` if an update changes the taint's effect but not its ``timeAdded``."""
    if taint["effect"] != before["effect"] and taint.get("timeAdded") == before.get("timeAdded"):
        taint.pop("timeAdded", None)


def _gates(shape: Shape) -> Iterator[tuple[str, str]]:
    """Yields (feature gate, field name) for each field that needs a feature gate."""
    if isinstance(shape, ListOf | MapOf):
        yield from _gates(shape.item)
    elif isinstance(shape, Struct):
        for name, field in shape.fields.items():
            if field.gate:
                yield field.gate, name
            yield from _gates(field.shape)


def gated_fields() -> dict[str, tuple[str, ...]]:
    found: dict[str, dict[str, None]] = {}
    for shape in types.KINDS.values():
        for gates, name in _gates(shape):
            for gate in gates.split(" + "):
                found.setdefault(gate, {})[name] = None
    return {gate: tuple(names) for gate, names in sorted(found.items())}


def _used(shape: Shape, value: Any) -> frozenset[str]:
    if isinstance(shape, ListOf | MapOf):
        return frozenset().union(*(_used(shape.item, item) for item in _items(value)))
    if not isinstance(shape, Struct):
        return frozenset()
    found: set[str] = set()
    for name, field in shape.fields.items():
        if name in value:
            if field.gate and (value[name] not in ([], {}) or field.presence is Presence.POINTER):
                found.add(field.gate)
            found |= _used(field.shape, value[name])
    return frozenset(found)


def _drop(shape: Shape, value: Any, disabled: frozenset[str], kept: tuple[str, ...]) -> None:
    if value is None:  # a manifest can have null for any field
        return
    if isinstance(shape, ListOf | MapOf):
        for item in _items(value):
            _drop(shape.item, item, disabled, kept)
    elif isinstance(shape, Struct):
        for name, field in shape.fields.items():
            if field.gate in disabled and name not in kept:
                value.pop(name, None)
            elif name in value:
                _drop(field.shape, value[name], disabled, kept)


def _items(value: Any) -> Iterable[Any]:
    return value.values() if isinstance(value, dict) else value


#: The gates of the fields of each kind.
_GATES: Final = {
    kind: frozenset(gate for gate, _ in _gates(shape)) for kind, shape in types.KINDS.items()
}

"""Validation of ResourceSlices: create and update.

Fields whose feature gate is off may have invalid values: the server drops them before validation.
"""

from __future__ import annotations

from typing import Final

from dra_core.model.slices import MAX_ADVANCED_DEVICES, MAX_DEVICES
from dra_core.schema import types
from dra_core.schema.servers import Server
from dra_core.schema.shapes import JSON
from dra_core.validation import (
    counters,
    device_parts,
    devices,
    gates,
    metadata,
    names,
    node_selectors,
    version_134,
    version_138,
)
from dra_core.validation.problems import (
    Path,
    Problem,
    Problems,
    check_unique,
    forbidden,
    invalid,
    required,
    too_many,
    unique,
)

KIND: Final = "ResourceSlice"

_NODE_FIELDS: Final = ("nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection")
_SPEC: Final = Path("spec")


def validate_create(obj: JSON, server: Server) -> list[Problem]:
    return _validate(obj, None, server)


def validate_update(new: JSON, old: JSON, server: Server) -> list[Problem]:
    return _validate(new, old, server)


def _validate(new: JSON, old: JSON | None, server: Server) -> list[Problem]:
    decoded, wrong = gates.read(KIND, new, server, as_written=True)
    before, wrong_before = gates.read(KIND, old, server, as_written=True) if old else ({}, [])
    if wrong or wrong_before:
        return wrong or wrong_before
    gates.drop_gated_fields(KIND, decoded, before, server)
    spec, before_spec = decoded["spec"], before["spec"] if old else None
    meta = gates.metadata_of(new)
    if old is None:
        found = [*metadata.created_metadata(meta, server)]
    else:
        found = [*metadata.updated_metadata(meta, gates.metadata_of(old), server)]
        found += _immutable(spec, before["spec"])
    found += _spec(spec, before_spec, server)
    return unique([*found, *_declared_spec(spec, before_spec, server)])


def _immutable(spec: JSON, old: JSON) -> Problems:
    rule = "cannot be changed: delete the slice and create a new one"
    if spec["pool"]["name"] != old["pool"]["name"]:
        yield invalid(_SPEC.child("pool", "name"), old["pool"]["name"], rule)
    for field in ("driver", "nodeName"):
        if spec.get(field) != old.get(field):
            yield invalid(_SPEC.child(field), old.get(field), rule)


def _spec(spec: JSON, old: JSON | None, server: Server) -> Problems:
    yield from names.driver_name(spec["driver"], _SPEC.child("driver"))
    pool, path = spec["pool"], _SPEC.child("pool")
    yield from names.pool_name(pool["name"], path.child("name"))
    if pool["resourceSliceCount"] <= 0:
        count = pool["resourceSliceCount"]
        yield invalid(path.child("resourceSliceCount"), count, "must be 1 or more")
    if pool["generation"] < 0:
        yield invalid(path.child("generation"), pool["generation"], "must be 0 or more")
    check_selector = node_selectors.slice_node_selector
    yield from node_selectors.node_choice(spec, _SPEC, _NODE_FIELDS, check_selector)
    yield from _devices(spec, old, server)
    if version_134.applies(server):
        yield from version_134.slice_spec(spec, _SPEC)
        return
    if "sharedCounters" in spec and "devices" in spec:
        detail = "cannot be set together: put them into separate slices"
        yield invalid(_SPEC, ["sharedCounters", "devices"], detail)
    sets = spec.get("sharedCounters", [])
    if not version_138.applies(server) or _changed("sharedCounters", spec, old, server):
        yield from counters.counter_sets(sets, _SPEC.child("sharedCounters"))
        if version_138.applies(server):
            yield from version_138.counter_sets(sets, _SPEC.child("sharedCounters"), server)
    yield from _partition_type(spec)
    skipped = spec.get("skipNodeOperations", [])
    yield from device_parts.paired_operations(skipped, _SPEC.child("skipNodeOperations"))


def _devices(spec: JSON, old: JSON | None, server: Server) -> Problems:
    items, path = spec.get("devices", []), _SPEC.child("devices")
    if version_138.applies(server):
        # It accepts an unchanged list as it is, and otherwise validates all devices like new ones.
        if not any(_changed(f, spec, old, server) for f in ("devices", "perDeviceNodeSelection")):
            return
        old = None
    advanced = any(map(_is_advanced, items)) and not version_134.applies(server)
    limit = MAX_ADVANCED_DEVICES if advanced else MAX_DEVICES
    if len(items) > limit:
        yield too_many(path, len(items), limit)
        return
    before: dict[str, JSON] = {}
    for device in (old or {}).get("devices", []):
        before.setdefault(device["name"], device)
    yield from check_unique([d["name"] for d in items], path)
    per_device = bool(spec.get("perDeviceNodeSelection"))
    for i, device in enumerate(items):
        known, at = before.get(device["name"]), path.index(i)
        yield from devices.device(device, known, at, per_device=per_device, server=server)
        if version_138.applies(server):
            yield from version_138.device(device, at)


def _changed(field: str, spec: JSON, old: JSON | None, server: Server) -> bool:
    shape = types.RESOURCE_SLICE_SPEC.fields[field].shape
    return old is None or not gates.equal(shape, old.get(field), spec.get(field), server)


def _is_advanced(device: JSON) -> bool:
    attributes = device.get("attributes", {}).values()
    return bool(device.get("taints") or device.get("consumesCounters")) or any(
        kind in attribute for attribute in attributes for kind in devices.LISTS
    )


def _partition_type(spec: JSON) -> Problems:
    name = spec.get("partitionTypeAttribute")
    if name is None:
        return
    consuming = [(i, d) for i, d in enumerate(spec.get("devices", [])) if d.get("consumesCounters")]
    where = _SPEC.child("partitionTypeAttribute")
    if not consuming:
        yield invalid(where, name, "requires a device with consumesCounters in this slice")
        return
    if names.fully_qualified_name(name, where):
        return  # the declarative rules report it
    bare = name.removeprefix(f"{spec['driver']}/")  # the driver is the default domain
    for i, device in consuming:
        attributes = device.get("attributes", {})
        at = _SPEC.child("devices").index(i).child("attributes").key(name)
        attribute = attributes.get(name, attributes.get(bare))
        if attribute is None:
            yield required(at, "must be set, because spec.partitionTypeAttribute names it")
        elif "string" not in attribute:
            yield invalid(at, attribute, "must be a string: spec.partitionTypeAttribute names it")


def _declared_spec(spec: JSON, old: JSON | None, server: Server) -> Problems:
    if server.minor < 37:
        return

    def changed(field: str) -> bool:
        return _changed(field, spec, old, server)

    if changed("devices"):
        for i, device in enumerate(spec.get("devices", [])):
            yield from devices.declared_device(device, _SPEC.child("devices").index(i))
    if changed("sharedCounters"):
        sets, before = (s.get("sharedCounters", []) for s in (spec, old or {}))
        yield from counters.new_names(sets, before, _SPEC.child("sharedCounters"))
    name, where = spec.get("partitionTypeAttribute"), _SPEC.child("partitionTypeAttribute")
    if name is not None and (old is None or old.get("partitionTypeAttribute") != name):
        if server.has("DRAPartitionableDevicesType"):
            yield from version_138.declared_attribute_name(name, where, server)
        else:
            detail = "cannot be changed while feature gate DRAPartitionableDevicesType is off"
            yield forbidden(where, f"{detail}: keep the old value or remove it")
    if changed("skipNodeOperations"):
        skipped, before = (s.get("skipNodeOperations", []) for s in (spec, old or {}))
        yield from device_parts.operations(skipped, _SPEC.child("skipNodeOperations"), before)

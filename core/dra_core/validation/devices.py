"""Rules for one device of a ResourceSlice.

Kubernetes 1.37 has two sets of rules, and reports the problems of both:

* The hand-written rules (:func:`device`) cover every field; 1.36 has only these. On update they
  skip unchanged taints, and in 1.37 also unchanged capacity. They do not run if the slice has too
  many devices.
* The declarative rules (:func:`declared_device`) repeat some of them with small differences. They
  run for every device unless the whole list is unchanged.
"""

from __future__ import annotations

from typing import Final

from dra_core import semver
from dra_core.quantity import Quantity
from dra_core.schema import types
from dra_core.schema.servers import Server
from dra_core.schema.shapes import JSON
from dra_core.validation import capacity as capacities
from dra_core.validation import (
    counters,
    device_parts,
    gates,
    names,
    node_selectors,
    version_134,
    version_138,
)
from dra_core.validation.problems import (
    ErrorType,
    Path,
    Problem,
    Problems,
    check_choice,
    check_count,
    check_items,
    invalid,
    required,
    too_long,
)

ATTRIBUTES_AND_CAPACITIES_MAX: Final = 32
ATTRIBUTE_VALUES_MAX: Final = 48
VALUE_MAX: Final = 64
TAINTS_MAX: Final = 16

SCALARS: Final = ("int", "bool", "string", "version")
LISTS: Final = ("ints", "bools", "strings", "versions")
_NODE_FIELDS: Final = ("nodeName", "nodeSelector", "allNodes")


def device(
    value: JSON, old: JSON | None, path: Path, *, per_device: bool, server: Server
) -> Problems:
    yield from names.dns_label(value["name"], path.child("name"))
    yield from _size(value, path)
    where = path.child("attributes")
    for key, attribute in value.get("attributes", {}).items():
        yield from names.qualified_name(key, where)
        yield from _attribute(attribute, where.key(names.shown_key(key)))
    if old is None or server.minor < 37 or not _same("capacity", value, old, server):
        yield from _capacity(value, path.child("capacity"), server)
    if old is None or not _same("taints", value, old, server):
        where = path.child("taints")
        yield from check_items(value.get("taints", []), where, device_parts.taint, TAINTS_MAX)
    if not version_134.applies(server):
        where = path.child("consumesCounters")
        yield from counters.consumptions(value.get("consumesCounters", []), where)
    if per_device:
        reason, selector = ", because perDeviceNodeSelection is true", node_selectors.node_selector
        yield from node_selectors.node_choice(value, path, _NODE_FIELDS, selector, reason)
    elif chosen := [f for f in _NODE_FIELDS if value.get(f) is not None]:
        rule = "can be set only if perDeviceNodeSelection is true in the spec"
        yield invalid(path, ", ".join(chosen), rule)
    yield from device_parts.binding_conditions(value, path)
    yield from _node_allocatable(value, path, server)


def declared_device(value: JSON, path: Path) -> Problems:
    where = path.child("attributes")
    for key, attribute in value.get("attributes", {}).items():
        count = sum(1 for k in (*SCALARS, *LISTS) if attribute.get(k) not in (None, []))
        if count != 1:
            yield _one_value(where.key(key), count)
    where = path.child("consumesCounters")
    yield from counters.declared_consumptions(value.get("consumesCounters", []), where)
    for field in device_parts.CONDITIONS:
        limit = device_parts.CONDITIONS_MAX
        yield from check_count(value.get(field, []), path.child(field), limit)
    where = path.child("taints")
    for i, taint in enumerate(value.get("taints", [])):
        yield from check_choice(
            taint["effect"], where.index(i).child("effect"), device_parts.EFFECTS
        )
    where = path.child("nodeAllocatableResources")
    for key, resource in value.get("nodeAllocatableResources", {}).items():
        if "mapping" in resource:
            yield from _one_multiplier(resource["mapping"], where.key(key).child("mapping"))


def _same(field: str, value: JSON, old: JSON, server: Server) -> bool:
    shape = types.DEVICE.fields[field].shape
    return gates.equal(shape, old.get(field), value.get(field), server)


def _size(value: JSON, path: Path) -> Problems:
    attributes = value.get("attributes", {})
    count = len(attributes) + len(value.get("capacity", {}))
    entries = sum(max(1, sum(len(a.get(k, [])) for k in LISTS)) for a in attributes.values())
    if count > ATTRIBUTES_AND_CAPACITIES_MAX:
        limit = f"at most {ATTRIBUTES_AND_CAPACITIES_MAX} are allowed"
        yield invalid(path, count, f"attributes and capacities: {limit}")
    if entries > ATTRIBUTE_VALUES_MAX:
        limit = f"at most {ATTRIBUTE_VALUES_MAX} are allowed, including each item of a list"
        yield invalid(path, entries, f"attribute values: {limit}")


def _attribute(attribute: JSON, path: Path) -> Problems:
    if "string" in attribute:
        yield from string_value(attribute["string"], path.child("string"))
    if "version" in attribute:
        yield from version_value(attribute["version"], path.child("version"))
    for kind in LISTS:
        if kind in attribute and not attribute[kind]:
            yield invalid(path.child(kind), [], "is empty: add a value or remove the list")
    yield from check_items(attribute.get("strings", []), path.child("strings"), string_value)
    yield from check_items(attribute.get("versions", []), path.child("versions"), version_value)
    count = sum(1 for kind in (*SCALARS, *LISTS) if kind in attribute)
    if count != 1:
        yield _one_value(path, count)


def _one_value(path: Path, count: int) -> Problem:
    kinds = ", ".join((*SCALARS, *LISTS))
    return Problem(str(path), ErrorType.INVALID, f"must have exactly one of {kinds}, not {count}")


def string_value(text: str, path: Path) -> list[Problem]:
    return [too_long(path, VALUE_MAX)] if names.size(text) > VALUE_MAX else []


def version_value(text: str, path: Path) -> list[Problem]:
    found = string_value(text, path)
    if not semver.has_syntax(text):
        rule = (
            "is not a valid semantic version: use MAJOR.MINOR.PATCH without leading zeros, "
            "e.g. '1.2.3'"
        )
        found.append(invalid(path, text, rule))
    return found


def _capacity(value: JSON, path: Path, server: Server) -> Problems:
    shared = value.get("allowMultipleAllocations") is True
    for key, one in value.get("capacity", {}).items():
        yield from names.qualified_name(key, path)
        where = path.key(names.shown_key(key))
        yield from capacities.capacity(one, where, shared=shared, server=server)


def _node_allocatable(value: JSON, path: Path, server: Server) -> Problems:
    capacity = value.get("capacity", {})
    where = path.child("nodeAllocatableResourceMappings")
    for key, mapping in value.get("nodeAllocatableResourceMappings", {}).items():
        yield from _mapping_36(key, mapping, capacity, where.key(key))
    where = path.child("nodeAllocatableResources")
    for key, resource in value.get("nodeAllocatableResources", {}).items():
        yield from _resource_37(key, resource, capacity, where.key(key), server)


def _mapping_36(key: str, mapping: JSON, capacity: JSON, path: Path) -> Problems:
    """Validates an item of ``nodeAllocatableResourceMappings``, a field of Kubernetes 1.36."""
    if "/" in key and "kubernetes.io/" not in key:
        yield invalid(path, key, "is not a node resource: use e.g. cpu or memory")
    yield from _positive(mapping["allocationMultiplier"], path.child("allocationMultiplier"))
    yield from _capacity_key(mapping.get("capacityKey"), capacity, path.child("capacityKey"))


def _resource_37(key: str, resource: JSON, capacity: JSON, path: Path, server: Server) -> Problems:
    supported = ["cpu", "memory"]
    if version_138.applies(server):
        supported.append("ephemeral-storage")
    if key not in supported and not key.startswith("hugepages-"):
        yield invalid(
            path, key, f"is not supported: use {', '.join(supported)} or hugepages-<size>"
        )
    mapping, overhead = resource.get("mapping"), resource.get("overhead")
    if mapping is None and overhead is None:
        yield required(path, "needs mapping or overhead or both")
    if mapping is not None:
        yield from _mapping_37(mapping, capacity, path.child("mapping"), server)
    if overhead is not None:
        yield from _overhead(overhead, path.child("overhead"))


def _mapping_37(mapping: JSON, capacity: JSON, path: Path, server: Server) -> Problems:
    key, factor = mapping.get("capacityKey"), mapping.get("capacityMultiplier")
    where = path.child("capacityKey")
    malformed: list[Problem] = []
    if key and version_138.applies(server):
        malformed += version_138.capacity_name(key, where)
    yield from malformed or _capacity_key(key, capacity, where)
    where = path.child("capacityMultiplier")
    if key is not None:
        yield from _positive(factor, where)
        if factor is None:
            yield required(where, "must be set along with capacityKey")
    elif factor is not None:
        yield required(path.child("capacityKey"), "must be set along with capacityMultiplier")
    yield from _positive(mapping.get("deviceMultiplier"), path.child("deviceMultiplier"))


def _one_multiplier(mapping: JSON, path: Path) -> Problems:
    count = sum(1 for f in ("capacityKey", "deviceMultiplier") if mapping.get(f) is not None)
    if count != 1:
        detail = "must have exactly one of capacityKey and deviceMultiplier"
        yield Problem(str(path), ErrorType.INVALID, detail)


def _overhead(overhead: JSON, path: Path) -> Problems:
    if not overhead:
        yield Problem(str(path), ErrorType.INVALID, "needs perPod or perContainer or both")
    for name, text in overhead.items():
        if Quantity.parse(text).nanos < 0:
            yield invalid(path.child(name), text, "must be 0 or more")


def _capacity_key(key: str | None, capacity: JSON, path: Path) -> Problems:
    if key == "":
        yield invalid(path, key, "is empty: name a capacity of the device")
    elif key is not None and key not in capacity:
        detail = (
            f"{key!r} is not a capacity of the device; "
            f"use one of: {', '.join(sorted(capacity)) or 'none'}"
        )
        yield Problem(str(path), ErrorType.NOT_FOUND, detail)


def _positive(text: str | None, path: Path) -> Problems:
    if text is not None and Quantity.parse(text).nanos <= 0:
        yield invalid(path, text, "must be more than 0")

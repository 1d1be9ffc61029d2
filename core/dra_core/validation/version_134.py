"""Validation rules that apply only to Kubernetes 1.34, mostly for taints and counters."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from dra_core.schema.servers import Server
from dra_core.validation import device_parts, names
from dra_core.validation.problems import (
    Path,
    Problems,
    check_items,
    check_unique,
    invalid,
    not_supported,
    required,
)

TAINTS_MAX: Final = 4
#: Counters of all sets in a slice, or of one device; and of all devices in a slice.
COUNTERS_MAX, CONSUMED_MAX = 32, 1024
#: Fields that are stored although their gate is off.
NEVER_DROPPED: Final = ("distinctAttribute", "tolerations")

Item = Mapping[str, Any]


def applies(server: Server) -> bool:
    return server.minor == 34


def drop_timestamp(status: Item, old: Item, disabled: frozenset[str]) -> frozenset[str]:
    """Removes ``allocationTimestamp`` from a claim's status if Kubernetes 1.34 would drop it.

    ``disabled`` contains the feature gates that are off. The field is dropped if they include
    DRADeviceBindingConditions, unless the stored claim ``old`` already has the field. Returns the
    gates whose fields must still be dropped.
    """
    gate = "DRADeviceBindingConditions"
    if "allocationTimestamp" in old.get("status", {}).get("allocation", {}):
        return disabled - {gate}
    if gate in disabled:
        status.get("allocation", {}).pop("allocationTimestamp", None)
    return disabled


def effect(item: Item, path: Path) -> Problems:
    if item.get("effect") == "None":
        yield not_supported(path.child("effect"), "None", ["NoExecute", "NoSchedule"])


def taint(item: Item, path: Path) -> Problems:
    yield from device_parts.taint(item, path)
    yield from effect(item, path)


def slice_spec(spec: Item, path: Path) -> Problems:
    """Validates the taints and counters of a ResourceSlice by the rules of Kubernetes 1.34.

    In 1.34, devices can consume only the counters of their own slice.
    """
    sets, at = spec.get("sharedCounters", []), path.child("sharedCounters")
    yield from _sets(sets, "name", at)
    known = {one["name"]: one.get("counters", {}) for one in sets}
    consumed: list[Item] = []
    for number, device in enumerate(spec.get("devices", [])):
        at = path.child("devices").index(number)
        yield from check_items(device.get("taints", []), at.child("taints"), taint, TAINTS_MAX)
        sets, at = device.get("consumesCounters", []), at.child("consumesCounters")
        yield from _sets(sets, "counterSet", at)
        for one in sets:
            for name in sorted(one.get("counters", {}).keys() - known.get(one["counterSet"], {})):
                yield invalid(at, name, "must be in sharedCounters of the same slice")
        consumed += sets
    yield from _total(consumed, path.child("devices"), CONSUMED_MAX)


def _sets(sets: list[Item], key: str, path: Path) -> Problems:
    yield from check_unique([one[key] for one in sets], path)
    yield from _total(sets, path, COUNTERS_MAX)
    for number, one in enumerate(sets):
        at = path.index(number)
        if not one.get("counters"):
            yield required(at.child("counters"), "must have at least one counter")
        for name in (one[key], *one.get("counters", {})):
            yield from names.dns_label(name, at)


def _total(sets: list[Item], path: Path, limit: int) -> Problems:
    count = sum(len(one.get("counters", {})) for one in sets)
    if count > limit:
        yield invalid(path, count, f"counters in total exceed the limit of {limit}")

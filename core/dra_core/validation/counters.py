"""Rules for shared counters and their consumption (partitionable devices, KEP-4815)."""

from __future__ import annotations

from typing import Final

from dra_core.model.slices import MAX_COUNTER_SETS
from dra_core.schema.shapes import JSON
from dra_core.validation import names
from dra_core.validation.problems import (
    Path,
    Problems,
    check_items,
    check_unique,
    required,
    too_many,
)

COUNTERS_MAX: Final = 32
CONSUMPTIONS_MAX: Final = 2
GROUPS_MAX: Final = 2


def counter_sets(sets: list[JSON], path: Path) -> Problems:
    yield from _named_sets(sets, "name", path, MAX_COUNTER_SETS)


def consumptions(items: list[JSON], path: Path) -> Problems:
    yield from _named_sets(items, "counterSet", path, CONSUMPTIONS_MAX)


def _named_sets(items: list[JSON], name: str, path: Path, limit: int) -> Problems:
    yield from check_unique([item[name] for item in items], path, limit)
    yield from check_items(items, path, lambda item, at: _counters(item, name, at), limit)


def new_names(sets: list[JSON], old: list[JSON], path: Path) -> Problems:
    """Validates the counter names that are new, compared with the stored counter sets in ``old``.

    Kubernetes 1.37 checks these names even if a counter set has too many counters.
    """
    if len(sets) > MAX_COUNTER_SETS:
        return
    before: dict[str, JSON] = {}
    for counter_set in old:
        before.setdefault(counter_set["name"], counter_set)
    for i, counter_set in enumerate(sets):
        known = before.get(counter_set["name"], {}).get("counters", {})
        for key in counter_set.get("counters", {}):
            if key not in known:
                yield from names.dns_label(key, path.index(i).child("counters"))


def declared_consumptions(items: list[JSON], path: Path) -> Problems:
    yield from consumptions(items, path)
    if len(items) > CONSUMPTIONS_MAX:
        return
    for i, item in enumerate(items):
        where = path.index(i)
        for key in item.get("counters", {}):
            yield from names.dns_label(key, where.child("counters"))
        groups, where = item.get("compatibilityGroups", []), where.child("compatibilityGroups")
        yield from check_unique(groups, where, GROUPS_MAX)
        yield from check_items(groups, where, names.dns_label, GROUPS_MAX)


def _counters(item: JSON, name: str, path: Path) -> Problems:
    if item[name]:
        yield from names.dns_label(item[name], path.child(name))
    else:
        yield required(path.child(name), "must name a counter set")
    counters, where = item.get("counters", {}), path.child("counters")
    if not counters:
        yield required(where, "must have at least one counter")
    elif len(counters) > COUNTERS_MAX:
        yield too_many(where, len(counters), COUNTERS_MAX)
    else:
        for key in counters:
            yield from names.dns_label(key, where)

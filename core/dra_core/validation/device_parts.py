"""Rules for fields of devices that slices, claims and taint rules have in common."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from dra_core.validation import names
from dra_core.validation.problems import (
    Path,
    Problems,
    check_choice,
    check_items,
    check_unique,
    invalid,
    not_supported,
)

EFFECTS: Final = ["NoExecute", "NoSchedule", "None"]
OPERATIONS: Final = ["*", "NodePrepareResources", "NodeUnprepareResources"]
#: Limit for each of the two lists in :data:`CONDITIONS`.
CONDITIONS_MAX: Final = 4
CONDITIONS: Final = ("bindingConditions", "bindingFailureConditions")

Item = Mapping[str, Any]


def taint(value: Item, path: Path, *, stored_effect: str | None = None) -> Problems:
    """Validates a taint. Accepts an unknown effect only if the stored taint already has it."""
    yield from names.label_key(value["key"], path.child("key"))
    yield from names.label_value(value.get("value", ""), path.child("value"))
    if value["effect"] != stored_effect:
        yield from check_choice(value["effect"], path.child("effect"), EFFECTS)


def identity(item: Item, path: Path) -> Problems:
    """Validates the names in the fields ``driver``, ``pool`` and ``device``, if they are set."""
    checks = {"driver": names.driver_name, "pool": names.pool_name, "device": names.dns_label}
    for name, check in checks.items():
        if name in item:
            yield from check(item[name], path.child(name))


def binding_conditions(device: Item, path: Path) -> Problems:
    (first, good), (second, bad) = ((name, device.get(name, ())) for name in CONDITIONS)
    for name, items in ((first, good), (second, bad)):
        at = path.child(name)
        yield from check_items(items, at, names.label_key, CONDITIONS_MAX)
        yield from check_unique(items, at)
    for number, condition in enumerate(bad):
        if condition in good:
            at = path.child(second).index(number)
            yield invalid(at, condition, f"is also in {first}: remove one")
    if bool(good) != bool(bad):
        missing, present = (second, first) if good else (first, second)
        yield invalid(path.child(missing), [], f"must not be empty if {present} is set")


def operations(words: Sequence[str], path: Path, stored: Sequence[str] = ()) -> Problems:
    """Validates ``skipNodeOperations``. An unknown value is accepted if it is already stored."""
    yield from check_unique(words, path)
    for number, word in enumerate(words):
        if word not in OPERATIONS and word not in stored:
            yield not_supported(path.index(number), word, OPERATIONS)


def paired_operations(words: Sequence[str], path: Path) -> Problems:
    if "NodePrepareResources" in words and not {"NodeUnprepareResources", "*"} & set(words):
        yield invalid(path, words, "must also contain NodeUnprepareResources or '*'")

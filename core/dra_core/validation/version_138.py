"""The rules that Kubernetes 1.38 adds to those of 1.37."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from dra_core.quantity import Quantity
from dra_core.schema.servers import Server
from dra_core.validation import capacity, counters, names
from dra_core.validation.problems import (
    Path,
    Problems,
    forbidden,
    invalid,
    required,
    too_many,
)

CAPACITIES_MAX: Final = 32
#: A number of more than 18 digits in a semantic version without its build metadata.
_LONG_NUMBER: Final = re.compile(r"[0-9]{19,}")

Object = Mapping[str, Any]


def applies(server: Server) -> bool:
    return server.minor >= 38


def one_slash(keys: Iterable[str], path: Path) -> Problems:
    for key in keys:
        if key.count("/") > 1:
            yield invalid(path, key, "has more than one '/': use 'name' or 'domain/name'")


def declared_attribute_name(name: str, path: Path, server: Server) -> Problems:
    """The format ``k8s-resource-fully-qualified-name`` of declarative validation."""
    yield from names.lower_case_qualified_name(name, path)
    if applies(server):
        yield from one_slash([name], path)


def device(value: Object, path: Path) -> Problems:
    for part in ("attributes", "capacity"):
        yield from one_slash(value.get(part, {}), path.child(part))
    for key, attribute in value.get("attributes", {}).items():
        at = path.child("attributes").key(names.shown_key(key))
        yield from _version(attribute.get("version", ""), at.child("version"))
        for i, text in enumerate(attribute.get("versions", ())):
            yield from _version(text, at.child("versions").index(i))
    terms = value.get("nodeSelector", {}).get("nodeSelectorTerms") or ()
    if len(terms) > 1:
        yield invalid(path.child("nodeSelector", "nodeSelectorTerms"), len(terms), "terms: use one")
    for i, consumed in enumerate(value.get("consumesCounters", ())):
        for key, counter in consumed.get("counters", {}).items():
            at = path.child("consumesCounters").index(i).child("counters").key(key)
            yield from _requirement(counter, at)


def _version(text: str, path: Path) -> Problems:
    release, _, pre_release = text.partition("+")[0].partition("-")
    if any(map(_LONG_NUMBER.fullmatch, (*release.split("."), *pre_release.split(".")))):
        yield invalid(path, text, "has a number of more than 18 digits")


def _requirement(counter: Object, path: Path) -> Problems:
    if ("value" in counter) == ("valueFrom" in counter):
        rule = "needs exactly one of value and valueFrom (gate DRASharedConsumableCapacity)"
        yield invalid(path, sorted(counter), rule)
    yield from _not_negative(counter.get("value", "0"), path.child("value"))
    if "valueFrom" in counter:
        name, at = counter["valueFrom"]["capacityName"], path.child("valueFrom", "capacityName")
        yield from capacity_name(name, at) if name else [required(at, "must name a capacity")]


def counter_sets(sets: Iterable[Object], path: Path, server: Server) -> Problems:
    for i, counter_set in enumerate(sets):
        for key, counter in counter_set.get("counters", {}).items():
            at = path.index(i).child("counters").key(key)
            yield from _not_negative(counter["value"], at.child("value"))
            if "consumptionPolicy" in counter:
                total, at = Quantity.parse(counter["value"]), at.child("consumptionPolicy")
                yield from capacity.policy(total, counter["consumptionPolicy"], at, server)


def requested(request: Object, path: Path) -> Problems:
    """Validates ``capacity`` of a request, or of the ``extendedResourceRequest`` of a class."""
    amounts = request.get("capacity", {}).get("requests", {})
    yield from _amounts(amounts, path.child("capacity", "requests"))


def result(value: Object, path: Path) -> Problems:
    yield from _amounts(value.get("consumedCapacity", {}), path.child("consumedCapacity"))
    sets, at = value.get("consumedCounters", []), path.child("consumedCounters")
    yield from counters.consumptions(sets, at)
    for i, item in enumerate(sets):
        for key, text in (item["counters"] or {}).items():
            yield from _not_negative(text, at.index(i).child("counters").key(key))


def selector(value: Object, path: Path) -> Problems:
    if value.get("all") is False:
        yield invalid(path.child("all"), "false", "can only be true: remove it")
    for name in ("driver", "pool", "device") if "all" in value else ():
        if name in value:
            yield forbidden(path.child(name), "cannot be set along with all: remove one")


def _amounts(amounts: Mapping[str, str], path: Path) -> Problems:
    if len(amounts) > CAPACITIES_MAX:
        yield too_many(path, len(amounts), CAPACITIES_MAX)
    for key, text in amounts.items():
        yield from capacity_name(key, path)
        yield from _not_negative(text, path.key(key))


def capacity_name(name: str, path: Path) -> Problems:
    yield from names.qualified_name(name, path)
    yield from one_slash([name], path)


def _not_negative(text: str, path: Path) -> Problems:
    if Quantity.parse(text).nanos < 0:
        yield invalid(path, text, "must be 0 or more")

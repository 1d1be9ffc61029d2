"""Declares the variables, types and functions that CEL expressions can use in each environment."""

from __future__ import annotations

import functools
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import Type
from dra_core.cel.check.environment import Environment
from dra_core.cel.library import (
    addresses,
    arithmetic,
    authorization,
    comparisons,
    conversions,
    lists,
    named_formats,
    optionals,
    quantities,
    regexps,
    sets,
    standard,
    strings,
    times,
    two_variable,
    urls,
    versions,
)
from dra_core.cel.library.objects import CONSTANTS, MESSAGES, OBJECT_TYPES, Message
from dra_core.cel.library.signatures import Overload
from dra_core.cel.values import Value

#: The type of the variable ``device``.
DEVICE: Final = celtypes.struct("kubernetes.DRADevice")

#: Types that an expression can name, as in ``type(x) == int``.
TYPE_NAMES: Final[Mapping[str, Type]] = {
    **{
        known.name: known
        for known in (
            *(celtypes.BOOL, celtypes.BYTES, celtypes.DOUBLE, celtypes.DURATION, celtypes.INT),
            *(celtypes.LIST, celtypes.MAP, celtypes.NULL, celtypes.STRING, celtypes.TIMESTAMP),
            *(celtypes.TYPE, celtypes.UINT, celtypes.IP, celtypes.CIDR),
        )
    },
    "optional_type": celtypes.optional_of(celtypes.DYN),
    **OBJECT_TYPES,
}


@dataclass(frozen=True)
class Declarations:
    variables: Mapping[str, Type]
    functions: Mapping[str, tuple[Overload, ...]]
    #: The objects that an expression can construct. ``types`` has only some of them.
    messages: Mapping[str, Message]
    types: Mapping[str, Type]
    constants: Mapping[str, Value]
    strict_type_values: bool


@functools.lru_cache(maxsize=16)
def device_fields(environment: Environment) -> Mapping[str, Type]:
    attributes = celtypes.map_of(celtypes.STRING, environment.attribute_type)
    capacity = celtypes.map_of(celtypes.STRING, celtypes.QUANTITY)
    fields = {
        "driver": celtypes.STRING,
        "attributes": celtypes.map_of(celtypes.STRING, attributes),
        "capacity": celtypes.map_of(celtypes.STRING, capacity),
    }
    if environment.stored or environment.consumable_capacity:
        fields["allowMultipleAllocations"] = celtypes.BOOL
    return fields


@functools.lru_cache(maxsize=16)
def overloads(environment: Environment) -> Mapping[str, tuple[Overload, ...]]:
    """Returns the overloads of each CEL function by name, in the order in which they are tried."""
    found: dict[str, list[Overload]] = {}
    for library in _libraries(environment):
        for overload in library:
            found.setdefault(overload.function, []).append(overload)
    if not environment.durations_of_int:
        found["duration"] = [o for o in found["duration"] if o.id != "int64_to_duration"]
    return {function: tuple(listed) for function, listed in found.items()}


def _libraries(environment: Environment) -> Iterator[tuple[Overload, ...]]:
    """Yields the libraries of CEL functions in the order in which Kubernetes declares them.

    The order decides which overload a call uses. Kubernetes 1.37 declares its list functions later
    for expressions that are already stored in the cluster than for new expressions.
    """
    moved = environment.has_library_of(37)
    for module in (standard, arithmetic, comparisons, conversions, times, urls, regexps):
        yield module.OVERLOADS
    if not moved:
        yield lists.KUBERNETES
    for module in (authorization, optionals, quantities, strings, sets, addresses, named_formats):
        yield module.OVERLOADS
    yield from (two_variable.OVERLOADS, versions.OVERLOADS)
    if environment.stored or environment.version > (1, 34):
        yield lists.LANGUAGE
    if moved:
        yield lists.KUBERNETES
    if environment.has_library_of(38):
        yield addresses.SINCE_1_38
    includes = (*lists.INCLUDES, *lists.INCLUDES_1_36)
    yield tuple(o for o in includes if o.id == environment.includes_overload)


@functools.lru_cache(maxsize=16)
def declarations(environment: Environment) -> Declarations:
    return Declarations(
        variables={"device": DEVICE},
        functions=overloads(environment),
        messages={**MESSAGES, DEVICE.name: Message(DEVICE, device_fields(environment))},
        types=TYPE_NAMES,
        constants=CONSTANTS,
        strict_type_values=environment.strict_type_values,
    )

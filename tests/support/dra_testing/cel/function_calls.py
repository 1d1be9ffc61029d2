"""Calls our implementation of a CEL function, by the ID of an overload or by name."""

from __future__ import annotations

from typing import Any

from dra_core.cel.check.overloads import type_test
from dra_core.cel.errors import EvalError
from dra_core.cel.library import (
    addresses,
    arithmetic,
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
from dra_core.cel.library.signatures import Overload
from dra_core.cel.values import QuantityValue, SemverValue, Value


def _overloads(*modules: Any) -> list[Overload]:
    return [overload for module in modules for overload in module.OVERLOADS]


#: Those of the language, of strings and of optional values.
LANGUAGE = _overloads(standard, arithmetic, comparisons, conversions, strings, times, optionals)
#: Those of all other libraries.
LIBRARIES = _overloads(
    *(lists, sets, regexps, urls, addresses, named_formats, quantities, versions, two_variable)
)
_CALLS = {overload.id: overload.call for overload in LIBRARIES}


def call(overload: str, *args: Any) -> Any:
    """The value of an overload of ``LIBRARIES``; raises ``EvalError``."""
    function = _CALLS[overload]
    assert function is not None
    return function(*args)


def call_by_name(function: str, *args: Value) -> Value:
    """The value of the first overload of ``LANGUAGE`` that accepts the arguments.

    Raises ``EvalError`` "no such overload" if there is none.
    """
    for overload in LANGUAGE:
        if overload.function != function or len(overload.params) != len(args):
            continue
        tests = [type_test(param) if overload.guarded else None for param in overload.params]
        fits = all(test is None or test(arg) for test, arg in zip(tests, args, strict=True))
        if fits and overload.call is not None:
            return overload.call(*args)
    raise EvalError("no such overload")


def quantity(text: str) -> QuantityValue:
    value: QuantityValue = call("string_to_quantity", text)
    return value


def semver(text: str) -> SemverValue:
    value: SemverValue = call("string_to_semver", text)
    return value


def same(left: Value, right: Value) -> bool:
    """Equal and of one type, NaN and the sign of zero included."""
    if type(left) is not type(right):
        return False
    if isinstance(left, float):
        return left.hex() == float(right).hex()
    return bool(left == right)

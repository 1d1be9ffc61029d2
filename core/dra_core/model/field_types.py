"""Finds a field whose value has the wrong type in what a vendor's code has returned.

Dataclasses check nothing, and checking would be slow. So the search runs only after a failure.
"""

from __future__ import annotations

import dataclasses
import reprlib
import types
import typing
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final

from dra_core.errors import InvalidValue
from dra_core.model.devices import Capacity, Counter
from dra_core.quantity import Quantity

_HOW: Final = {"str": "str(…)", "tuple": "(…,), with a comma"}
#: All are checked as tuples are. A string would pass for a Sequence.
_SEQUENCES: Final[Mapping[object, type]] = {Sequence: tuple, list: tuple}
#: What makes each type of amount from its text.
_CONSTRUCTORS: Final = {"Capacity": "Capacity.of", "Counter": "Counter.of", "Quantity": "Quantity"}


def check_tuple(what: str, value: Collection[str]) -> Collection[str]:
    """Raises InvalidValue for a string, such as ``("a")``, whose letters would count as items."""
    if isinstance(value, str):
        raise InvalidValue(f"{what} must be a tuple, such as ({value!r},)")
    return value


def wrong_type(value: object) -> str:
    """Describes the first field below a dataclass that has the wrong type; "" if there is none."""
    try:
        return next(_problems(value, type(value), ""), "")
    except Exception:  # noqa: BLE001 - a vendor's object; the caller reports the first error instead
        return ""


def conversion_hint(value: object, type_name: str) -> str:
    """Says how to write the value as that type, or returns "". An amount stays the same."""
    if type_name in _HOW:
        return f"; use {_HOW[type_name]}"
    if type_name not in _CONSTRUCTORS:
        return ""
    constructor = _CONSTRUCTORS[type_name]
    if isinstance(value, Capacity | Counter):
        value = value.value
    try:
        Quantity.parse(str(value))
    except InvalidValue:
        return f"; use {constructor}(…) with a number and an optional suffix, such as Mi or Gi"
    if isinstance(value, int) and type_name != "Quantity":
        return f"; use {constructor}({value})"
    return f"; use {constructor}({str(value)!r})"


def _problems(value: Any, kind: Any, path: str) -> Iterator[str]:
    kind = getattr(kind, "__supertype__", kind)  # of a NewType
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    origin = _SEQUENCES.get(origin, origin)
    if origin in (types.UnionType, typing.Union):
        found = [next(_problems(value, member, path), "") for member in arguments]
        yield from found[:1] if all(found) else ()
    elif origin is tuple and isinstance(value, tuple | list):
        for index, item in enumerate(value):
            yield from _problems(item, arguments[0], f"{path}[{index}]")
    elif origin is Mapping and isinstance(value, Mapping):
        for key, item in value.items():
            yield from _problems(key, arguments[0], f"a key of {path}")
            yield from _problems(item, arguments[1], f"{path}[{key!r}]")
    elif origin is typing.Literal:  # the validation of each field knows its values
        yield from _problems(value, str, path)
    elif kind is not Any and not isinstance(value, origin or kind):
        name = (origin or kind).__name__
        how = conversion_hint(value, name)
        yield f"{path} is {reprlib.repr(value)}, but must be of type {name}{how}"
    elif dataclasses.is_dataclass(value):
        for name, hint in typing.get_type_hints(type(value)).items():
            yield from _problems(getattr(value, name), hint, f"{path}.{name}".lstrip("."))

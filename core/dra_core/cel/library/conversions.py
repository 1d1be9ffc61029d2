"""The CEL type conversions, such as ``int(x)`` and ``string(x)``, and the function ``type(x)``."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import BOOL, BYTES, DOUBLE, DURATION, INT, STRING, TIMESTAMP, UINT, Type
from dra_core.cel.errors import EvalError
from dra_core.cel.library.arithmetic import SECOND, checked_int, checked_timestamp, checked_uint
from dra_core.cel.library.signatures import Overload
from dra_core.cel.library.strconv import (
    double_text,
    parse_bool,
    parse_double,
    parse_int,
    parse_uint,
)
from dra_core.cel.library.time_formats import (
    duration_text,
    parse_duration,
    parse_timestamp,
    timestamp_text,
)
from dra_core.cel.values import Duration, Timestamp, TypeValue, Uint, Value, type_of

#: Types whose name in the identifiers of overloads differs from their own name.
_NAMES: Final = {INT: "int64", UINT: "uint64", DURATION: "duration", TIMESTAMP: "timestamp"}
_INT_LIMIT: Final = 2.0**63
_UINT_LIMIT: Final = 2.0**64


def no_conversion(source: str, target: str) -> EvalError:
    return EvalError(f"type conversion error from '{source}' to '{target}'")


def _same(value: Value) -> Value:
    return value


def _double_to_int(number: float) -> int:
    """Truncates a double to an int64. As in Kubernetes, exactly -2^63 counts as an overflow."""
    if -_INT_LIMIT < number < _INT_LIMIT:
        return int(number)
    raise EvalError("integer overflow")


def _double_to_uint(number: float) -> Uint:
    if 0 <= number < _UINT_LIMIT:
        return Uint(number)
    raise EvalError("unsigned integer overflow")


def _int_to_duration(_number: int) -> Duration:
    """Always fails: Kubernetes 1.36 declares ``duration(int)``, but does not implement it."""
    raise no_conversion("int", DURATION.name)


def _bytes_to_string(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        raise EvalError("invalid UTF-8 in bytes, cannot convert to string") from None


def _bool_to_string(value: bool) -> str:
    return "true" if value else "false"


def _uint_to_string(number: Uint) -> str:
    return str(int(number))


def _parsed(parse: Callable[[str], Value | None], target: Type) -> Callable[[str], Value]:
    def convert(text: str) -> Value:
        value = parse(text)
        if value is None:
            raise no_conversion("string", target.name)
        return value

    return convert


_CONVERSIONS: Final[tuple[tuple[Type, Type, Callable[..., Value]], ...]] = (
    (BOOL, BOOL, _same),
    (STRING, BOOL, _parsed(parse_bool, BOOL)),
    (BYTES, BYTES, _same),
    (STRING, BYTES, str.encode),
    (DOUBLE, DOUBLE, _same),
    (INT, DOUBLE, float),
    (STRING, DOUBLE, _parsed(parse_double, DOUBLE)),
    (UINT, DOUBLE, float),
    (DURATION, DURATION, _same),
    (INT, DURATION, _int_to_duration),
    (STRING, DURATION, _parsed(parse_duration, DURATION)),
    (INT, INT, _same),
    (DOUBLE, INT, _double_to_int),
    (DURATION, INT, lambda span: span.nanos),
    (STRING, INT, _parsed(parse_int, INT)),
    (TIMESTAMP, INT, lambda time: time.nanos // SECOND),
    (UINT, INT, lambda number: checked_int(int(number))),
    (STRING, STRING, _same),
    (BOOL, STRING, _bool_to_string),
    (BYTES, STRING, _bytes_to_string),
    (DOUBLE, STRING, double_text),
    (DURATION, STRING, duration_text),
    (INT, STRING, str),
    (TIMESTAMP, STRING, timestamp_text),
    (UINT, STRING, _uint_to_string),
    (TIMESTAMP, TIMESTAMP, _same),
    (INT, TIMESTAMP, lambda seconds: checked_timestamp(seconds * SECOND)),
    (STRING, TIMESTAMP, _parsed(parse_timestamp, TIMESTAMP)),
    (UINT, UINT, _same),
    (DOUBLE, UINT, _double_to_uint),
    (INT, UINT, checked_uint),
    (STRING, UINT, _parsed(parse_uint, UINT)),
)


def _overloads() -> Iterator[Overload]:
    for source, target, call in _CONVERSIONS:
        name = _NAMES.get(target, target.name)
        overload = f"{_NAMES.get(source, source.name)}_to_{name}"
        function = {"int64": "int", "uint64": "uint"}.get(name, name)
        yield Overload(overload, function, (source,), target, call)


#: Converts a value to text for ``string()`` and ``%s``, by its Python type.
TEXTS: Final[dict[type, Callable[..., str]]] = {
    str: _same,
    bool: _bool_to_string,
    bytes: _bytes_to_string,
    float: double_text,
    int: str,
    Uint: _uint_to_string,
    Duration: duration_text,
    Timestamp: timestamp_text,
    TypeValue: lambda value: str(value.name),
    type(None): lambda _: "null",
}

_A = celtypes.param("A")

OVERLOADS: Final[tuple[Overload, ...]] = (
    *_overloads(),
    Overload("type", "type", (_A,), celtypes.type_of(_A), lambda v: TypeValue(type_of(v).name)),
    Overload("to_dyn", "dyn", (_A,), celtypes.DYN, _same),
)

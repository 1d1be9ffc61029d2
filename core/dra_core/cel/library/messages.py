"""Converts CEL values to protobuf field types, for literals like ``google.protobuf.Value{...}``.

The conversion happens at run time, and fails if the value does not suit the field. For example, an
int is not accepted for a double field.
"""

from __future__ import annotations

import base64
import math
import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from dra_core.cel.celtypes import Type
from dra_core.cel.errors import EvalError, no_such_overload
from dra_core.cel.library.addresses import CidrValue, IpValue
from dra_core.cel.library.time_formats import duration_text, timestamp_text
from dra_core.cel.library.url_syntax import shown
from dra_core.cel.library.urls import UrlValue
from dra_core.cel.values import (
    Duration,
    Map,
    Optional,
    QuantityValue,
    SemverValue,
    Timestamp,
    Uint,
    Value,
    equal,
    type_of,
)

Convert = Callable[[Value], Value]

#: The largest integer up to which a double represents all integers exactly.
_EXACT: Final = 2**53 - 1
_FIELD_OF_LISTS: Final = ("values", "Values", "VALUES")


@dataclass(frozen=True, slots=True, eq=False)
class ObjectValue:
    cel_type: Type
    #: The fields that are set, by name. The name ``""`` stands for the bytes of unknown fields.
    fields: Mapping[str, Value]
    defaults: Mapping[str, Value]

    def find(self, name: Value) -> tuple[Value] | None:
        """Looks up a field. Returns its value in a tuple, or None if the field is not set.

        Raises ``EvalError`` if the protobuf message has no such field.
        """
        if type(name) is not str:
            raise no_such_overload()
        if name not in self.defaults:
            raise EvalError(f"no such field '{name}'")
        return (self.fields[name],) if name in self.fields else None

    def __eq__(self, other: object) -> bool:
        return (
            type(other) is ObjectValue
            and self.cel_type == other.cel_type
            and self.fields.keys() == other.fields.keys()
            and all(equal(value, other.fields[name]) for name, value in self.fields.items())
        )

    __hash__ = object.__hash__  # as a key an object is only equal to itself


def _content(value: Value) -> Value:
    while type(value) is Optional:
        if not value.has_value:
            raise EvalError("cannot read the value of an empty optional")
        value = value.value
    return value


def _unsuitable(value: Value, wanted: str) -> EvalError:
    return EvalError(f"type conversion error from {type_of(value).name} to {wanted}")


def _plain(kind: type, wanted: str) -> Convert:
    def convert(value: Value) -> Value:
        content = _content(value)
        if type(content) is not kind:
            raise _unsuitable(content, wanted)
        return content

    return convert


def _ranged(convert: Convert, least: int, most: int, error: str) -> Convert:
    def convert_in_range(value: Value) -> Value:
        number = convert(value)
        if not least <= number <= most:
            raise EvalError(error)
        return number

    return convert_in_range


as_bool: Final = _plain(bool, "bool")
as_double: Final = _plain(float, "double")
as_int64: Final = _plain(int, "int64")
as_uint64: Final = _plain(Uint, "uint64")
as_int32: Final = _ranged(as_int64, -(2**31), 2**31 - 1, "integer overflow")
as_uint32: Final = _ranged(as_uint64, 0, 2**32 - 1, "unsigned integer overflow")
_as_byte: Final = _ranged(as_uint64, 0, 2**8 - 1, "unsigned integer overflow")


def as_string(value: Value) -> Value:
    content = _content(value)
    text = _TEXTS.get(type(content))
    if text is None:
        raise _unsuitable(content, "string")
    return text(content)


def as_float(value: Value) -> Value:
    """Rounds a double to 32 bits, for a protobuf float field."""
    number = as_double(value)
    try:
        return struct.unpack("<f", struct.pack("<f", number))[0]
    except OverflowError:
        return math.copysign(math.inf, number)


def as_bytes(value: Value) -> Value:
    content = _content(value)
    if type(content) is list:
        return bytes([_as_byte(item) for item in content])
    if type(content) is not bytes:
        raise _unsuitable(content, "bytes")
    return content


def items_of(value: Value) -> Value:
    if type(value) is not list:
        raise _unsuitable(value, "list")
    return _json_items(value, {})


def members_of(value: Value) -> Value:
    if type(value) is not Map:
        raise _unsuitable(value, "map")
    return _json_members(value, {})


def as_json_list(value: Value) -> Value:
    """Converts a list for a field of type ``ListValue``. Also accepts ``{"values": [1, 2]}``."""
    content = _content(value)
    if type(content) is not Map:
        return items_of(content)
    found: Value = []
    for key, items in content.items():
        if key not in _FIELD_OF_LISTS:
            raise _unsuitable(content, "google.protobuf.ListValue")
        found = items_of(_content(items))
    return found


def as_json_struct(value: Value) -> Value:
    return members_of(_content(value))


def as_json(value: Value) -> Value:
    """Converts a value to JSON types. Raises ``EvalError`` if JSON cannot represent the value."""
    return _json(value, {})


#: Converted values by the ``id`` of the original, since a list can contain the same list many
#: times.
_Seen = dict[int, Value]


def _json(value: Value, seen: _Seen) -> Value:
    of = type(value)
    nested = _NESTED.get(of)
    if nested is not None:
        known = seen.get(id(value))
        if known is None:
            known = seen[id(value)] = nested(value, seen)
        return known
    convert = _JSON.get(of)
    if convert is None:
        raise _unsuitable(value, "google.protobuf.Value")
    return convert(value)


def _same(value: Value) -> Value:
    return value


def _json_number(value: int) -> Value:
    return float(value) if -_EXACT <= value <= _EXACT else str(int(value))


def _json_items(value: list[Value], seen: _Seen) -> Value:
    return [_json(item, seen) for item in value]


def _json_members(value: Map, seen: _Seen) -> Value:
    pairs = ((as_string(key), _json(item, seen)) for key, item in value.items())
    return Map.of(pairs, only_strings=True)


def _json_object(value: ObjectValue, seen: _Seen) -> Value:
    kept = ((name, item) for name, item in value.fields.items() if name in value.defaults)
    return Map.of(((name, _json(item, seen)) for name, item in kept), only_strings=True)


_TEXTS: Final[dict[type, Convert]] = {
    str: _same,
    QuantityValue: lambda value: str(value.quantity),
    SemverValue: lambda value: str(value.version),
    IpValue: str,
    CidrValue: str,
    UrlValue: lambda value: shown(str(value.url)),
}

_JSON: Final[dict[type, Convert]] = {
    type(None): _same,
    bool: _same,
    float: _same,
    str: _same,
    int: _json_number,
    Uint: _json_number,
    bytes: lambda value: base64.b64encode(value).decode("ascii"),
    Timestamp: timestamp_text,
    Duration: duration_text,
}
_NESTED: Final[dict[type, Callable[[Any, _Seen], Value]]] = {
    list: _json_items,
    Map: _json_members,
    Optional: lambda value, seen: _json(_content(value), seen),
    ObjectValue: _json_object,
}

"""Evaluates protobuf message literals in CEL, such as ``google.protobuf.Int64Value{value: 1}``.

Kubernetes accepts the well-known protobuf types in any expression. Most of them evaluate to the
plain value that they wrap. Values inside ``ListValue``, ``Struct`` and ``Value`` are converted as
for JSON: numbers to doubles (large integers to strings), bytes to base64, times to strings.

Some literals, such as ``kubernetes.DRADevice{}``, compile but fail at run time.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import BOOL, BYTES, DOUBLE, DYN, INT, STRING, UINT, Kind, Type
from dra_core.cel.errors import EvalError
from dra_core.cel.library.arithmetic import SECOND
from dra_core.cel.library.messages import (
    Convert,
    ObjectValue,
    as_bool,
    as_bytes,
    as_double,
    as_float,
    as_int32,
    as_int64,
    as_json,
    as_json_list,
    as_json_struct,
    as_string,
    as_uint32,
    as_uint64,
    items_of,
    members_of,
)
from dra_core.cel.library.packed import unpacked
from dra_core.cel.library.strconv import wrapped
from dra_core.cel.values import INT_MAX, INT_MIN, Duration, Map, Timestamp, Uint, Value

PREFIX: Final = "google.protobuf."
EMPTY: Final = celtypes.struct(f"{PREFIX}Empty")
#: The message for one key and value of a ``Struct``.
FIELDS_ENTRY: Final = celtypes.struct(f"{PREFIX}Struct.FieldsEntry")
_STRUCT: Final = celtypes.map_of(STRING, DYN)
_ANY: Final = f"{PREFIX}Any"

#: Constructs an object from those fields that are set.
Make = Callable[[dict[str, Value]], Value]


@dataclass(frozen=True, slots=True)
class Message:
    type: Type
    fields: Mapping[str, Type]


@dataclass(frozen=True, slots=True)
class _Kind:
    type: Type
    fields: Mapping[str, tuple[Type, Convert]]
    value: Make


def _wrapper(of: Type, convert: Convert, default: Value) -> _Kind:
    nullable = Type(of.kind, of.name, nullable=True)
    return _Kind(nullable, {"value": (of, convert)}, lambda it: it.get("value", default))


def _timestamp(fields: dict[str, Value]) -> Value:
    # Above 9223371974719179007 seconds, cel-go compares the value as if it were the earliest
    # timestamp. That is not reproduced here.
    more, nanos = divmod(fields.get("nanos", 0), SECOND)
    return Timestamp(wrapped(fields.get("seconds", 0) + more) * SECOND + nanos)


def _duration(fields: dict[str, Value]) -> Value:
    """Converts a ``google.protobuf.Duration``. On overflow it becomes the longest duration."""
    seconds = fields.get("seconds", 0)
    whole = seconds * SECOND
    total = whole + fields.get("nanos", 0)
    if not (INT_MIN <= whole <= INT_MAX and INT_MIN <= total <= INT_MAX):
        return Duration(INT_MIN if seconds < 0 else INT_MAX)
    return Duration(total)


def _json_value(fields: dict[str, Value]) -> Value:
    """Returns the value inside a ``google.protobuf.Value``.

    If several fields are set, the last one is used. Kubernetes picks one at random.
    """
    name = next(reversed(fields), "null_value")
    return None if name == "null_value" else fields[name]


def _entry(fields: dict[str, Value]) -> Value:
    given = {name: value for name, value in fields.items() if name != "key" or value}
    return ObjectValue(FIELDS_ENTRY, given, {"key": "", "value": None})


def _any(fields: dict[str, Value]) -> Value:
    """Decodes a ``google.protobuf.Any``. Raises ``EvalError`` for an unsupported message type."""
    name = _ANY
    while name == _ANY:
        found = unpacked(fields.get("type_url", ""), fields.get("value", b""))
        if found is None:
            raise EvalError(f"{_ANY} has an unsupported type_url or an invalid value")
        name, fields = found
    return _KINDS[name].value(fields)


_MOMENT: Final = {"seconds": (INT, as_int64), "nanos": (INT, as_int32)}

_KINDS: Final[dict[str, _Kind]] = {
    f"{PREFIX}BoolValue": _wrapper(BOOL, as_bool, False),
    f"{PREFIX}BytesValue": _wrapper(BYTES, as_bytes, b""),
    f"{PREFIX}DoubleValue": _wrapper(DOUBLE, as_double, 0.0),
    f"{PREFIX}FloatValue": _wrapper(DOUBLE, as_float, 0.0),
    f"{PREFIX}Int32Value": _wrapper(INT, as_int32, 0),
    f"{PREFIX}Int64Value": _wrapper(INT, as_int64, 0),
    f"{PREFIX}StringValue": _wrapper(STRING, as_string, ""),
    f"{PREFIX}UInt32Value": _wrapper(UINT, as_uint32, Uint(0)),
    f"{PREFIX}UInt64Value": _wrapper(UINT, as_uint64, Uint(0)),
    f"{PREFIX}Timestamp": _Kind(celtypes.TIMESTAMP, _MOMENT, _timestamp),
    f"{PREFIX}Duration": _Kind(celtypes.DURATION, _MOMENT, _duration),
    f"{PREFIX}ListValue": _Kind(
        celtypes.LIST,
        {"values": (celtypes.LIST, items_of)},
        lambda fields: fields.get("values", []),
    ),
    f"{PREFIX}Struct": _Kind(
        _STRUCT,
        {"fields": (_STRUCT, members_of)},
        lambda fields: fields["fields"] if fields else Map({}),
    ),
    f"{PREFIX}Value": _Kind(
        DYN,
        {
            "null_value": (INT, as_int32),
            "number_value": (DOUBLE, as_double),
            "string_value": (STRING, as_string),
            "bool_value": (BOOL, as_bool),
            "struct_value": (_STRUCT, as_json_struct),
            "list_value": (celtypes.LIST, as_json_list),
        },
        _json_value,
    ),
    EMPTY.name: _Kind(EMPTY, {}, lambda unread: ObjectValue(EMPTY, unread, {})),
    FIELDS_ENTRY.name: _Kind(
        FIELDS_ENTRY, {"key": (STRING, as_string), "value": (DYN, as_json)}, _entry
    ),
    _ANY: _Kind(celtypes.ANY, {"type_url": (STRING, as_string), "value": (BYTES, as_bytes)}, _any),
}


def _maker(name: str, kind: _Kind) -> Make:
    def make(given: dict[str, Value]) -> Value:
        fields: dict[str, Value] = {}
        for field, value in given.items():
            try:
                fields[field] = kind.fields[field][1](value)
            except EvalError as error:
                raise EvalError(f"field {name}.{field}: {error.text}") from None
        return kind.value(fields)

    return make


def unknown(name: str) -> Make:
    def make(_: dict[str, Value]) -> Value:
        raise EvalError(f"unknown type '{name}'")

    return make


MESSAGES: Final[Mapping[str, Message]] = {
    **{
        name: Message(kind.type, {field: of for field, (of, _) in kind.fields.items()})
        for name, kind in _KINDS.items()
    },
    # cel-go's own names for some types also pass the type check
    "timestamp": Message(celtypes.TIMESTAMP, {"seconds": INT, "nanos": INT}),
    "duration": Message(celtypes.DURATION, {"seconds": INT, "nanos": INT}),
    "list": Message(celtypes.LIST, {"values": celtypes.LIST}),
    "null_type": Message(celtypes.NULL, {}),
}

#: The constructors of messages by name. Some names in ``MESSAGES`` have none.
OBJECTS: Final[Mapping[str, Make]] = {name: _maker(name, kind) for name, kind in _KINDS.items()}

#: Messages that stay objects with fields. Expressions can use their names as types.
OBJECT_TYPES: Final[Mapping[str, Type]] = {
    name: kind.type for name, kind in _KINDS.items() if kind.type.kind is Kind.STRUCT
}

CONSTANTS: Final[Mapping[str, Value]] = {f"{PREFIX}NullValue.NULL_VALUE": 0}

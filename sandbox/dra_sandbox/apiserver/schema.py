"""Types of the Kubernetes API: fields, and how values are stored and merged.

``sandbox/record.py`` writes the table of types. Each field and each item of a list or map has an
entry with these keys, most of them optional:

========== =======================================================================================
ref        the name of an object type; ``type`` is absent
type       ``list``, ``map`` (any keys), ``string``, ``integer``, ``number``, ``boolean``,
           ``bytes``, ``time``, ``microtime``, ``quantity``, ``int-or-string``, ``any``
items      the entry of the values in a list or map
pointer    the Go field is a pointer: its zero value is stored, since it differs from null
omit       ``empty`` or ``zero``: ``omitempty`` or ``omitzero`` in Go
default    the default value
list       how server-side apply merges a list: ``atomic``, ``set``, or ``map`` with ``keys``
map        ``atomic`` if server-side apply replaces the object or map as a whole
patch      ``merge`` (items by ``merge_key``) or ``replace``, for strategic merge patches
proto      field numbers in protobuf; two where Go embeds a struct that JSON does not show
========== =======================================================================================
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any, Final, Literal

JSON = dict[str, Any]
#: What server-side apply merges: the whole value, each field, or (``set``, ``keyed``) each item.
Structure = Literal["atomic", "fields", "set", "keyed"]

#: Stands for all unknown fields in an object of a custom resource that preserves them.
OTHER_FIELDS: Final = "*"
#: Types that are structs in Go.
_STRUCTS: Final = {"object", "any", "time", "microtime", "quantity", "int-or-string"}


#: ``(name, schema)`` of fields by protobuf number; an embedded struct is a dict of its fields.
Numbers = dict[int, Any]


def encode(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False).encode()


def value_at(obj: Any, path: str, default: Any = None) -> Any:
    """Returns the value at a path such as ``spec.nodeName``."""
    for name in path.split("."):
        obj = obj.get(name) if isinstance(obj, dict) else None
    return default if obj is None else obj


class Schema:
    """The type of a value in the Kubernetes API. Nested types are parsed on first use."""

    def __init__(self, entry: JSON, types: Callable[[str], Mapping[str, Schema]]) -> None:
        self._entry = entry
        self._types = types
        self.type: str = entry.get("type", "object")
        self.name: str = entry.get("ref", "")
        self.pointer: bool = entry.get("pointer", False)
        self.nullable: bool = entry.get("nullable", False)
        self.omit: str | None = entry.get("omit")
        self.default = entry.get("default")
        self.keys: tuple[str, ...] = tuple(entry.get("keys", ()))
        self.merge_key: str | None = entry.get("merge_key")
        self.patch: str | None = entry.get("patch")
        self.proto: tuple[int, ...] = tuple(entry.get("proto", ()))

    @cached_property
    def fields(self) -> Mapping[str, Schema]:
        return self._types(self._entry["ref"]) if self.type == "object" else {}

    @cached_property
    def required(self) -> list[tuple[str, Schema]]:
        """The fields that the API server returns even if they are empty."""
        return [(name, field) for name, field in self.fields.items() if not field.optional]

    @cached_property
    def defaulted(self) -> list[tuple[str, Schema]]:
        """The fields that have a default. Defaults such as 0 are ignored, except for pointers."""
        return [(name, field) for name, field in self.fields.items()
                if field.default or (field.pointer and field.default is not None)]  # fmt: skip

    @cached_property
    def numbers(self) -> Numbers:
        found: Numbers = {}
        for name, field in self.fields.items():
            at = found
            for number in field.proto[:-1]:
                at = at.setdefault(number, {})
            if field.proto:
                at[field.proto[-1]] = name, field
        return found

    @cached_property
    def items(self) -> Schema:
        return Schema(self._entry.get("items", {"type": "any"}), self._types)

    @cached_property
    def omits_empty(self) -> bool:
        """Whether the API server omits this field if its value is an empty list or map."""
        return self.optional and self.type in {"list", "map"}

    @cached_property
    def structure(self) -> Structure:
        if self.type in {"object", "map"}:
            return "atomic" if self._entry.get("map") == "atomic" else "fields"
        if self.type != "list":
            return "atomic"
        structures: dict[str | None, Structure] = {"map": "keyed", "set": "set"}
        return structures.get(self._entry.get("list"), "atomic")

    def child(self, name: str) -> Schema | None:
        if self.type == "map":
            return self.items
        return self.fields.get(name) or self.fields.get(OTHER_FIELDS)

    @cached_property
    def optional(self) -> bool:
        """Whether the API server leaves this field out of its JSON if the value is empty."""
        return self.omit == "zero" or (
            self.omit == "empty" and (self.pointer or self.type not in _STRUCTS)
        )

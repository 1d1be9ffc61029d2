"""The types of CEL expressions, such as ``int`` or ``list(string)``.

``DYN`` is the type of values whose type is only known when the expression runs. ``Kind.PARAM`` is a
type parameter, such as ``T`` in ``list(T)``. A nullable type, such as ``wrapper(int)``, also
accepts null. Comparisons of types ignore ``nullable``.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import Final


class Kind(enum.Enum):
    ANY = "any"
    BOOL = "bool"
    BYTES = "bytes"
    DOUBLE = "double"
    DURATION = "duration"
    DYN = "dyn"
    ERROR = "error"
    INT = "int"
    LIST = "list"
    MAP = "map"
    NULL = "null"
    OPAQUE = "opaque"
    PARAM = "param"
    STRING = "string"
    STRUCT = "struct"
    TIMESTAMP = "timestamp"
    TYPE = "type"
    UINT = "uint"


@dataclass(frozen=True, slots=True)
class Type:
    kind: Kind
    name: str
    params: tuple[Type, ...] = ()
    nullable: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        name = f"wrapper({self.name})" if self.nullable else self.name
        if self.kind is Kind.PARAM:
            return f"<{name}>"
        return f"{name}({', '.join(map(str, self.params))})" if self.params else name

    @property
    def display_name(self) -> str:
        """Returns the name of the type as it appears in error messages of Kubernetes."""
        if self.kind in _SHORT_NAMES:
            return _SHORT_NAMES[self.kind]
        if self.kind is Kind.PARAM:
            return self.name
        if self.params:
            return f"{self.name}({', '.join(param.display_name for param in self.params)})"
        return str(self)

    @property
    def is_dyn(self) -> bool:
        return self.kind is Kind.DYN or self.kind is Kind.ANY

    @property
    def is_optional(self) -> bool:
        return self.kind is Kind.OPAQUE and self.name == "optional_type"


_SHORT_NAMES: Final = {
    Kind.ANY: "any",
    Kind.DURATION: "duration",
    Kind.ERROR: "!error!",
    Kind.NULL: "null",
    Kind.TIMESTAMP: "timestamp",
}

ANY: Final = Type(Kind.ANY, "google.protobuf.Any")
BOOL: Final = Type(Kind.BOOL, "bool")
BYTES: Final = Type(Kind.BYTES, "bytes")
DOUBLE: Final = Type(Kind.DOUBLE, "double")
DURATION: Final = Type(Kind.DURATION, "google.protobuf.Duration")
DYN: Final = Type(Kind.DYN, "dyn")
ERROR: Final = Type(Kind.ERROR, "error")
INT: Final = Type(Kind.INT, "int")
NULL: Final = Type(Kind.NULL, "null_type")
STRING: Final = Type(Kind.STRING, "string")
TIMESTAMP: Final = Type(Kind.TIMESTAMP, "google.protobuf.Timestamp")
TYPE: Final = Type(Kind.TYPE, "type")
UINT: Final = Type(Kind.UINT, "uint")


def list_of(item: Type) -> Type:
    return Type(Kind.LIST, "list", (item,))


def map_of(key: Type, value: Type) -> Type:
    return Type(Kind.MAP, "map", (key, value))


def optional_of(item: Type) -> Type:
    return opaque("optional_type", item)


def opaque(name: str, *params: Type) -> Type:
    """Returns a CEL type whose values have functions but no fields, such as ``net.IP``."""
    return Type(Kind.OPAQUE, name, params)


def struct(name: str) -> Type:
    return Type(Kind.STRUCT, name)


def param(name: str) -> Type:
    return Type(Kind.PARAM, name)


def type_of(item: Type) -> Type:
    """Returns the CEL type of a type name: the expression ``int`` has the type ``type(int)``."""
    return Type(Kind.TYPE, "type", (item,))


LIST: Final = list_of(DYN)
MAP: Final = map_of(DYN, DYN)

# Types of the CEL libraries that Kubernetes adds.
QUANTITY: Final = opaque("kubernetes.Quantity")
SEMVER: Final = opaque("kubernetes.Semver")
URL: Final = opaque("kubernetes.URL")
IP: Final = opaque("net.IP")
CIDR: Final = opaque("net.CIDR")
NAMED_FORMAT: Final = opaque("kubernetes.NamedFormat")

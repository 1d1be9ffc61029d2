"""The building blocks that :mod:`.types` uses to describe API objects."""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

JSON = dict[str, Any]


class Leaf(enum.Enum):
    STRING = "a string"
    INTEGER = "a 64-bit integer"
    BOOLEAN = "true or false"
    QUANTITY = "a quantity such as '8Gi' or '100m'"
    TIME = "a time such as '2026-01-31T09:00:00Z'"
    JSON = "JSON"


class Presence(enum.Enum):
    """Says when the API server includes a field in the stored object."""

    #: Only if the field is not empty.
    OMITTED = enum.auto()
    #: If the client has set the field, even to an empty value.
    POINTER = enum.auto()
    #: Always; as null if the client has not set the field.
    NULLABLE = enum.auto()
    #: Always; as an empty value if the client has not set the field.
    ALWAYS = enum.auto()


@dataclass(frozen=True, slots=True)
class Field:
    shape: Shape
    presence: Presence = Presence.OMITTED
    default: str = ""
    #: The first and the last minor version that have the field.
    since: int = 0
    until: int = 99
    #: The feature gate that the field needs, or several joined by " + ".
    gate: str = ""
    #: Older minor versions store an empty value if the client has not set the field.
    optional_since: int = 0

    def exists_in(self, minor: int) -> bool:
        return self.since <= minor <= self.until


@dataclass(frozen=True, slots=True, eq=False)
class Struct:
    fields: Mapping[str, Field]
    #: Sets defaults that depend on other fields.
    fill: Callable[[JSON], None] | None = None


@dataclass(frozen=True, slots=True)
class ListOf:
    item: Shape


@dataclass(frozen=True, slots=True)
class MapOf:
    item: Shape


Shape = Leaf | Struct | ListOf | MapOf


def fill_count(request: JSON) -> None:
    request.setdefault("allocationMode", "ExactCount")
    if request["allocationMode"] == "ExactCount":
        request.setdefault("count", 1)

"""Validation errors, each with a field path, an error type and a message."""

from __future__ import annotations

import enum
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence, Sized
from dataclasses import dataclass
from typing import Any

from dra_core.errors import shorten


class ErrorType(enum.Enum):
    """The API server's validation error types (``field.ErrorType`` in Go)."""

    #: A field that must be set is missing or empty.
    REQUIRED = "FieldValueRequired"
    #: A name or value occurs twice.
    DUPLICATE = "FieldValueDuplicate"
    #: The value breaks a rule of the field, or a CEL expression does not compile.
    INVALID = "FieldValueInvalid"
    #: The value is not one of those that the field allows.
    NOT_SUPPORTED = "FieldValueNotSupported"
    #: The field is not allowed here, or a CEL expression costs too much.
    FORBIDDEN = "FieldValueForbidden"
    #: The value refers to something that the object does not have.
    NOT_FOUND = "FieldValueNotFound"
    #: The value is too long.
    TOO_LONG = "FieldValueTooLong"
    #: The list or map has too many items.
    TOO_MANY = "FieldValueTooMany"
    #: The value has the wrong type.
    TYPE_INVALID = "FieldValueTypeInvalid"
    #: A constant part of a CEL expression fails, such as `int("x")`.
    INTERNAL = "InternalError"


@dataclass(frozen=True, slots=True)
class Path:
    """A field path as the API server writes it, e.g. ``spec.devices[0].attributes[model]``."""

    text: str = ""

    def child(self, *names: str) -> Path:
        joined = ".".join(names)
        return Path(f"{self.text}.{joined}" if self.text else joined)

    def index(self, number: int) -> Path:
        return Path(f"{self.text}[{number}]")

    def key(self, name: str) -> Path:
        return Path(f"{self.text}[{name}]")

    def __str__(self) -> str:
        return self.text


@dataclass(frozen=True, slots=True)
class Problem:
    field: str
    type: ErrorType
    detail: str

    def __str__(self) -> str:
        return f"{self.field}: {self.detail}"


Problems = Iterator[Problem]
Check = Callable[[Any, Path], Iterable[Problem]]


def unique(problems: Iterable[Problem]) -> list[Problem]:
    """Removes duplicates: keeps only the first problem with the same field and error type."""
    found: dict[tuple[str, ErrorType], Problem] = {}
    for problem in problems:
        found.setdefault((problem.field, problem.type), problem)
    return list(found.values())


def required(path: Path, detail: str = "must be set") -> Problem:
    return Problem(str(path), ErrorType.REQUIRED, detail)


def invalid(path: Path, value: object, detail: str) -> Problem:
    return Problem(str(path), ErrorType.INVALID, f"{shorten(value)} {detail}")


def duplicate(path: Path, value: object) -> Problem:
    return Problem(str(path), ErrorType.DUPLICATE, f"duplicate value {shorten(value)}")


def not_supported(path: Path, value: object, known: list[str]) -> Problem:
    detail = f"{shorten(value)} is not one of: {', '.join(known)}"
    return Problem(str(path), ErrorType.NOT_SUPPORTED, detail)


def forbidden(path: Path, detail: str) -> Problem:
    return Problem(str(path), ErrorType.FORBIDDEN, detail)


def internal(path: Path, detail: str) -> Problem:
    return Problem(str(path), ErrorType.INTERNAL, detail)


def too_long(path: Path, limit: int) -> Problem:
    return Problem(str(path), ErrorType.TOO_LONG, f"must have at most {limit} bytes")


def too_many(path: Path, count: int, limit: int) -> Problem:
    return Problem(str(path), ErrorType.TOO_MANY, f"must have at most {limit} items, not {count}")


def check_items(
    items: Sequence[Any], path: Path, check: Check, limit: int | None = None
) -> Problems:
    if limit is not None and len(items) > limit:
        yield too_many(path, len(items), limit)
        return
    for number, item in enumerate(items):
        yield from check(item, path.index(number))


def check_count(items: Sized, path: Path, limit: int) -> Problems:
    if len(items) > limit:
        yield too_many(path, len(items), limit)


def check_choice(value: str, path: Path, known: list[str]) -> Problems:
    if not value:
        yield required(path, f"must be one of: {', '.join(known)}")
    elif value not in known:
        yield not_supported(path, value, known)


def check_unique(keys: Sequence[Hashable], path: Path, limit: int | None = None) -> Problems:
    seen: set[Hashable] = set()
    for number, key in enumerate(keys if limit is None or len(keys) <= limit else ()):
        if key in seen:
            yield duplicate(path.index(number), key)
        seen.add(key)

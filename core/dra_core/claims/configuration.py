"""Reads the opaque device parameters that users write in ResourceClaims and DeviceClasses.

The API server does not validate the parameters, and the driver that uses them runs as root. For
safety, any unexpected field or value is an error. The error names the field.
"""

from __future__ import annotations

import dataclasses
import reprlib
import types
import typing
from typing import Any, Literal, TypeVar

from dra_core.errors import InvalidObject
from dra_core.model.claims import AllocationResult, Claim

T = TypeVar("T")


def configuration(claim: Claim, result: AllocationResult, kind: type[T]) -> T:
    """Returns the parameters for an allocated device as an instance of the dataclass ``kind``.

    Parameters in the claim take precedence over those in the DeviceClass, and later ones over
    earlier ones; they are not merged. If there are no parameters, the defaults of ``kind`` apply.

    The field ``time_slice`` is ``timeSlice`` in JSON. Fields can have the types str, int, float,
    bool, Literal, tuple[X, ...], X | None, and dataclasses. Strings must be printable and must not
    have ``..`` as a path element. For other rules, raise ValueError in ``__post_init__``.

    Raises InvalidObject.
    """
    found = [
        config
        for config in (claim.allocation.devices.config if claim.allocation else ())
        if config.opaque is not None
        and config.opaque.driver == result.driver
        and (not config.requests or {result.request, result.main_request} & {*config.requests})
    ]
    found.sort(key=lambda config: config.source == "FromClaim")
    chosen = found[-1].opaque if found else None
    source = "DeviceClass" if found and found[-1].source == "FromClass" else "claim"
    try:
        return typing.cast("T", _read(kind, chosen.parameters if chosen else {}))
    except ValueError as error:
        raise InvalidObject(
            f"invalid parameters in the {source} for request {result.request!r}: {error}"
        ) from error


def _read(kind: Any, value: object) -> Any:
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if dataclasses.is_dataclass(kind):
        return _object(kind, value)
    if origin is Literal:
        if not any(value == allowed and type(value) is type(allowed) for allowed in arguments):
            raise _unexpected(value, f"one of {', '.join(map(str, arguments))}")
        return value
    if origin in (types.UnionType, typing.Union):
        return None if value is None else _read(arguments[0], value)
    if origin is tuple:
        if not isinstance(value, list):
            raise _unexpected(value, "a list")
        return tuple(_within(f"[{i}]", arguments[0], item) for i, item in enumerate(value))
    if type(value) is not kind and not (kind is float and type(value) is int):
        raise _unexpected(value, f"a value of type {kind.__name__}")
    if isinstance(value, str) and not (value.isprintable() and ".." not in value.split("/")):
        raise _unexpected(value, "printable text without '..' as a path element")
    return value


def _object(kind: Any, value: object) -> Any:
    if not isinstance(value, dict):
        raise _unexpected(value, "an object")
    fields = {_json_name(field.name): field for field in dataclasses.fields(kind)}
    for key in value:
        if key not in fields:
            raise ValueError(f"field {key!r} is not known; use {', '.join(fields)}")
    for name, field in fields.items():
        defaults = field.default, field.default_factory
        if name not in value and defaults == (dataclasses.MISSING, dataclasses.MISSING):
            raise ValueError(f"field {name!r} is required")
    hints = typing.get_type_hints(kind)
    return kind(**{fields[k].name: _within(k, hints[fields[k].name], v) for k, v in value.items()})


def _within(name: str, kind: Any, value: object) -> Any:
    try:
        return _read(kind, value)
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from error


def _unexpected(value: object, expected: str) -> ValueError:
    return ValueError(f"{reprlib.repr(value)} must be {expected}")


def _json_name(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(part.capitalize() for part in others)

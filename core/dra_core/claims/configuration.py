"""Reads the opaque device parameters that users write in ResourceClaims and DeviceClasses.

The API server does not validate the parameters, and the driver that uses them runs as root. For
safety, any unexpected field or value is an error. The error names the field.
"""

from __future__ import annotations

import contextlib
import reprlib
from collections.abc import Callable, Mapping
from typing import Any, Final, TypeVar, overload

from dra_core.claims.parameter_shapes import Shape, expected, shape_of
from dra_core.errors import InvalidClaimParameters, InvalidObject, InvalidValue
from dra_core.model.claims import AllocationResult, Claim
from dra_core.quantity import Quantity
from dra_core.wire import json_text

T = TypeVar("T")

SAFE_TEXT: Final = "printable text without '..' as a path element"
#: Levels that are left for parameters in ``status.allocation.devices.config[].opaque``.
_DEPTH: Final = json_text.MAX_DEPTH - 7
#: The Python types of the JSON values that can have each type of shape.
_JSON_TYPES: Final[Mapping[str, tuple[type, ...]]] = {
    "str": (str,),
    "int": (int,),
    "float": (int, float),
    "bool": (bool,),
    "null": (type(None),),
    "quantity": (str, int, float),
    "list": (list,),
    "map": (dict,),
    "object": (dict,),
}


@overload
def configuration(claim: Claim, result: AllocationResult, kind: type[T]) -> T: ...
@overload
def configuration(claim: Claim, result: AllocationResult, kind: object) -> Any: ...
def configuration(claim: Claim, result: AllocationResult, kind: object) -> Any:
    """Returns the parameters for an allocated device as an instance of the dataclass ``kind``.

    Parameters in the claim take precedence over those in the DeviceClass, and later ones over
    earlier ones; they are not merged. If there are no parameters, the defaults of ``kind`` apply.

    The field ``time_slice`` is ``timeSlice`` in JSON; :class:`Parameter` sets another name, and
    limits. Fields can have the types str, int, float, bool, Quantity, Literal, Enum, list[X],
    tuple[X, ...], dict[str, X], dataclasses, and unions. Strings must be printable and must not
    have ``..`` as a path element. For other rules, raise ValueError in ``__post_init__``.

    ``kind`` and its fields can be unions of dataclasses. The field ``kind`` of the parameters then
    chooses one: by the ``Literal`` of its field ``kind``, or else by the name of the class. The
    first one is the default.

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
    shape = shape_of(kind)
    try:
        if chosen and json_text.CUT in repr(chosen.parameters):
            raise ValueError(f"they are nested too deeply; the limit is {_DEPTH} levels")  # noqa: TRY301
        return read(shape, chosen.parameters if chosen else {})
    except ValueError as error:
        message = f"invalid parameters in the {source} for request {result.request!r}: {error}"
        if chosen and source == "claim":
            raise InvalidClaimParameters(message) from error
        raise InvalidObject(message) from error


def read(shape: Shape, value: Any) -> Any:
    """Converts a JSON value to the vendor's type. Raises ValueError if it has another shape."""
    if shape.type == "union":
        return read(_member(shape, value), value)
    if not _has_type(shape, value):
        raise _unexpected(value, expected(shape))
    reader = _READERS.get(shape.type)
    return shape.make(reader(shape, value) if reader else value)


def _has_type(shape: Shape, value: object) -> bool:
    if shape.type == "choice":
        return any(type(value) is type(allowed) and value == allowed for allowed in shape.values)
    if shape.type == "union":
        return any(_has_type(member, value) for member in shape.members)
    if shape.type == "quantity" and isinstance(value, str):
        with contextlib.suppress(InvalidValue):
            Quantity.parse(value)
            return True
        return False
    return shape.type == "any" or type(value) in _JSON_TYPES[shape.type]


def _member(union: Shape, value: Any) -> Shape:
    objects = union.objects()
    if isinstance(value, dict) and len(objects) > 1:
        for choosers, member in objects:
            if all(value.get(name, values[0]) in values for name, values in choosers.items()):
                return member
        raise ValueError(f"kind: {_unexpected(value.get('kind'), known_kinds(union))}")
    for member in union.members:
        if _has_type(member, value):
            return member
    raise _unexpected(value, expected(union))


def known_kinds(union: Shape) -> str:
    kinds = (str(kind) for _, member in union.objects() for kind in member.allowed("kind"))
    return f"one of {', '.join(dict.fromkeys(kinds))}"


def _text(_: Shape, value: str) -> str:
    if not value.isprintable() or ".." in value.split("/"):
        raise _unexpected(value, SAFE_TEXT)
    return value


def _number(shape: Shape, value: Any) -> Any:
    def convert(given: Any) -> Any:
        return Quantity.from_json(given) if shape.type == "quantity" else given

    try:
        number = convert(value)
    except InvalidValue as error:
        raise _unexpected(value, expected(shape)) from error
    if shape.minimum is not None and not number >= convert(shape.minimum):
        raise _unexpected(value, f"at least {shape.minimum}")
    if shape.maximum is not None and not number <= convert(shape.maximum):
        raise _unexpected(value, f"at most {shape.maximum}")
    return number


def _list(shape: Shape, value: list[Any]) -> list[Any]:
    return [_within(f"[{index}]", shape.members[0], item) for index, item in enumerate(value)]


def _map(shape: Shape, value: dict[Any, Any]) -> dict[str, Any]:
    return {
        _within("key", Shape("str"), key): _within(str(key)[:60], shape.members[0], item)
        for key, item in value.items()
    }


def _object(shape: Shape, value: dict[Any, Any]) -> dict[str, Any]:
    for key in value:
        if key not in shape.fields:
            known = ", ".join(shape.fields) or "an empty object"
            raise ValueError(f"field {reprlib.repr(key)} is not known; use {known}")
    for name in shape.required:
        if name not in value:
            raise ValueError(f"field {name!r} is required")
    return {key: _within(key, shape.fields[key], item) for key, item in value.items()}


_READERS: Final[Mapping[str, Callable[[Shape, Any], Any]]] = {
    "str": _text,
    "int": _number,
    "float": _number,
    "quantity": _number,
    "list": _list,
    "map": _map,
    "object": _object,
}


def _within(name: str, shape: Shape, value: object) -> Any:
    try:
        return read(shape, value)
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from error


def _unexpected(value: object, wanted: str) -> ValueError:
    return ValueError(f"{reprlib.repr(value)} must be {wanted}")

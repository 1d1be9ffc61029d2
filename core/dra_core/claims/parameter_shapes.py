"""Describes which opaque parameters a driver accepts, from the types of its dataclasses.

The driver, the admission policy and ``dra lint`` all check parameters by a :class:`Shape`.
"""

from __future__ import annotations

import dataclasses
import enum
import types
import typing
from collections import abc
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Annotated, Any, Final, Literal

from dra_core.errors import InvalidValue
from dra_core.quantity import Quantity

#: Fields that say what an object is. Parameters may have them even if their dataclass does not.
TYPE_FIELDS: Final = ("kind", "apiVersion")
_SCALARS: Final[Mapping[object, str]] = {
    str: "str",
    int: "int",
    float: "float",
    bool: "bool",
    type(None): "null",
    Quantity: "quantity",
    Any: "any",
}
_TYPES: Final = (*_SCALARS.values(), "choice", "list", "map", "object", "union")
_NUMBERS: Final = ("int", "float", "quantity")
_SUPPORTED: Final = (
    "use str, int, float, bool, Quantity, Literal, an Enum, a dataclass, list[X], tuple[X, ...], "
    "dict[str, X], or a union of these"
)

Bound = int | float | str | None


@dataclass(frozen=True, slots=True)
class Parameter:
    """Sets the JSON name and the limits of a field in a driver's opaque parameters.

    Use it in an annotation, such as ``Annotated[int, Parameter("vlanID", 1, 4094)]``.
    """

    #: The field's name in JSON. Defaults to its Python name in camel case.
    name: str = ""
    #: The lowest allowed number or quantity. A quantity can be a string, such as ``"1Gi"``.
    minimum: int | float | str | None = None
    #: The highest allowed number or quantity, in the same form as ``minimum``.
    maximum: int | float | str | None = None


@dataclass(slots=True, eq=False)
class Shape:
    """What a JSON value may be. ``make`` turns the checked value into that of the vendor's type."""

    type: str
    #: Of a choice.
    values: list[Any] = field(default_factory=list)
    #: The alternatives of a union; for a list or map, the shape of its items.
    members: list[Shape] = field(default_factory=list)
    #: Of an object.
    fields: dict[str, Shape] = field(default_factory=dict)
    required: list[str] = field(default_factory=list)
    minimum: Bound = None
    maximum: Bound = None
    make: Callable[[Any], Any] = lambda value: value

    def allowed(self, name: str) -> list[Any]:
        """Returns the values that an object's field can have; empty if it can have any."""
        return self.fields[name].values if name in self.fields else []

    def objects(self) -> list[tuple[dict[str, list[Any]], Shape]]:
        """Returns the objects of a union, each with the values of the fields that choose it.

        The first one that fits counts. A field that is missing in the parameters fits.
        """
        found = [member for member in self.members if member.type == "object"]
        chosen = []
        for index, member in enumerate(found):
            kinds = member.allowed("kind")
            versioned = any(other.allowed("kind") == kinds for other in found[index + 1 :])
            names = TYPE_FIELDS[: 2 if versioned else 1]
            chosen.append(({n: member.allowed(n) for n in names if member.allowed(n)}, member))
        return chosen


@lru_cache(maxsize=64)
def _cached(kind: Any, _order: str) -> Shape:
    shape = _shape(kind, getattr(kind, "__name__", "CONFIG"), {})
    tops = shape.members if shape.type == "union" else [shape]
    if not all(top.type in ("object", "map") for top in tops):
        raise InvalidValue(f"parameters cannot be {kind!r}; use a dataclass, or a union of them")
    for top in tops:
        if top.type == "object":
            top.fields |= {name: Shape("str") for name in TYPE_FIELDS if name not in top.fields}
    return shape


def shape_of(kind: Any) -> Shape:
    """Returns the shape of a dataclass or a union of them. Raises InvalidValue for other types."""
    if not isinstance(kind, type) and typing.get_origin(kind) is None:
        raise InvalidValue(f"parameters cannot be {kind!r}; use a dataclass, or a union of them")
    return _cached(kind, repr(kind))  # Python considers A | B and B | A equal


def _shape(kind: Any, where: str, known: dict[type, Shape]) -> Shape:
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    if origin is Annotated:
        return _bounded(_shape(arguments[0], where, known), _details(kind), where)
    if origin in (types.UnionType, typing.Union):
        return _union(arguments, where, known)
    if origin is Literal or isinstance(kind, enum.EnumType):
        return _choice(arguments or list(kind), where)
    if (origin in (list, abc.Sequence) and arguments) or (
        origin is tuple and arguments[1:] == (...,)
    ):
        make = list if origin is list else tuple
        return Shape("list", members=[_shape(arguments[0], where, known)], make=make)
    if origin in (dict, abc.Mapping) and arguments[:1] == (str,):
        return Shape("map", members=[_shape(arguments[1], where, known)])
    return _plain(kind, where, known)


def _plain(kind: Any, where: str, known: dict[type, Shape]) -> Shape:
    if isinstance(kind, typing.NewType):
        return _shape(kind.__supertype__, where, known)
    if isinstance(kind, type) and kind in _SCALARS:
        return Shape(_SCALARS[kind])
    if isinstance(kind, type) and dataclasses.is_dataclass(kind):
        return known.get(kind) or _object(kind, known)
    name = kind.__name__ if isinstance(kind, type) else kind
    raise InvalidValue(f"{where} has the type {name}, which parameters cannot have; {_SUPPORTED}")


def _choice(options: typing.Sequence[Any], where: str) -> Shape:
    values = [option.value if isinstance(option, enum.Enum) else option for option in options]
    if not values or any(type(value) not in (str, int, bool, type(None)) for value in values):
        raise InvalidValue(f"{where} has the values {values}; use strings, integers or booleans")
    made = {(type(value), value): option for value, option in zip(values, options, strict=True)}
    return Shape("choice", values, make=lambda value: made[type(value), value])


def _details(kind: Any) -> Parameter:
    """Returns the Parameter of ``Annotated[X, …]``, also in ``Annotated[X, …] | None``."""
    if typing.get_origin(kind) is typing.Union:
        named = (found for part in typing.get_args(kind) if (found := _details(part)).name)
        return next(named, Parameter())
    notes = getattr(kind, "__metadata__", ())
    return next((note for note in notes if isinstance(note, Parameter)), Parameter())


def _bounded(shape: Shape, details: Parameter, where: str) -> Shape:
    bounds = [bound for bound in (details.minimum, details.maximum) if bound is not None]
    numbers = [
        s for s in (shape.members if shape.type == "union" else [shape]) if s.type in _NUMBERS
    ]
    if bounds and not numbers:
        raise InvalidValue(f"{where} has a minimum or maximum, but is no number or quantity")
    for number in numbers if bounds else ():
        number.minimum, number.maximum = details.minimum, details.maximum
        if problem := _wrong_bound(number):
            raise InvalidValue(f"{where} has the limit {problem}")
    return shape


def _wrong_bound(shape: Shape) -> str:
    allowed = {"int": (int,), "float": (int, float)}.get(shape.type, (int, float, str))
    for bound in (shape.minimum, shape.maximum):
        try:
            Quantity.from_json(bound)
        except InvalidValue as error:
            return f"{bound!r}: {error}"
        if bound is not None and type(bound) not in allowed:
            return f"{bound!r}; use a value of type {shape.type}"
    return ""


def _union(kinds: typing.Sequence[Any], where: str, known: dict[type, Shape]) -> Shape:
    union = Shape("union", members=[_shape(kind, where, known) for kind in kinds])
    objects = [(kind, known[kind]) for kind in known if known[kind] in union.members]
    if objects and any(member.type == "map" for member in union.members):
        raise InvalidValue(f"{where} is a union of a dataclass and a map; remove one")
    seen: dict[str, str] = {}
    for kind, shape in objects if len(objects) > 1 else ():
        if "kind" not in {f.name for f in dataclasses.fields(kind)}:
            shape.fields["kind"] = Shape("choice", [kind.__name__])
        identity = repr([shape.allowed(name) for name in TYPE_FIELDS])
        if seen.setdefault(identity, kind.__name__) != kind.__name__:
            raise InvalidValue(
                f"{where}: {seen[identity]} and {kind.__name__} have the same kind; give each its "
                f"own, as in: kind: Literal[{kind.__name__!r}]"
            )
    return union


def _object(kind: Any, known: dict[type, Shape]) -> Shape:
    try:
        hints = typing.get_type_hints(kind, include_extras=True)
    except (NameError, TypeError) as error:
        raise InvalidValue(f"cannot resolve the types of {kind.__name__}: {error}") from error
    names: dict[str, str] = {}

    def make(values: Mapping[str, Any]) -> Any:
        return kind(**{names[key]: value for key, value in values.items() if key in names})

    shape = known[kind] = Shape("object", make=make)
    for item in dataclasses.fields(kind):
        if not item.init:
            continue
        first, *others = item.name.split("_")
        name = _details(hints[item.name]).name or first + "".join(map(str.capitalize, others))
        if names.setdefault(name, item.name) != item.name:
            raise InvalidValue(f"{kind.__name__} has two fields that are {name!r} in JSON")
        shape.fields[name] = _shape(hints[item.name], f"{kind.__name__}.{item.name}", known)
        if item.default is dataclasses.MISSING and item.default_factory is dataclasses.MISSING:
            shape.required.append(name)
    return shape


def to_json(shape: Shape, within: tuple[Shape, ...] = ()) -> dict[str, Any]:
    """Returns the shape as plain data. Where a dataclass contains itself, any value is allowed."""
    if shape in within:
        return {"type": "any"}
    within += (shape,)
    data = {
        "type": shape.type,
        "values": shape.values,
        "members": [to_json(member, within) for member in shape.members],
        "fields": {name: to_json(item, within) for name, item in shape.fields.items()},
        "required": shape.required,
        "minimum": shape.minimum,
        "maximum": shape.maximum,
    }
    return {key: value for key, value in data.items() if value or value == 0}


def from_json(data: Any) -> Shape:
    """Reads the result of :func:`to_json`. Raises InvalidValue for other data."""
    try:
        shape = Shape(
            data["type"],
            list(data.get("values", ())),
            [from_json(member) for member in data.get("members", ())],
            {name: from_json(item) for name, item in data.get("fields", {}).items()},
            [str(name) for name in data.get("required", ())],
            data.get("minimum"),
            data.get("maximum"),
        )
    except (AttributeError, KeyError, TypeError) as error:
        raise InvalidValue(f"not a description of parameters: {error!r}") from error
    empty = shape.type in ("list", "map", "union") and not shape.members
    if shape.type not in _TYPES or empty or _wrong_bound(shape):
        raise InvalidValue(f"not a description of parameters: type {shape.type!r}")
    return shape


def expected(shape: Shape) -> str:
    """Completes the sentence "the value must be …"."""
    if shape.type == "union":
        return " or ".join(dict.fromkeys(map(expected, shape.members)))
    if shape.type == "choice":
        return f"one of {', '.join(map(str, shape.values))}"
    words = {"list": "a list", "map": "an object", "object": "an object", "null": "null"}
    words["quantity"] = "a quantity such as 4Gi"
    return words.get(shape.type, f"a value of type {shape.type}")

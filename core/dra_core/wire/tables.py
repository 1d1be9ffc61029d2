"""How each type of resource.k8s.io/v1 is read and written, derived from :mod:`dra_core.model`.

The JSON name of a field is its Python name in camel case, apart from :data:`_JSON_NAMES`. A field
without a default is required. To support a new API field, add it to the dataclass and to
:mod:`dra_core.validation.api_fields`.
"""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Mapping
from datetime import datetime
from types import NoneType
from typing import Any, Final, get_args, get_origin, get_type_hints

from dra_core.model import claims, objects, requests, slices, taints
from dra_core.model.devices import AttributeValue, Device, RawAttribute, Version
from dra_core.model.nodes import NodeSelector
from dra_core.quantity import Quantity
from dra_core.wire.codec import (
    ANYTHING,
    BOOL,
    INT,
    JSON,
    QUANTITY,
    STRING,
    TIME,
    Codec,
    Field,
    ListOf,
    MapOf,
    Record,
    wrong_type,
)

_JSON_NAMES: Final = {
    "maximum": "max",
    "minimum": "min",
    "node_allocatable": "nodeAllocatableResources",
    "node_allocatable_136": "nodeAllocatableResourceMappings",
    "selector": "deviceSelector",
    "share_id": "shareID",
    "slice_count": "resourceSliceCount",
    "terms": "nodeSelectorTerms",
}
_SCALARS: Final[Mapping[str, type]] = {"string": str, "int": int, "bool": bool, "version": str}
_KEYS: Final[Mapping[type, str]] = {bool: "bool", int: "int", str: "string", Version: "version"}


class _Attribute:
    """A JSON object whose only key names the type, e.g. ``{"ints": [1, 2]}``."""

    def read(self, data: object, where: str) -> AttributeValue:
        if not isinstance(data, Mapping):
            raise wrong_type(where, data, "an object")
        key = next(iter(data), "")
        kind = key if key in _SCALARS else key.removesuffix("s")
        if len(data) != 1 or kind not in _SCALARS or data[key] == []:
            return RawAttribute(data)
        if key == kind and type(data[key]) is _SCALARS[kind]:  # nearly all attributes
            return Version(data[key]) if kind == "version" else data[key]
        values = [data[key]] if key == kind else data[key]
        if not isinstance(values, list) or any(type(v) is not _SCALARS[kind] for v in values):
            raise wrong_type(where, data[key], f"a value of type {key!r}")
        found: Any = tuple(Version(v) if kind == "version" else v for v in values)
        value: AttributeValue = found[0] if key == kind else found
        return value

    def write(self, value: AttributeValue) -> JSON:
        if isinstance(value, RawAttribute):
            return dict(value.data)
        if isinstance(value, tuple):
            return {f"{_KEYS[type(value[0])]}s": [_text(item) for item in value]}
        return {_KEYS[type(value)]: _text(value)}


def _text(value: object) -> object:
    return value.text if isinstance(value, Version) else value


class _Selector:
    def read(self, data: object, where: str) -> requests.DeviceSelector:
        if not isinstance(data, Mapping):
            raise wrong_type(where, data, "an object")
        others = {k: v for k, v in data.items() if k != "cel"}
        if data.get("cel") is None:
            return requests.DeviceSelector(None, others)
        cel = _CEL.read(data["cel"], f"{where}.cel")
        kept = {"cel": cel.unknown, **others} if cel.unknown else others
        return requests.DeviceSelector(cel.expression, kept)

    def write(self, value: requests.DeviceSelector) -> JSON:
        others = dict(value.unknown)
        cel = dict(others.pop("cel", {}))
        if value.expression is None:
            return others
        return {"cel": {"expression": value.expression, **cel}, **others}


_CEL: Final = Record(
    requests.DeviceSelector, (Field("expression", "expression", STRING, required=True),)
)
_CODECS: Final[Mapping[Any, Codec[Any]]] = {
    str: STRING,
    int: INT,
    bool: BOOL,
    datetime: TIME,
    Quantity: QUANTITY,
    Any: ANYTHING,
    AttributeValue: _Attribute(),
    requests.DeviceSelector: _Selector(),
}


def _codec(hint: Any) -> Codec[Any]:
    hint = getattr(hint, "__supertype__", hint)  # the type behind a NewType
    if hint in _CODECS:
        return _CODECS[hint]
    arguments = [argument for argument in get_args(hint) if argument not in (NoneType, ...)]
    if get_origin(hint) is tuple:
        return ListOf(_codec(arguments[0]))
    if get_origin(hint) is Mapping:
        return MapOf(_codec(arguments[1]))
    return _codec(arguments[0]) if arguments else _record(hint)


def _fields(model: type, *required: str) -> tuple[Field, ...]:
    """Fields named in ``required`` are required even if the dataclass has a default for them."""
    hints, missing = get_type_hints(model), dataclasses.MISSING
    return tuple(
        Field(
            field.name,
            _JSON_NAMES.get(field.name) or _camel_case(field.name),
            _codec(hints[field.name]),
            field.name in required or (field.default, field.default_factory) == (missing, missing),
        )
        for field in dataclasses.fields(model)
        if field.name != "unknown"
    )


def _camel_case(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(map(str.capitalize, others))


@functools.cache
def _record(model: type) -> Record[Any]:
    if model is requests.DeviceRequest:
        exactly = Record(requests.ExactRequest, _without("name", _fields(requests.ExactRequest)))
        subrequest = _without("adminAccess", _fields(requests.ExactRequest, "name"))
        name, *_ = _fields(model)
        alternatives = ListOf(Record(requests.ExactRequest, subrequest))
        return Record(
            model,
            (
                name,
                Field("exactly", "exactly", exactly),
                Field("first_available", "firstAvailable", alternatives),
            ),
        )
    return Record(model, _fields(model, *_REQUIRED.get(model, ())))


def _without(json_name: str, fields: tuple[Field, ...]) -> tuple[Field, ...]:
    return tuple(field for field in fields if field.json_name != json_name)


_REQUIRED: Final[Mapping[type, tuple[str, ...]]] = {
    requests.ClaimSpec: ("devices",),
    requests.DeviceClass: ("spec",),
}

#: The objects of the API group, by kind.
OBJECTS: Final[Mapping[str, Record[Any]]] = {
    "DeviceClass": _record(requests.DeviceClass),
    "DeviceTaintRule": _record(taints.DeviceTaintRule),
    "ResourceClaim": _record(claims.Claim),
    "ResourceClaimTemplate": _record(claims.ClaimTemplate),
    "ResourceSlice": _record(slices.ResourceSlice),
}
ALLOCATION: Final[Record[claims.Allocation]] = _record(claims.Allocation)
CLAIM_STATUS: Final[Record[claims.ClaimStatus]] = _record(claims.ClaimStatus)
CONDITION: Final[Record[objects.Condition]] = _record(objects.Condition)
DEVICE: Final[Record[Device]] = _record(Device)
DEVICE_STATUS: Final[Record[claims.DeviceStatus]] = _record(claims.DeviceStatus)
METADATA: Final[Record[objects.Metadata]] = _record(objects.Metadata)
NODE_SELECTOR: Final[Record[NodeSelector]] = _record(NodeSelector)
POOL: Final[Record[slices.ResourcePool]] = _record(slices.ResourcePool)
TAINT: Final[Record[taints.DeviceTaint]] = _record(taints.DeviceTaint)

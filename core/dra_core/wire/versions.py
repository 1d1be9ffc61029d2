"""Conversion between resource.k8s.io/v1 and older API versions.

v1beta2 has the same fields as v1. In v1beta1, the fields of a device are nested in ``basic``, and a
request has no ``exactly``: those fields are directly in the request. DeviceTaintRule has not
changed since v1alpha3.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from dra_core.errors import InvalidField, InvalidObject, shorten
from dra_core.schema.types import API_VERSIONS, KINDS
from dra_core.wire.codec import JSON

GROUP: Final = "resource.k8s.io"
V1: Final = f"{GROUP}/v1"

#: The known versions of each kind, newest first.
VERSIONS: Final[Mapping[str, tuple[str, ...]]] = {
    kind: tuple(dict.fromkeys(v for known in reversed(API_VERSIONS.values()) for v in known[kind]))
    for kind in sorted(KINDS)
}


def version_of(data: Mapping[str, Any]) -> str:
    """Returns the object's API version. Raises InvalidObject for an unknown kind or version."""
    kind, api = str(data.get("kind")), data.get("apiVersion")
    if kind not in VERSIONS:
        raise InvalidField("kind", f"{kind!r} is not one of: {', '.join(VERSIONS)}")
    group, _, version = str(api).partition("/")
    if group != GROUP or version not in VERSIONS[kind]:
        known = ", ".join(f"{GROUP}/{v}" for v in VERSIONS[kind])
        given = "(not set)" if api is None else shorten(api)
        raise InvalidField("apiVersion", f"{given} of a {kind} is not one of: {known}")
    return version


def to_v1(data: Mapping[str, Any]) -> JSON:
    if version_of(data) == "v1beta1":
        data = _each(data, _device_to_v1, _request_to_v1)
    return dict(data) | {"apiVersion": V1}


def from_v1(data: Mapping[str, Any], version: str) -> JSON:
    kind = str(data.get("kind"))
    if version not in VERSIONS.get(kind, ()):
        raise InvalidObject(f"API version {GROUP}/{version} has no kind {kind}")
    if version == "v1beta1":
        data = _each(data, _device_from_v1, _request_from_v1)
    return dict(data) | {"apiVersion": f"{GROUP}/{version}"}


Change = Callable[[JSON], JSON]


def _each(data: Mapping[str, Any], device: Change, request: Change) -> JSON:
    kind = data["kind"]
    if kind == "ResourceSlice":
        return dict(_at(data, ("spec", "devices"), device))
    if kind == "ResourceClaim":
        return dict(_at(data, ("spec", "devices", "requests"), request))
    if kind == "ResourceClaimTemplate":
        return dict(_at(data, ("spec", "spec", "devices", "requests"), request))
    return dict(data)


def _at(data: Any, path: tuple[str, ...], change: Change) -> Any:
    if not path:
        if not isinstance(data, list):
            return data
        return [change(dict(item)) if isinstance(item, Mapping) else item for item in data]
    if not isinstance(data, Mapping) or path[0] not in data:
        return data
    return dict(data) | {path[0]: _at(data[path[0]], path[1:], change)}


def _device_to_v1(device: JSON) -> JSON:
    basic = device.pop("basic", None)
    return device | dict(basic) if isinstance(basic, Mapping) else device


def _device_from_v1(device: JSON) -> JSON:
    name = {"name": device.pop("name")} if "name" in device else {}
    return {**name, "basic": device}


_OUTER: Final = ("name", "firstAvailable")


def _request_to_v1(request: JSON) -> JSON:
    outer = {key: request.pop(key) for key in _OUTER if key in request}
    return outer | ({"exactly": request} if request else {})


def _request_from_v1(request: JSON) -> JSON:
    exactly = request.pop("exactly", None)
    return request | dict(exactly) if isinstance(exactly, Mapping) else request

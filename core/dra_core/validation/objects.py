"""Validation of resource.k8s.io objects of any kind."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from dra_core.schema.servers import Server
from dra_core.schema.shapes import JSON
from dra_core.validation import claims, classes, slices, taint_rules
from dra_core.validation.problems import Path, Problem, invalid

_CREATE: Final[Mapping[str, Callable[[JSON, Server], list[Problem]]]] = {
    "DeviceClass": classes.validate_create,
    "DeviceTaintRule": taint_rules.validate_create,
    "ResourceSlice": slices.validate_create,
}
_CREATE_IN_NAMESPACE: Final = {
    "ResourceClaim": claims.validate_create,
    "ResourceClaimTemplate": claims.validate_template_create,
}


_UPDATE: Final[Mapping[str, Callable[[JSON, JSON, Server], list[Problem]]]] = {
    "DeviceClass": classes.validate_update,
    "DeviceTaintRule": taint_rules.validate_update,
    "ResourceClaim": claims.validate_update,
    "ResourceClaimTemplate": claims.validate_template_update,
    "ResourceSlice": slices.validate_update,
}


def validate_create(obj: JSON, server: Server, *, admin_namespace: bool = False) -> list[Problem]:
    """Returns why an API server would reject a new object.

    ``admin_namespace`` means that the namespace has the label that ``adminAccess`` requires.
    """
    if validate := _CREATE_IN_NAMESPACE.get(obj["kind"]):
        return validate(obj, server, admin_namespace=admin_namespace)
    return _CREATE[obj["kind"]](obj, server)


def validate_update(new: JSON, old: JSON, server: Server) -> list[Problem]:
    if new["kind"] != old["kind"]:
        detail = f"cannot replace a {old['kind']}: create a new object"
        return [invalid(Path("kind"), new["kind"], detail)]
    return _UPDATE[old["kind"]](new, old, server)

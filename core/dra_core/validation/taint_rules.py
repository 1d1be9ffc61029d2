"""Validation of DeviceTaintRules: create, update and status update."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from dra_core.schema.servers import Server
from dra_core.validation import (
    configurations,
    device_parts,
    gates,
    metadata,
    names,
    version_134,
    version_138,
)
from dra_core.validation.problems import Path, Problem, Problems, invalid, unique

KIND: Final = "DeviceTaintRule"
_SPEC: Final = Path("spec")

Object = Mapping[str, Any]


def validate_create(rule: Object, server: Server) -> list[Problem]:
    """Validates a new DeviceTaintRule. Ignores its status, as the API server does."""
    if wrong := gates.wrong_types(KIND, {**rule, "status": None}, server=server):
        return wrong
    spec = gates.drop_disabled(KIND, rule, None, server)["spec"]
    meta = gates.metadata_of(rule)
    return unique([*metadata.created_metadata(meta, server), *_spec(spec, None, server)])


def validate_update(new: Object, old: Object, server: Server) -> list[Problem]:
    if wrong := gates.wrong_types(KIND, {**new, "status": None}, old, server=server):
        return wrong
    if unversioned := _without_version(new):
        return unversioned
    meta = gates.metadata_of(new)
    spec = gates.drop_disabled(KIND, new, old, server)["spec"]
    before = gates.read(KIND, old, server)[0]["spec"]
    return unique(
        [
            *metadata.updated_metadata(meta, gates.metadata_of(old), server),
            *_spec(spec, before, server),
        ]
    )


def validate_status_update(new: Object, old: Object, server: Server) -> list[Problem]:
    if wrong := gates.wrong_types(KIND, {**new, "spec": None}, old, server=server):
        return wrong
    if unversioned := _without_version(new):
        return unversioned
    status = gates.drop_disabled(KIND, new, old, server, subresource="status")["status"]
    meta = gates.metadata_of(old)
    path = Path("status.conditions")
    return unique(
        [
            *metadata.updated_metadata(meta, meta, server),
            *configurations.conditions(status.get("conditions", ()), path, server),
        ]
    )


def _without_version(new: Object) -> list[Problem]:
    """Returns an error if an update through API version v1 has no ``resourceVersion``.

    The API server rejects such an update without any other validation.
    """
    meta = gates.metadata_of(new)
    if new.get("apiVersion") != "resource.k8s.io/v1" or meta.get("resourceVersion"):
        return []
    path = Path("metadata.resourceVersion")
    return [invalid(path, "", "must be the resourceVersion of the stored object")]


def _spec(spec: Object, old: Object | None, server: Server) -> Problems:
    selector, at = spec.get("deviceSelector", {}), _SPEC.child("deviceSelector")
    yield from device_parts.identity(selector, at)
    yield from version_138.selector(selector, at)
    if version_134.applies(server):
        if "deviceClassName" in selector:
            yield from names.class_name(selector["deviceClassName"], at.child("deviceClassName"))
        yield from configurations.selectors(
            selector.get("selectors", ()), at.child("selectors"), server
        )
        yield from version_134.taint(spec["taint"], _SPEC.child("taint"))
    stored = None if old is None else old["taint"]["effect"]
    yield from device_parts.taint(spec["taint"], _SPEC.child("taint"), stored_effect=stored)

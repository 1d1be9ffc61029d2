"""Validates new and updated ResourceClaims and ResourceClaimTemplates, apart from their status.

``admin_namespace`` means that the namespace has the label ``resource.kubernetes.io/admin-access:
"true"``. Without the label, the API server refuses ``adminAccess``.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from dra_core.schema import types
from dra_core.schema.servers import Server
from dra_core.schema.shapes import JSON, Shape
from dra_core.validation import declared, gates, metadata, requests, version_134
from dra_core.validation.problems import (
    ErrorType,
    Path,
    Problem,
    Problems,
    forbidden,
    unique,
)

CLAIM: Final = "ResourceClaim"
TEMPLATE: Final = "ResourceClaimTemplate"
ADMIN_LABEL: Final = "resource.kubernetes.io/admin-access"

Object = Mapping[str, Any]


def validate_create(
    claim: Object, server: Server, *, admin_namespace: bool = False
) -> list[Problem]:
    """Validates a new ResourceClaim. Ignores its status, as the API server does."""
    if wrong := gates.wrong_types(CLAIM, {**claim, "status": None}, server=server):
        return wrong
    spec = gates.drop_disabled(CLAIM, claim, None, server)["spec"]
    return unique(
        [
            *_admin_access(spec, admin_namespace),
            *metadata.created_metadata(gates.metadata_of(claim), server),
            *_spec(spec, server),
        ]
    )


def validate_update(new: Object, old: Object, server: Server) -> list[Problem]:
    new = {**new, "status": None}
    if wrong := gates.wrong_types(CLAIM, new, {**old, "status": None}, server=server):
        return wrong
    spec = gates.drop_disabled(CLAIM, new, old, server)["spec"]
    meta = gates.metadata_of(new)
    return unique(
        [
            *metadata.created_metadata(meta, server),
            *metadata.updated_metadata(meta, gates.metadata_of(old), server),
            *immutable(Path("spec"), types.RESOURCE_CLAIM_SPEC, spec, old.get("spec"), server),
            *(_spec(spec, server) if version_134.applies(server) else ()),
        ]
    )


def validate_template_create(
    template: Object, server: Server, *, admin_namespace: bool = False
) -> list[Problem]:
    if wrong := gates.wrong_types(TEMPLATE, template, server=server):
        return wrong
    spec = gates.drop_disabled(TEMPLATE, template, None, server)["spec"]
    return unique(
        [
            *_admin_access(spec["spec"], admin_namespace),
            *_template(template, spec, server),
            *_declared(spec["spec"], None, Path("spec.spec"), server),
        ]
    )


def validate_template_update(new: Object, old: Object, server: Server) -> list[Problem]:
    """Validates a template update. Like the API server, also revalidates the immutable spec."""
    if wrong := gates.wrong_types(TEMPLATE, new, old, server=server):
        return wrong
    spec = gates.drop_disabled(TEMPLATE, new, old, server)["spec"]
    before = gates.read(TEMPLATE, old, server)[0]["spec"]
    shape = types.KINDS[TEMPLATE].fields["spec"].shape
    meta = gates.metadata_of(new)
    return unique(
        [
            *_template(new, spec, server, stored=True),
            *metadata.updated_metadata(meta, gates.metadata_of(old), server),
            *immutable(Path("spec"), shape, spec, before, server),
            *_declared(spec["spec"], before["spec"], Path("spec.spec"), server),
        ]
    )


def immutable(path: Path, shape: Shape, new: Any, old: Any, server: Server) -> Problems:
    if not gates.equal(shape, new, old, server):
        detail = "is immutable: to change it, delete and recreate the object"
        yield Problem(str(path), ErrorType.INVALID, detail)


def _template(template: Object, spec: Object, server: Server, *, stored: bool = False) -> Problems:
    yield from metadata.created_metadata(gates.metadata_of(template), server)
    meta = dict(spec["metadata"])
    labels: JSON = {n: meta.pop(n) for n in ("labels", "annotations") if n in meta}
    for problem in metadata.updated_metadata(labels, {}, server):
        yield Problem(f"spec.{problem.field}", problem.type, problem.detail)
    for name in meta:
        # "uID" is how the server spells it.
        path = Path("spec.metadata").child("uID" if name == "uid" else name)
        yield forbidden(path, "must not be set: a template can have only labels and annotations")
    devices, at = spec["spec"]["devices"], Path("spec.spec.devices")
    yield from requests.device_problems(devices, at, server, stored=stored)


def _spec(spec: Object, server: Server) -> Problems:
    yield from requests.device_problems(spec["devices"], Path("spec.devices"), server)
    yield from _declared(spec, None, Path("spec"), server)


def _declared(spec: Object, old: Object | None, path: Path, server: Server) -> Problems:
    if server.minor >= 37:
        before = old["devices"] if old else None
        yield from declared.device_problems(spec["devices"], before, path.child("devices"), server)


def _admin_access(spec: Object, allowed: bool) -> Problems:
    """Reports the first request that uses ``adminAccess`` in a namespace that forbids it.

    The reported path starts with ``spec.devices``, even for a ResourceClaimTemplate.
    """
    for number, request in enumerate(spec["devices"]["requests"]):
        if not allowed and request.get("exactly", {}).get("adminAccess"):
            path = Path("spec.devices.requests").index(number).child("adminAccess")
            yield forbidden(path, f"needs the label {ADMIN_LABEL}: 'true' on the namespace")
            return

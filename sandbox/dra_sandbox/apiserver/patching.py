"""Applies the patch of a PATCH request. The media type of the request selects the algorithm."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from dra_sandbox.apiserver import statuses
from dra_sandbox.apiserver.defaults import now
from dra_sandbox.apiserver.openapi import Types
from dra_sandbox.apiserver.patches import apply, merge, strategic
from dra_sandbox.apiserver.patches.errors import ApplyConflict, InvalidPatch
from dra_sandbox.apiserver.registry import Target, WriteOptions
from dra_sandbox.apiserver.requests import parse_body
from dra_sandbox.apiserver.schema import JSON

APPLY: Final = "application/apply-patch+yaml"
#: The only type of patch after which kube-apiserver does not check the object's ``kind``.
_STRATEGIC: Final = "application/strategic-merge-patch+json"


def patched(types: Types, target: Target, old: JSON, body: bytes, media_type: str) -> JSON:
    """Apply a patch of any type except server-side apply. Raises StatusError if the patch fails."""
    patches: Mapping[str, Callable[[JSON, Any], JSON]] = {
        "application/json-patch+json": merge.json_patch,
        "application/merge-patch+json": merge.merge_patch,
        _STRATEGIC: partial(strategic.strategic_merge, types, target.resource.gvk),
    }
    if media_type not in patches:
        raise statuses.unsupported_media_type([*patches, APPLY])
    try:
        new = patches[media_type](old, parse_body(body))
    except InvalidPatch as error:
        raise _status_error(error) from error
    kind = new.get("kind"), new.get("apiVersion")
    if kind != (old["kind"], old["apiVersion"]) and media_type != _STRATEGIC:
        resource = target.resource
        detail = f"the patch changes the kind of the object to {kind[0]} of {kind[1]}"
        raise statuses.undecodable(resource.kind, resource.version, detail, patched=True)
    return new


def _status_error(error: InvalidPatch) -> statuses.StatusError:
    reasons = {400: "BadRequest", 422: "Invalid"}
    return statuses.StatusError(error.status, reasons.get(error.status, ""), str(error))


def applied(
    types: Types, target: Target, live: JSON | None, config: JSON, options: WriteOptions
) -> JSON:
    """Returns the object after server-side apply. Raises StatusError (409) for a conflict."""
    try:
        return apply.apply(
            types,
            target.resource.gvk,
            live,
            config,
            options.manager,
            force=options.force,
            subresource=target.subresource,
            now=now(),
        )
    except ApplyConflict as error:
        causes = [
            {
                "reason": "FieldManagerConflict",
                "message": f"conflict with {cause.manager}",
                "field": cause.field,
            }
            for cause in error.causes
        ]
        raise statuses.StatusError(409, "Conflict", str(error), causes=causes) from error
    except InvalidPatch as error:
        raise _status_error(error) from error

"""Writes conditions of devices into the status of a ResourceClaim, by server-side apply."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from dra_core.errors import ApiForbidden, ApiInvalid
from dra_service.kube.client import APPLY, JSON, ApiClient


def manager(program: str, owner: Sequence[str]) -> str:
    return f"dragoman-{program}-{hashlib.sha256('/'.join(owner).encode()).hexdigest()[:16]}"


def apply(
    api: ApiClient,
    path: str,
    patch: JSON,
    program: str,
    owner: Sequence[str],
    *,
    force: bool = False,
) -> JSON:
    """Patch the status of a claim with server-side apply.

    The name of the field manager is derived from ``owner``, e.g. from a device name. A patch for
    one owner thus keeps the conditions of other owners. Raises ApiConflict if the claim has
    changed, or if another field manager owns the condition and ``force`` is not set.
    """
    query = {"fieldManager": manager(program, owner), "force": str(force).lower()}
    try:
        return api.request("PATCH", f"{path}/status", query, patch, content=APPLY)
    except ApiInvalid as error:
        # The API server answers 422, not 403, if RBAC forbids writing a driver's conditions.
        if "is forbidden" in str(error).lower() or "forbidden:" in str(error).lower():
            raise ApiForbidden(str(error)) from error
        raise

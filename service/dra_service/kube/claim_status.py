"""Writes conditions and data of devices into the status of a ResourceClaim.

A write is a server-side apply, which keeps the entries of other writers and detects conflicts. But
a claim can hold JSON as its client sent it: opaque parameters, and the ``data`` of other drivers.
An apply encodes that JSON anew, and the API server, which compares it byte by byte, then refuses
the change (kubernetes/kubernetes#73655). Such a claim is updated as protobuf instead.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.errors import ApiConflict, ApiError, ApiForbidden, ApiInvalid
from dra_service.kube.client import APPLY, JSON, ApiClient


class UpdateForbidden(ApiForbidden):
    """Raised if a claim refuses patches, and the program lacks the right to update it."""


@dataclass(frozen=True, slots=True)
class Writer:
    """A program that writes the status of claims."""

    name: str
    #: The prefix of its verbs on ``resourceclaims/driver``.
    scope: str

    def manager(self, owner: Sequence[str]) -> str:
        digest = hashlib.sha256("/".join(owner).encode()).hexdigest()
        return f"dragoman-{self.name}-{digest[:16]}"

    def rights(self, verb: str, driver: str) -> str:
        return (
            f"the verb {verb} on resourceclaims/status, and {self.scope}:{verb} on "
            f"resourceclaims/driver (resourceNames: {driver})"
        )


DRIVER: Final = Writer("driver", "associated-node")
OPERATOR: Final = Writer("binding", "arbitrary-node")


def write(
    api: ApiClient,
    path: str,
    patch: JSON,
    writer: Writer,
    owner: Sequence[str],
    *,
    force: bool = False,
) -> JSON:
    """Write the entries of an apply patch to the claim at ``path``, and return the claim.

    ``owner`` begins with the name of the driver, and names the field manager. A patch for one owner
    thus keeps what other owners have written. Raises ApiConflict if the claim has changed, or if
    another field manager owns a condition and ``force`` is not set.
    """
    manager = writer.manager(owner)
    # The API server tells only ten managers of updates apart, so all conditions share one.
    updater = manager if force else f"dragoman-{writer.name}"
    update = _Update(api, path, writer, driver=owner[0], manager=updater)
    query = {"fieldManager": manager, "force": str(force).lower()}
    try:
        claim = api.request("PATCH", f"{path}/status", query, patch, content=APPLY)
    except (ApiConflict, ApiInvalid) as error:
        if updated := update.after_refusal(patch, error):
            return updated
        if _is_forbidden(error):
            raise ApiForbidden(str(error)) from error
        raise
    if force and update.owns_fields_of(claim):  # an apply does not remove these
        return update.send({**patch, "metadata": claim["metadata"]}) or claim
    return claim


@dataclass(frozen=True, slots=True)
class _Update:
    api: ApiClient
    path: str
    writer: Writer
    driver: str
    manager: str

    def after_refusal(self, patch: JSON, error: ApiConflict | ApiInvalid) -> JSON | None:
        """Update the claim if stored JSON is why the apply was refused. Otherwise returns None.

        The server looks for conflicts before it validates. So a 422 proves that no other manager
        owns the fields, and after the first update each apply conflicts with that update.
        """
        if isinstance(error, ApiConflict):
            managers = set(re.findall(r'conflicts? with "([^"]*)"', str(error)))
            return self.send(patch) if managers == {self.manager} else None
        if any(field == "status.allocation" for field, _ in error.causes):
            return self.send(patch)
        if _is_forbidden(error) and self._has_data_of_others():
            return self.send(patch)
        return None

    def _has_data_of_others(self) -> bool:
        entries = (self.api.get(self.path).get("status") or {}).get("devices") or ()
        return any("data" in entry and entry["driver"] != self.driver for entry in entries)

    def owns_fields_of(self, claim: JSON) -> bool:
        for item in (claim.get("metadata") or {}).get("managedFields") or ():
            if item.get("manager") == self.manager and item.get("operation") == "Update":
                return True
        return False

    def send(self, patch: JSON) -> JSON | None:
        """Returns the updated claim, or None if the server does not speak protobuf."""
        from dra_service.kube import stored_claim  # noqa: PLC0415 - most claims need no protobuf

        try:
            return stored_claim.update(self.api, self.path, patch, self.manager)
        except (ApiForbidden, ApiInvalid) as error:
            if not _is_forbidden(error):
                raise
            raise UpdateForbidden(
                "the API server refuses a patch of this claim, because it would encode the claim's "
                "opaque parameters or another driver's data anew; give the service account "
                f"{self.writer.rights('update', self.driver)}: {error.detail}"
            ) from error


def _is_forbidden(error: ApiError) -> bool:
    """The API server answers 422, not 403, if RBAC forbids writing a driver's entries."""
    if isinstance(error, ApiForbidden):
        return True
    text = str(error).lower()
    return isinstance(error, ApiInvalid) and ("is forbidden" in text or "forbidden:" in text)

"""Finds out which numbers of devices a driver accepts in a claim.

If the user's request is for several devices, the driver may hand them out only together. Call these
functions while no claim is allocated.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from dra_core.errors import counted
from dra_core.model.devices import DeviceId
from dra_sandbox.checks.claims import Request
from dra_sandbox.checks.outcomes import NotApplicable
from dra_sandbox.checks.trial import Trial


def accepts(
    trial: Trial, *requests: Request | Mapping[str, Any], only: Collection[DeviceId] | None = None
) -> bool:
    """Returns False if the driver refuses such a claim, but prepares that of the user."""
    usual = trial.settings.request
    if usual.get("allocationMode") != "All" and usual.get("count") in (None, 0, 1):
        return True
    claim = trial.allocate(*requests, only=only)
    is_refused = trial.refuses(claim)
    trial.end(claim)
    if is_refused:  # a driver that refuses every claim fails here
        trial.end(trial.prepare(trial.allocate()).claim)
    return not is_refused


def need(trial: Trial, count: int) -> None:
    """Raises NotApplicable unless a claim can have so many devices."""
    if not accepts(trial, {"count": count}):
        devices = counted(count, "device")
        raise NotApplicable(f"it needs a claim with {devices}, which the driver refuses")

"""Waits for the rules of returned devices to go, and says why they stay.

Kubernetes deletes the rules of a deleted DeviceMaintenance, and the operator those of a removed
item.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Final

from dra_cli import terminal
from dra_cli.commands.drain.setup import list_maintenances, read_taints
from dra_core.control.maintenance import RULE_FAILED, Maintenance, Phase
from dra_core.model.devices import DeviceId
from dra_core.wire import JSON
from dra_core.wire.pods import is_deleting

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: Seconds between requests.
_POLL: Final = 0.5
#: Seconds without progress after which the command gives up on the garbage collector.
_NO_COLLECTOR: Final = 90.0
#: Seconds without progress after which the command gives up on the operator. A standby replica
#: takes over in less time.
_NO_OPERATOR: Final = 30.0


def wait_untainted(client: ApiClient, leaving: Mapping[str, Collection[DeviceId]]) -> bool:
    """Waits until the devices have lost their maintenance taints. Returns False on timeout.

    ``leaving`` has the devices by the name of their maintenance.
    """
    for stored in _read(client, leaving).values():
        text = _describe_finalizers(stored) if stored else ""
        if text:
            terminal.notice(text)
    fewest = math.inf
    progressed_at = time.monotonic()
    while remaining := [name for d, name in read_taints(client) if d in leaving.get(name, ())]:
        if len(remaining) < fewest:
            fewest = len(remaining)
            progressed_at = time.monotonic()
        stalled = time.monotonic() - progressed_at
        if stalled >= _NO_OPERATOR:
            owners = _read(client, remaining).values()
            awaits_operator = all(owner and not is_deleting(owner) for owner in owners)
            if stalled >= _NO_COLLECTOR or awaits_operator:
                for text in dict.fromkeys(map(_why_tainted, owners)):
                    terminal.notice(text)
                return False
        time.sleep(_POLL)
    return True


def _read(client: ApiClient, names: Collection[str]) -> dict[str, JSON | None]:
    """Returns each named maintenance, or None for one that no longer exists."""
    existing = {item["metadata"]["name"]: item for item in list_maintenances(client)}
    return {name: existing.get(name) for name in names}


def _why_tainted(stored: JSON | None) -> str:
    """Explains why a maintenance's rules still exist. ``stored`` is None if it is gone."""
    if stored and not is_deleting(stored):
        maintenance = Maintenance.read(stored)
        return (
            f"the devices are removed from DeviceMaintenance {maintenance.name}, but stay out "
            f"until dra-operator deletes their DeviceTaintRules; {_operator_advice(maintenance)}"
        )
    if stored and (text := _describe_finalizers(stored)):
        return text
    return (
        "the DeviceTaintRules were not deleted; run dra doctor, or check that "
        "kube-controller-manager is running, and that no admission policy, webhook or finalizer "
        "blocks their deletion; Kubernetes may take minutes to try again"
    )


def _operator_advice(maintenance: Maintenance) -> str:
    status = maintenance.status
    if status.get("observedGeneration") != maintenance.generation:
        return "check that dra-operator is running"
    if status["phase"] == Phase.REFUSED.value:
        return f"it reports: {status['message']}"
    for text in status.get("details", ()):
        if text.startswith(RULE_FAILED):
            return f"it reports: {text}"
    return "check the log of dra-operator"


def _describe_finalizers(stored: JSON) -> str:
    """Returns a message if finalizers delay the maintenance's deletion, and otherwise ""."""
    metadata = stored["metadata"]
    if not (is_deleting(stored) and metadata.get("finalizers")):
        return ""
    return (
        f"devicemaintenance/{metadata['name']} keeps its devices out until the finalizer "
        f"{', '.join(metadata['finalizers'])} is removed; check that its controller is running"
    )

"""The status of a DeviceMaintenance."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from dra_core.control.maintenance import Maintenance, Phase
from dra_core.wire import JSON
from dra_service.kube.events import truncate

MAX_DETAILS: Final = 20


@dataclass(frozen=True, slots=True)
class Report:
    """The new status of a DeviceMaintenance. If ``evicting`` is None, that field is not changed."""

    phase: Phase
    message: str
    details: Sequence[str] = ()
    evicting: Collection[str] | None = None


def status(
    maintenance: Maintenance, report: Report, devices: int, pods: int, now: datetime
) -> JSON:
    drained, message = str(report.phase is Phase.DONE), truncate(report.message)
    before = maintenance.status
    unchanged = (c for c in before.get("conditions", ()) if c["status"] == drained)
    condition = {
        "lastTransitionTime": now.strftime("%Y-%m-%dT%H:%M:%SZ"),
        **next(unchanged, {}),
        "type": "Drained",
        "status": drained,
        "reason": report.phase.value,
        "message": message,
        "observedGeneration": maintenance.generation,
    }
    evicting = before.get("evicting", ()) if report.evicting is None else report.evicting
    return {
        "observedGeneration": maintenance.generation,
        "phase": report.phase.value,
        "message": message,
        "devices": devices,
        "pods": pods,
        "details": [truncate(text) for text in report.details[:MAX_DETAILS]],
        "evicting": sorted(evicting),
        "evicted": bool(evicting or before.get("evicted")),
        "answered": maintenance.asked,
        "conditions": [condition],
    }

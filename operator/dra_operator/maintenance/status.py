"""The status of a DeviceMaintenance."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from dra_core.control.maintenance import Maintenance, Phase
from dra_core.model.reduced import Pod
from dra_core.wire import JSON
from dra_core.wire.metadata import next_condition
from dra_service.kube.events import truncate

MAX_DETAILS: Final = 20
EVICTED_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class Report:
    """The new status of a DeviceMaintenance. If ``evicting`` is None, that field is not changed."""

    phase: Phase
    message: str
    details: Sequence[str] = ()
    evicting: Collection[str] | None = None


def status(
    maintenance: Maintenance, report: Report, devices: int, pods: Sequence[Pod], now: datetime
) -> JSON:
    """Returns the complete new status, from a report and the previous status."""
    message = truncate(report.message)
    before = maintenance.status
    is_drained = report.phase is Phase.DONE
    condition = next_condition(
        before, "Drained", now, is_true=is_drained, reason=report.phase.value, message=message
    )
    condition["observedGeneration"] = maintenance.generation
    evicting = before.get("evicting", ()) if report.evicting is None else report.evicting
    data: JSON = {
        "observedGeneration": maintenance.generation,
        "phase": report.phase.value,
        "message": message,
        "devices": devices,
        "pods": len(pods),
        "details": [truncate(text) for text in report.details[:MAX_DETAILS]],
        "evicting": sorted(evicting),
        "evicted": _has_evicted(before, pods, evicting),
        "answered": maintenance.asked,
        "conditions": [condition],
    }
    if maintenance.policy:
        data["evictedPods"] = _evicted_pods(before.get("evictedPods", ()), pods, evicting)
    return data


def _has_evicted(before: Mapping[str, Any], pods: Sequence[Pod], evicting: Collection[str]) -> bool:
    """Returns whether the drain has ever evicted a pod. A refused eviction does not count."""
    running = {pod.uid for pod in pods if not pod.deleting}
    begun = {*before.get("evicting", ()), *evicting}
    return bool(before.get("evicted") or begun - running)


def _evicted_pods(
    before: Sequence[JSON], pods: Sequence[Pod], evicting: Collection[str]
) -> list[JSON]:
    """Returns ``status.evictedPods``, for the history of a repair.

    Pods that Kubernetes evicts for a NoExecute taint count too; refused evictions do not.
    """
    by_uid = {item["uid"]: item for item in before}
    for pod in pods:
        if pod.uid in evicting or pod.evicted:
            by_uid[pod.uid] = {"namespace": pod.namespace, "name": pod.name, "uid": pod.uid}
            if pod.controller:
                by_uid[pod.uid]["owner"] = f"{pod.controller}/{pod.controller_name}"
        elif not pod.deleting:
            by_uid.pop(pod.uid, None)
    return list(by_uid.values())[:EVICTED_MAX]

"""Finds the devices that the kubelet reports as Unhealthy in the status of pods, for any driver."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import listed
from dra_core.model.devices import DeviceId
from dra_core.wire import JSON, reduced
from dra_core.wire.model_codecs import ALLOCATION


@dataclass(frozen=True, slots=True)
class Report:
    """A pod's report that one of ``devices`` is unhealthy.

    ``devices`` is empty if the claim is not known.
    """

    pod: str
    devices: tuple[DeviceId, ...]
    resource_id: str
    message: str

    @property
    def subject(self) -> str:
        if len(self.devices) > 1:
            return f"one of the devices {listed(map(str, self.devices))}"
        return f"device {self.devices[0] if self.devices else self.resource_id}"

    @property
    def state(self) -> str:
        return f"Unhealthy: {self.message}" if self.message else "Unhealthy"


def of_pod(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Report]:
    namespace = pod["metadata"].get("namespace") or "default"
    for entry in reduced.unhealthy(pod):
        claim = cluster.find("ResourceClaim", namespace, entry.claim) or {}
        allocation = (claim.get("status") or {}).get("allocation") or {}
        results = ALLOCATION.read(allocation, "status.allocation").devices.results
        name = f"{namespace}/{pod['metadata']['name']}"
        yield Report(name, tuple(entry.candidates(results)), entry.resource_id, entry.message)


def reports(cluster: ClusterSnapshot) -> Iterator[Report]:
    for pod in cluster.objects.get("Pod", {}).values():
        yield from of_pod(pod, cluster)


def notes(cluster: ClusterSnapshot) -> dict[DeviceId, str]:
    """Returns a remark for each device that is, or may be, unhealthy."""
    by_device = {}
    # The most specific report comes last, and so replaces the others.
    for report in sorted(reports(cluster), key=lambda report: -len(report.devices)):
        note = report.state
        if len(report.devices) > 1:
            note = f"this or another device of its claim is {report.state}"
        for device in report.devices:
            by_device[device] = note
    return by_device

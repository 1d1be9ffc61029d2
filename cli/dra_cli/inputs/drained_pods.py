"""Finds out whether a drain is risky enough to ask the user first."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final

from dra_core.control import eviction
from dra_core.errors import ApiForbidden
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import Pod
from dra_core.wire import reduced
from dra_service.kube.snapshots import CORE, RESOURCES, list_objects

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: How many pods a message names at most.
_LISTED_MAX: Final = 5


def risks(client: ApiClient, devices: Collection[DeviceId]) -> list[str]:
    """Returns a sentence for each reason to ask before draining the devices. Raises ApiError."""
    try:
        used = _devices_by_pod(client)
    except ApiForbidden as error:
        return [f"cannot tell which pods would be evicted: {error}"]
    evicted = [pod for pod, in_use in used.items() if not in_use.isdisjoint(devices)]
    reasons = []
    if len(evicted) > max(1, len(used) / 2):
        reasons.append(f"{len(evicted)} of the {len(used)} pods that use devices would be evicted")
    if lost := sorted(str(pod) for pod in evicted if not pod.controller):
        more = f" and {len(lost) - _LISTED_MAX} more" if len(lost) > _LISTED_MAX else ""
        reasons.append(f"no controller recreates these pods: {', '.join(lost[:_LISTED_MAX])}{more}")
    return reasons


def users(client: ApiClient, devices: Collection[DeviceId]) -> list[Pod]:
    """Returns the pods that use any of the devices and can be evicted. Raises ApiError."""
    used = _devices_by_pod(client)
    return sorted((pod for pod, in_use in used.items() if not in_use.isdisjoint(devices)), key=str)


def _devices_by_pod(client: ApiClient) -> dict[Pod, set[DeviceId]]:
    """Returns the devices that each evictable pod uses, except through admin access."""
    listed = list_objects(client, f"{RESOURCES}/resourceclaims", "ResourceClaim")
    claims = {(claim.namespace, claim.name): claim for claim in map(reduced.claim, listed)}
    pods = filter(reduced.has_claims, list_objects(client, f"{CORE}/pods", "Pod"))
    devices_by_pod: dict[Pod, set[DeviceId]] = {}
    for pod in map(reduced.pod, pods):
        for reference in pod.claims:
            claim = claims.get((pod.namespace, reference.name))
            if not claim:
                continue
            devices = {result.device_id for result in claim.results if not result.admin_access}
            if devices and not eviction.reason_not_evicted(claim, pod):
                devices_by_pod.setdefault(pod, set()).update(devices)
    return devices_by_pod

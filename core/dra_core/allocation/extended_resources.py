"""Extended resources, such as ``example.com/gpu``, that are backed by a DeviceClass."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from dra_core import times
from dra_core.allocation.nodes import container_requests
from dra_core.model.requests import DeviceClass
from dra_core.wire import JSON

#: Each DeviceClass also backs the extended resource with this prefix and the class's name.
_PREFIX: Final = "deviceclass.resource.kubernetes.io/"


def request_mappings(pod: JSON, classes: Mapping[str, DeviceClass]) -> list[tuple[JSON, JSON]]:
    """Converts a pod's requests for extended resources to device requests, like kube-scheduler.

    Each device request comes with its item of ``extendedResourceClaimStatus.requestMappings``.
    """
    found = []
    containers = [*(pod["spec"].get("initContainers") or []), *pod["spec"]["containers"]]
    for index, container in enumerate(containers):
        amounts = container_requests(container)
        for place, resource in enumerate(sorted(amounts)):
            device_class = _backing(resource, classes.values())
            count = amounts[resource].value()
            if device_class is None or count == 0:
                continue
            name = f"container-{index}-request-{place}"
            exactly = {
                "deviceClassName": device_class.metadata.name,
                "allocationMode": "ExactCount",
                "count": count,
            }
            fixed = device_class.spec.unknown.get("extendedResourceRequest") or {}
            if fixed.get("capacity"):
                exactly["capacity"] = fixed["capacity"]
            mapping = {
                "containerName": container["name"],
                "resourceName": resource,
                "requestName": name,
            }
            found.append(({"name": name, "exactly": exactly}, mapping))
    return found


def _backing(resource: str, classes: Iterable[DeviceClass]) -> DeviceClass | None:
    """Returns the newest DeviceClass that provides the resource; on a tie, the first by name."""
    found = [
        item
        for item in classes
        if resource in (item.spec.extended_resource_name, _PREFIX + item.metadata.name)
    ]
    found.sort(key=lambda item: item.metadata.name)
    return max(found, key=lambda c: c.metadata.creation_timestamp or times.FIRST, default=None)

"""Extended resources, such as ``example.com/gpu``, that are backed by a DeviceClass."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Final

from dra_core import times, wire
from dra_core.allocation.nodes import container_requests
from dra_core.allocation.reasons import Code, Finding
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


def dropped_name(
    resource: str, pod: JSON, classes: Mapping[str, DeviceClass], *, drops: bool
) -> Finding | None:
    """Explains a resource without a class, if the API server ``drops`` the field or once did.

    If it still does, ``facts`` has the ResourceClaimTemplate to use instead.
    """
    applied = [name for name, item in classes.items() if _applied_name(item) == resource]
    short = resource.rpartition("/")[2]
    names = (short, f"host-{short}", f"{short}.{resource.partition('/')[0]}")
    alike = [n for n in names if n in classes and not classes[n].spec.extended_resource_name]
    found = next(iter([*applied, *alike]), "")
    if not drops:
        text = (
            f"DeviceClass {found} lacks extendedResourceName {resource}; a cluster before 1.36 "
            "drops that field, so apply or upgrade the class again"
        )
        facts = {"resource": resource, "class": found}
        return Finding(Code.EXTENDED_RESOURCE_DROPPED, text, facts) if found else None
    advice = f"class {found}" if found else "the class of these devices (kubectl get deviceclasses)"
    text = (
        f"no device plugin offers {resource}, and this cluster drops extendedResourceName of "
        f"DeviceClasses (feature gate DRAExtendedResource); use a ResourceClaim with {advice}"
    )
    label = re.sub(r"[^a-z0-9]+", "-", short.lower()).strip("-")
    containers = [*(pod["spec"].get("initContainers") or []), *pod["spec"]["containers"]]
    amounts = [container_requests(container).get(resource) for container in containers]
    count = max((amount.value() for amount in amounts if amount is not None), default=1)
    request = {"name": label, "exactly": {"deviceClassName": found or "CLASS", "count": count}}
    template = {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaimTemplate",
        "metadata": {"name": label, "namespace": pod["metadata"].get("namespace") or "default"},
        "spec": {"spec": {"devices": {"requests": [request]}}},
    }
    return Finding(
        Code.EXTENDED_RESOURCE_DROPPED,
        text,
        {"resource": resource, "class": found, "template": template},
    )


def _applied_name(item: DeviceClass) -> object:
    """The field as ``kubectl apply`` has sent it."""
    annotations = wire.write(item)["metadata"].get("annotations") or {}
    try:
        sent = json.loads(annotations["kubectl.kubernetes.io/last-applied-configuration"])
        return sent["spec"]["extendedResourceName"]
    except (ValueError, LookupError, TypeError):
        return None


def _backing(resource: str, classes: Iterable[DeviceClass]) -> DeviceClass | None:
    """Returns the newest DeviceClass that provides the resource; on a tie, the first by name."""
    found = [
        item
        for item in classes
        if resource in (item.spec.extended_resource_name, _PREFIX + item.metadata.name)
    ]
    found.sort(key=lambda item: item.metadata.name)
    return max(found, key=lambda c: c.metadata.creation_timestamp or times.FIRST, default=None)

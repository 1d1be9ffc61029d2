"""Extended resources, such as ``example.com/gpu``, that are backed by a DeviceClass."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from dra_core import times, wire
from dra_core.allocation.placement.nodes import container_requests
from dra_core.allocation.reasons import Code, Finding
from dra_core.model.claims import Claim
from dra_core.model.requests import DeviceClass
from dra_core.schema import behaviours
from dra_core.wire import JSON
from dra_core.wire.pods import containers_of

#: Each DeviceClass also backs the extended resource with this prefix and the class's name.
_PREFIX: Final = "deviceclass.resource.kubernetes.io/"
#: What explanations call the claim for extended resources. It has no name yet, because the
#: scheduler creates it only after choosing a node.
CLAIM_NAME: Final = "for extended resources"


@dataclass(frozen=True, slots=True)
class ExtendedClaim:
    """The claim that the scheduler creates for a pod's extended resources.

    ``mappings`` is the pod's ``extendedResourceClaimStatus.requestMappings``.
    """

    spec: JSON
    mappings: list[JSON]
    claim: Claim


def backed_resources(pod: JSON, classes: Mapping[str, DeviceClass]) -> dict[str, DeviceClass]:
    """Returns the extended resources of a pod that a DeviceClass can provide, with that class."""
    names = {
        name
        for container in containers_of(pod)
        for name, amount in container_requests(container).items()
        if "/" in name and amount.sign() > 0
    }
    backed = {}
    for name in sorted(names):
        if device_class := backing(name, classes.values()):
            backed[name] = device_class
    return backed


def extended_claim(pod: JSON, backed: Mapping[str, DeviceClass], minor: int) -> ExtendedClaim:
    """Converts a pod's requests for these resources to a claim, like kube-scheduler."""
    requests: list[JSON] = []
    mappings: list[JSON] = []
    reuse = behaviours.INIT_CONTAINERS_REUSE_DEVICES.applies_to(minor)
    for resource, device_class in backed.items():
        class_request = device_class.spec.unknown.get("extendedResourceRequest") or {}
        exactly = {"deviceClassName": device_class.metadata.name, "allocationMode": "ExactCount"}
        if class_request.get("capacity"):
            exactly |= {"capacity": class_request["capacity"]}
        counts, users = _counts(pod, resource, reuse=reuse)
        requests += [{"name": n, "exactly": exactly | {"count": c}} for n, c in counts.items()]
        mappings += [
            {"containerName": container, "resourceName": resource, "requestName": request}
            for container, request in users
        ]
    spec = {"devices": {"requests": sorted(requests, key=lambda item: str(item["name"]))}}
    claim = wire.claim_from_json({"metadata": {"name": CLAIM_NAME}, "spec": spec})
    return ExtendedClaim(spec, mappings, claim)


def _counts(
    pod: JSON, resource: str, *, reuse: bool
) -> tuple[dict[str, int], list[tuple[str, str]]]:
    """Returns the number of devices by request, and pairs of a container and a request it uses.

    With ``reuse``, an init container borrows the devices of the sidecars and regular containers
    that start after it. If init containers need more than that, they share one additional request.
    """
    init_count = len(pod["spec"].get("initContainers") or [])
    # Each entry has a container's index and name, and its request's name and count.
    long_running: list[tuple[int, str, str, int]] = []
    init_only: list[tuple[int, str, str, int]] = []
    for index, container_spec in enumerate(containers_of(pod)):
        amounts = container_requests(container_spec)
        count = amounts[resource].value() if resource in amounts else 0
        if count:
            name = f"container-{index}-request-{sorted(amounts).index(resource)}"
            is_init_only = (
                reuse and index < init_count and container_spec.get("restartPolicy") != "Always"
            )
            entry = index, container_spec["name"], name, count
            if is_init_only:
                init_only.append(entry)
            else:
                long_running.append(entry)
    users = [(container, name) for _, container, name, _ in long_running]
    extra_counts: dict[str, int] = {}
    for index, container, name, count in init_only:
        missing = count
        for other_index, _, other_request, other_count in long_running:
            if other_index > index and missing > 0:
                users.append((container, other_request))
                missing -= other_count
        if missing > 0:
            extra_counts[name] = missing
            users.append((container, name))
    counts = {name: count for _, _, name, count in long_running}
    if extra_counts:
        largest = max(extra_counts, key=extra_counts.__getitem__)
        counts[largest] = extra_counts[largest]
        users = [
            (container, largest if name in extra_counts else name) for container, name in users
        ]
    return counts, users


def dropped_name(
    resource: str, pod: JSON, classes: Mapping[str, DeviceClass], *, drops: bool
) -> Finding | None:
    """Explains a resource whose DeviceClass lacks, or may have lost, ``extendedResourceName``.

    ``drops`` says whether the API server still drops that field. If so, ``facts`` has a
    ResourceClaimTemplate to use instead. Otherwise the result is None unless a likely class exists.
    """
    # Prefer a class that was applied with this extendedResourceName to one with a similar name.
    applied = [name for name, item in classes.items() if applied_name(wire.write(item)) == resource]
    short_name = resource.rpartition("/")[2]
    names = (short_name, f"host-{short_name}", f"{short_name}.{resource.partition('/')[0]}")
    similar = [n for n in names if n in classes and not classes[n].spec.extended_resource_name]
    candidate = next(iter([*applied, *similar]), "")
    if not drops:
        text = f"DeviceClass {candidate} lacks extendedResourceName {resource}"
        if applied:
            text += (
                ", although it was applied with it; a cluster before 1.36 drops that field, so "
                "apply or upgrade the class again, or use a ResourceClaim"
            )
        else:
            text += (
                "; set that field, or use a ResourceClaim; if the class's manifest has the field, "
                "a cluster before 1.36 may have dropped it, so apply it again"
            )
        facts = {"resource": resource, "class": candidate}
        return Finding(Code.EXTENDED_RESOURCE_DROPPED, text, facts) if candidate else None
    if candidate:
        advice = f"class {candidate}"
    else:
        advice = "the class of these devices (kubectl get deviceclasses)"
    text = (
        f"no device plugin offers {resource}, and this cluster drops extendedResourceName of "
        f"DeviceClasses (feature gate DRAExtendedResource); use a ResourceClaim with {advice}"
    )
    label = re.sub(r"[^a-z0-9]+", "-", short_name.lower()).strip("-")
    amounts = [container_requests(container).get(resource) for container in containers_of(pod)]
    count = max((amount.value() for amount in amounts if amount is not None), default=1)
    request = {"name": label, "exactly": {"deviceClassName": candidate or "CLASS", "count": count}}
    template = {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "ResourceClaimTemplate",
        "metadata": {"name": label, "namespace": pod["metadata"].get("namespace") or "default"},
        "spec": {"spec": {"devices": {"requests": [request]}}},
    }
    return Finding(
        Code.EXTENDED_RESOURCE_DROPPED,
        text,
        {"resource": resource, "class": candidate, "template": template},
    )


def applied_name(device_class: JSON) -> object:
    """Returns the ``extendedResourceName`` that ``kubectl apply`` last sent, or None."""
    annotations = device_class["metadata"].get("annotations") or {}
    try:
        sent = json.loads(annotations["kubectl.kubernetes.io/last-applied-configuration"])
        return sent["spec"]["extendedResourceName"]
    except (ValueError, LookupError, TypeError, RecursionError):
        return None


def implied_class(resource: str) -> str:
    """Returns CLASS for ``deviceclass.resource.kubernetes.io/CLASS``, and "" for other names."""
    return resource.removeprefix(_PREFIX) if resource.startswith(_PREFIX) else ""


def backing(resource: str, classes: Iterable[DeviceClass]) -> DeviceClass | None:
    """Returns the newest DeviceClass that provides the resource; on a tie, the first by name."""
    candidates = [
        device_class
        for device_class in classes
        if resource
        in (device_class.spec.extended_resource_name, _PREFIX + device_class.metadata.name)
    ]
    candidates.sort(key=lambda device_class: device_class.metadata.name)
    return max(candidates, key=lambda c: c.metadata.creation_timestamp or times.FIRST, default=None)

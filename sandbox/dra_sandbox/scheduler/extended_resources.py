"""Extended resources, such as ``example.com/gpu``, that are backed by a DeviceClass."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from dra_core.allocation.extended_resources import request_mappings
from dra_core.allocation.reasons import Unschedulable
from dra_core.model.requests import DeviceClass
from dra_sandbox.client import JSON, STRATEGIC_PATCH, Informer
from dra_sandbox.objects import claim_for

_ANNOTATION: Final = "resource.kubernetes.io/extended-resource-claim"


async def with_claim(
    pod: JSON, pods: Informer, claims: Informer, classes: Mapping[str, DeviceClass]
) -> JSON:
    """Create a ResourceClaim for the pod's extended resources, and return the updated pod.

    Unlike in kube-scheduler, containers do not reuse the devices of init containers. Raises
    Unschedulable and ApiError.
    """
    mappings = request_mappings(pod, classes)
    if not mappings or (pod.get("status") or {}).get("extendedResourceClaimStatus"):
        return pod
    uid, namespace = pod["metadata"]["uid"], pod["metadata"]["namespace"]
    made = (item for item in claims.objects.values() if _is_for(item, uid))
    spec = {"devices": {"requests": [request for request, _ in mappings]}}
    prefix = f"{pod['metadata']['name']}-extended-resources-"
    new = claim_for(pod, spec, generateName=prefix, annotations={_ANNOTATION: "true"})
    claim = next(made, None) or await claims.create(namespace, new)
    status = {
        "resourceClaimName": claim["metadata"]["name"],
        "requestMappings": [mapping for _, mapping in mappings],
    }
    patch = {"metadata": {"uid": uid}, "status": {"extendedResourceClaimStatus": status}}
    pod = await pods.patch(pod, patch, STRATEGIC_PATCH)
    if "extendedResourceClaimStatus" not in pod["status"]:
        raise Unschedulable(
            "the API server does not support extended resources backed by a DeviceClass"
        )
    return pod


def _is_for(claim: JSON, pod_uid: str) -> bool:
    metadata = claim["metadata"]
    owners = metadata.get("ownerReferences") or []
    return _ANNOTATION in (metadata.get("annotations") or {}) and owners[0]["uid"] == pod_uid

"""Extended resources, such as ``example.com/gpu``, that are backed by a DeviceClass."""

from __future__ import annotations

from dra_core.allocation.placement.extended_resources import ExtendedClaim
from dra_core.allocation.reasons import Unschedulable
from dra_core.wire.pods import EXTENDED_RESOURCE_CLAIM
from dra_sandbox.client import JSON, STRATEGIC_PATCH, Informer
from dra_sandbox.objects import claim_for


async def create_claim(pod: JSON, wanted: ExtendedClaim, pods: Informer, claims: Informer) -> JSON:
    """Create a ResourceClaim for the pod's extended resources, and return the updated pod.

    Raises Unschedulable and ApiError.
    """
    uid, namespace = pod["metadata"]["uid"], pod["metadata"]["namespace"]
    made = (item for item in claims.objects.values() if _is_for(item, uid))
    prefix = f"{pod['metadata']['name']}-extended-resources-"
    annotations = {EXTENDED_RESOURCE_CLAIM: "true"}
    new = claim_for(pod, wanted.spec, generateName=prefix, annotations=annotations)
    claim = next(made, None) or await claims.create(namespace, new)
    status = {"resourceClaimName": claim["metadata"]["name"], "requestMappings": wanted.mappings}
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
    annotations = metadata.get("annotations") or {}
    return EXTENDED_RESOURCE_CLAIM in annotations and owners[0]["uid"] == pod_uid

"""Reads and builds parts of pods, claims and owner references, for all sandbox components."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from typing import Final

from dra_core.wire import reduced
from dra_core.wire.pods import has_ended, is_deleting, node_of
from dra_sandbox.client import JSON, Informer, Key, key

PODS: Final = "/api/v1/pods"
CLAIMS: Final = "/apis/resource.k8s.io/v1/resourceclaims"
#: The scheduler adds this finalizer to claims, so that they are deallocated before deletion.
FINALIZER: Final = "resource.kubernetes.io/delete-protection"


def is_done(pod: JSON) -> bool:
    """Returns whether the pod has no running containers and will never start any."""
    return has_ended(pod) or (is_deleting(pod) and not node_of(pod))


def generated_claims(pod: JSON) -> dict[str, str]:
    """Returns the names of the ResourceClaims that were created for a pod from templates.

    The keys are the names in the pod's ``spec.resourceClaims``.
    """
    statuses = (pod.get("status") or {}).get("resourceClaimStatuses") or []
    return {item["name"]: item["resourceClaimName"] for item in statuses if len(item) > 1}


def claim_names(pod: JSON) -> list[str]:
    return [claim.name for claim in reduced.pod(pod).claims]


def reserved_for(claim: JSON) -> list[JSON]:
    return (claim.get("status") or {}).get("reservedFor") or []


def is_reserved_for(claim: JSON, pod: JSON) -> bool:
    return any(user["uid"] == pod["metadata"]["uid"] for user in reserved_for(claim))


def with_reservation(claim: JSON, pod: JSON) -> JSON:
    """Returns the status of the claim with the pod in ``reservedFor``."""
    user = {"resource": "pods", "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]}
    return {**(claim.get("status") or {}), "reservedFor": [*reserved_for(claim), user]}


def scaled_value(value: int | str, total: int, rounded: Callable[[float], int] = math.ceil) -> int:
    """Convert a number, or a percentage of ``total`` such as ``25%``, to a number."""
    if isinstance(value, int):
        return value
    return rounded(int(value.removesuffix("%")) * total / 100)


def controller_of(item: JSON) -> JSON:
    """Returns the owner reference with ``controller: true``, or an empty object."""
    references: list[JSON] = item["metadata"].get("ownerReferences") or []
    return next((reference for reference in references if reference.get("controller")), {})


def controller_reference(owner: JSON) -> JSON:
    metadata = owner["metadata"]
    return {
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": metadata["name"],
        "uid": metadata["uid"],
        "controller": True,
        "blockOwnerDeletion": True,
    }


def claim_for(pod: JSON, spec: JSON, **metadata: object) -> JSON:
    """Returns a new ResourceClaim that the pod owns."""
    names = {name: pod["metadata"][name] for name in ("name", "uid")}
    owner = {"apiVersion": "v1", "kind": "Pod", **names, "controller": True}
    kind = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim"}
    return {**kind, "metadata": {**metadata, "ownerReferences": [owner]}, "spec": spec}


class ControlledObjects:
    """Finds the objects that an owner controls, for example the pods of a ReplicaSet."""

    def __init__(self, informer: Informer) -> None:
        self._informer = informer
        self._keys: dict[str, set[Key]] = {}
        self._owners: dict[Key, str] = {}
        informer.subscribe(self._changed)

    def of(self, owner: JSON) -> Iterator[JSON]:
        for name in sorted(self._keys.get(owner["metadata"]["uid"], ())):
            yield self._informer.objects[name]

    def _changed(self, kind: str, item: JSON) -> None:
        name, uid = key(item), controller_of(item).get("uid")
        if before := self._owners.pop(name, None):
            self._keys[before].remove(name)
            if not self._keys[before]:
                del self._keys[before]
        if uid and kind != "DELETED":
            self._owners[name] = uid
            self._keys.setdefault(uid, set()).add(name)

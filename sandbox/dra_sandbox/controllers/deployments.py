"""Creates one ReplicaSet for each version of a Deployment's pod template."""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Iterable
from typing import Final

from dra_core.wire.pods import condition_of, is_deleting
from dra_sandbox.client import JSON, AsyncApiClient, Informers, Key, key, now
from dra_sandbox.controllers.replicasets import REPLICA_SETS
from dra_sandbox.objects import ControlledObjects, controller_of, controller_reference, scaled_value
from dra_sandbox.reconciling import Reconciler

_DEPLOYMENTS: Final = "/apis/apps/v1/deployments"
_HASH: Final = "pod-template-hash"
_REVISION: Final = "deployment.kubernetes.io/revision"


class Deployments:
    """Replaces the pods of a Deployment when its pod template changes.

    All new pods are created at once. ``maxUnavailable`` limits how many old pods are deleted at a
    time. ``maxSurge``, ``paused`` and ``progressDeadlineSeconds`` are not supported.
    """

    def __init__(self, _api: AsyncApiClient, informers: Informers) -> None:
        self._reconciler = Reconciler("deployments", self._reconcile)
        self.run = self._reconciler.run
        self._deployments = informers.get(_DEPLOYMENTS, self._deployment_changed)
        self._sets = informers.get(REPLICA_SETS)
        self._controlled = ControlledObjects(self._sets)
        self._sets.subscribe(self._set_changed)

    def _deployment_changed(self, _kind: str, deployment: JSON) -> None:
        self._reconciler.request(key(deployment))

    def _set_changed(self, _kind: str, replica_set: JSON) -> None:
        owner = controller_of(replica_set)
        if owner.get("kind") == "Deployment":
            self._reconciler.request((replica_set["metadata"]["namespace"], owner["name"]))

    async def _reconcile(self, name: Key) -> None:
        deployment = self._deployments.objects.get(name)
        if deployment is None or is_deleting(deployment):
            return
        known = {
            (item["metadata"].get("labels") or {}).get(_HASH): item
            for item in self._controlled.of(deployment)
        }
        version = template_hash(deployment)
        current = known.pop(version, None)
        revision = max(map(_revision, known.values()), default=0) + 1
        if current is None:
            current = await self._sets.create(name[0], _replica_set(deployment, version, revision))
        elif _revision(current) < revision:  # the Deployment has gone back to this template
            renumbered = {"metadata": {"annotations": {_REVISION: str(revision)}}}
            current = await self._sets.patch(current, renumbered)
        wanted = deployment["spec"].get("replicas", 1)
        strategy = deployment["spec"]["strategy"]
        if strategy["type"] == "Recreate":
            kept = 0
            size = 0 if any(_count(item, "replicas") for item in known.values()) else wanted
        else:
            missing = scaled_value(strategy["rollingUpdate"]["maxUnavailable"], wanted, math.floor)
            kept = max(0, wanted - missing - _count(current, "availableReplicas"))
            size = wanted
        for item in known.values():
            left = min(kept, item["spec"]["replicas"])
            kept -= left
            await self._scale(item, left)
        current = await self._scale(current, size)
        await self._update_status(deployment, current, known.values())

    async def _scale(self, replica_set: JSON, replicas: int) -> JSON:
        if replica_set["spec"]["replicas"] != replicas:
            return await self._sets.patch(replica_set, {"spec": {"replicas": replicas}})
        return replica_set

    async def _update_status(self, deployment: JSON, current: JSON, old: Iterable[JSON]) -> None:
        every = [current, *old]
        wanted = deployment["spec"].get("replicas", 1)
        available = sum(_count(item, "availableReplicas") for item in every)
        status = {
            "observedGeneration": deployment["metadata"]["generation"],
            "replicas": sum(_count(item, "replicas") for item in every),
            "updatedReplicas": _count(current, "replicas"),
            "readyReplicas": sum(_count(item, "readyReplicas") for item in every),
            "availableReplicas": available,
            "unavailableReplicas": max(0, wanted - available),
        }
        before = deployment.get("status") or {}
        is_complete = status["replicas"] == status["updatedReplicas"] == available == wanted
        conditions = [
            _available(is_available=available >= wanted),
            _progressing(current["metadata"]["name"], is_complete=is_complete),
        ]
        conditions = [_with_times(new, condition_of(deployment, new["type"])) for new in conditions]
        after = status | {"conditions": conditions}
        if any(before.get(field, 0) != value for field, value in after.items()):
            await self._deployments.patch(deployment, {"status": after})


def template_hash(deployment: JSON) -> str:
    text = json.dumps(deployment["spec"]["template"], sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:10]


def _replica_set(deployment: JSON, version: str, revision: int) -> JSON:
    spec = deployment["spec"]
    template = spec["template"]
    labels = {**(template["metadata"].get("labels") or {}), _HASH: version}
    wanted = {**(spec["selector"].get("matchLabels") or {}), _HASH: version}
    return {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {
            "name": f"{deployment['metadata']['name']}-{version}",
            "labels": labels,
            "annotations": {_REVISION: str(revision)},
            "ownerReferences": [controller_reference(deployment)],
        },
        "spec": {
            "replicas": 0,
            "selector": spec["selector"] | {"matchLabels": wanted},
            "template": template | {"metadata": template["metadata"] | {"labels": labels}},
        },
    }


def _revision(replica_set: JSON) -> int:
    number = (replica_set["metadata"].get("annotations") or {}).get(_REVISION, "")
    return int(number) if number.isdecimal() else 0


def _count(replica_set: JSON, field: str) -> int:
    return int((replica_set.get("status") or {}).get(field, 0))


def _available(*, is_available: bool) -> JSON:
    return {
        "type": "Available",
        "status": str(is_available),
        "reason": "MinimumReplicasAvailable" if is_available else "MinimumReplicasUnavailable",
        "message": f"Deployment {'has' if is_available else 'does not have'} minimum availability.",
    }


def _progressing(replica_set: str, *, is_complete: bool) -> JSON:
    """``helm --wait`` waits for the reason NewReplicaSetAvailable."""
    state = "has successfully progressed" if is_complete else "is progressing"
    return {
        "type": "Progressing",
        "status": "True",
        "reason": "NewReplicaSetAvailable" if is_complete else "ReplicaSetUpdated",
        "message": f'ReplicaSet "{replica_set}" {state}.',
    }


def _with_times(new: JSON, old: JSON) -> JSON:
    if new.items() <= old.items():
        return old
    since = old.get("lastTransitionTime") if old.get("status") == new["status"] else None
    return new | {"lastUpdateTime": now(), "lastTransitionTime": since or now()}

"""Creates and deletes the pods of ReplicaSets."""

from __future__ import annotations

import contextlib
from typing import Final

from dra_core.errors import ApiNotFound
from dra_core.wire.pods import has_condition, has_ended, is_deleting
from dra_sandbox.client import JSON, AsyncApiClient, Informers, Key, key, object_path
from dra_sandbox.objects import PODS, ControlledObjects, controller_of, controller_reference
from dra_sandbox.reconciling import Reconciler

REPLICA_SETS: Final = "/apis/apps/v1/replicasets"


class ReplicaSets:
    """Creates and deletes the pods of ReplicaSets. Unlike Kubernetes, it never adopts pods."""

    def __init__(self, api: AsyncApiClient, informers: Informers) -> None:
        self._api = api
        self._reconciler = Reconciler("replicasets", self._reconcile)
        self.run = self._reconciler.run
        self._sets = informers.get(REPLICA_SETS, self._set_changed)
        self._pods = informers.get(PODS)
        self._controlled = ControlledObjects(self._pods)
        self._pods.subscribe(self._pod_changed)

    def _set_changed(self, _kind: str, replica_set: JSON) -> None:
        self._reconciler.request(key(replica_set))

    def _pod_changed(self, _kind: str, pod: JSON) -> None:
        owner = controller_of(pod)
        if owner.get("kind") == "ReplicaSet":
            self._reconciler.request((pod["metadata"]["namespace"], owner["name"]))

    async def _reconcile(self, name: Key) -> None:
        replica_set = self._sets.objects.get(name)
        if replica_set is None or is_deleting(replica_set):
            return
        pods = [pod for pod in self._controlled.of(replica_set) if not has_ended(pod)]
        pods = [pod for pod in pods if not is_deleting(pod)]
        wanted = replica_set["spec"].get("replicas", 1)
        for _ in range(wanted - len(pods)):
            pods.append(await self._pods.create(name[0], _pod(replica_set)))
        pods.sort(key=_deletion_order)
        while len(pods) > wanted:
            await self._delete(pods.pop(0))
        await self._update_status(replica_set, pods)

    async def _delete(self, pod: JSON) -> None:
        options = {"preconditions": {"uid": pod["metadata"]["uid"]}}
        with contextlib.suppress(ApiNotFound):
            answer = await self._api.request("DELETE", object_path(PODS, pod), options)
            if answer.get("kind") == "Pod" and is_deleting(answer):
                self._pods.store(answer)

    async def _update_status(self, replica_set: JSON, pods: list[JSON]) -> None:
        ready = sum(has_condition(pod, "Ready") for pod in pods)
        status = {
            "replicas": len(pods),
            "fullyLabeledReplicas": len(pods),
            "readyReplicas": ready,
            "availableReplicas": ready,
            "observedGeneration": replica_set["metadata"]["generation"],
        }
        before = replica_set.get("status") or {}
        if any(before.get(field, 0) != value for field, value in status.items()):
            await self._sets.patch(replica_set, {"status": status})


def _pod(replica_set: JSON) -> JSON:
    template = replica_set["spec"]["template"]
    metadata = {
        "generateName": f"{replica_set['metadata']['name']}-",
        "labels": template["metadata"].get("labels") or {},
        "annotations": template["metadata"].get("annotations") or {},
        "ownerReferences": [controller_reference(replica_set)],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}


def _deletion_order(pod: JSON) -> tuple[bool, bool, str]:
    return bool(pod["spec"].get("nodeName")), has_condition(pod, "Ready"), pod["metadata"]["name"]

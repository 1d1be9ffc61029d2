"""Taints nodes that are cordoned or not ready, and deletes the pods of deleted nodes."""

from __future__ import annotations

import contextlib
from typing import Final

from dra_core.errors import ApiNotFound
from dra_core.wire.pods import has_condition
from dra_sandbox.client import JSON, AsyncApiClient, Informers, object_path
from dra_sandbox.objects import PODS
from dra_sandbox.reconciling import Reconciler

_NODES: Final = "/api/v1/nodes"
_NOT_READY: Final = "node.kubernetes.io/not-ready"
_CORDONED: Final = "node.kubernetes.io/unschedulable"
#: Seconds until pods whose node does not exist are deleted, as in kube-controller-manager.
_QUARANTINE: Final = 40.0


class Nodes:
    def __init__(self, api: AsyncApiClient, informers: Informers) -> None:
        self._api = api
        self._reconciler = Reconciler("nodes", self._reconcile)
        self.run = self._reconciler.run
        self._nodes = informers.get(_NODES, self._node_changed)
        self._pods = informers.get(PODS, self._pod_changed)
        #: A pod may be bound to one of these nodes, or be seen there, after the node has gone.
        self._deleted: set[str] = set()

    def _node_changed(self, kind: str, node: JSON) -> None:
        name = node["metadata"]["name"]
        if kind == "DELETED":
            self._deleted.add(name)
        else:
            self._deleted.discard(name)
        self._reconciler.request(name)

    def _pod_changed(self, kind: str, pod: JSON) -> None:
        node = pod["spec"].get("nodeName")
        if kind == "MODIFIED" and node in self._deleted:
            self._reconciler.request(node)
        elif kind != "DELETED" and node and ("", node) not in self._nodes.objects:
            self._reconciler.request(node, after=_QUARANTINE)

    async def _reconcile(self, name: str) -> None:
        node = self._nodes.objects.get(("", name))
        if node is None:
            await self._delete_pods_of(name)
            return
        before = node["spec"].get("taints") or []
        taints = [taint for taint in before if taint["key"] not in (_NOT_READY, _CORDONED)]
        if not has_condition(node, "Ready"):
            taints.append({"key": _NOT_READY, "effect": "NoSchedule"})
        if node["spec"].get("unschedulable"):
            taints.append({"key": _CORDONED, "effect": "NoSchedule"})
        if {taint["key"] for taint in taints} != {taint["key"] for taint in before}:
            version = node["metadata"]["resourceVersion"]
            patch = {"metadata": {"resourceVersion": version}, "spec": {"taints": taints}}
            await self._nodes.patch(node, patch)

    async def _delete_pods_of(self, node: str) -> None:
        with contextlib.suppress(ApiNotFound):
            await self._api.request("GET", f"{_NODES}/{node}")
            return  # the node exists, but is not cached yet
        for pod in list(self._pods.objects.values()):
            if pod["spec"].get("nodeName") == node:
                uid = {"uid": pod["metadata"]["uid"]}
                options = {"gracePeriodSeconds": 0, "preconditions": uid}
                with contextlib.suppress(ApiNotFound):
                    await self._api.request("DELETE", object_path(PODS, pod), options)

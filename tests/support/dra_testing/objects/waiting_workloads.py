"""Workloads of several kinds whose pods wait for more GPUs than a node has."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from dra_testing.objects import small_clusters
from dra_testing.objects.builders import request, resource
from dra_testing.objects.small_clusters import HOST, node, pod, pod_spec, stored, template


@dataclass(frozen=True)
class Waiting:
    kind: str
    namespace: str = "ml"
    pods: int = 1
    #: Replicas that the controller has not created yet.
    missing: int = 0
    gpus: int = 4
    cpu: str = "1"
    #: The last pod of a JobSet has a role of its own, with this request and template.
    last_cpu: str = "1"
    last_template: str = "gpu"
    priority: int = 0
    strategy: str = "RollingUpdate"
    is_known: bool = True
    is_outdated: bool = False
    is_spread: bool = False
    #: The device of a further, running replica, as NODE/NAME.
    running_on: str = ""

    def objects(self, name: str) -> list[Any]:
        items = [item for number in range(self.pods) for item in self._pending(name, number)]
        if self.running_on:
            items += small_clusters.running(f"{name}-{self.pods}", self.running_on)
        pods = [item for item in items if item["kind"] == "Pod"]
        for member in pods:
            member["metadata"] |= self._membership(name)
        for suffix in ("gpu", self.last_template):
            items.append(template(request("gpu", count=self.gpus), name=f"{name}-{suffix}"))
        if self.is_known and self.kind in ("Deployment", "StatefulSet"):
            spec = {"replicas": len(pods) + self.missing, "strategy": {"type": self.strategy}}
            owner = stored(small_clusters.workload(pods[0]["spec"], self.kind, name, **spec))
            items.append(owner | {"status": {"updateRevision": "2" if self.is_outdated else "1"}})
        for item in items:
            item["metadata"]["namespace"] = self.namespace
        return items

    def _pending(self, name: str, number: int) -> list[Any]:
        has_own_role = self.kind == "JobSet" and number == self.pods - 1
        cpu = self.last_cpu if has_own_role else self.cpu
        suffix = self.last_template if has_own_role else "gpu"
        spec = pod_spec(resources={"requests": {"cpu": cpu}}, priority=self.priority)
        spec["resourceClaims"][0]["resourceClaimTemplateName"] = f"{name}-{suffix}"
        if self.is_spread:
            term = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": name}}}
            terms = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
            spec["affinity"] = {"podAntiAffinity": terms}
        pod_name = f"{name}-{number}"
        devices = {"devices": {"requests": [request("gpu", count=self.gpus)]}}
        claim = stored(resource("ResourceClaim", pod_name, devices))
        statuses = [{"name": "gpu", "resourceClaimName": pod_name}]
        return [claim, pod(pod_name, spec, resourceClaimStatuses=statuses)]

    def _membership(self, name: str) -> Any:
        labels = {"app": name, "controller-revision-hash": "1"}
        owner = {"kind": self.kind, "name": name}
        if self.kind == "Deployment":
            owner = {"kind": "ReplicaSet", "name": f"{name}-1"}
            labels = {"app": name, "pod-template-hash": "1"}
        if self.kind == "JobSet":
            owner["kind"] = "Job"
            labels["jobset.sigs.k8s.io/jobset-name"] = name
        return {"labels": labels, "ownerReferences": [owner]}


def full_cluster(kind: str, *, nodes: int, workloads: int, running: bool = False) -> list[Any]:
    """Each node has 2 GPUs and 30 other pods, and each workload has a pod that asks for 4."""
    items = []
    for name in (f"n{number}" for number in range(nodes)):
        items += node(name, 2, allocatable={"cpu": "64"})
        spec = pod_spec(resources={"requests": {"cpu": "1"}}, nodeName=name, resourceClaims=[])
        for number in range(30):
            other = pod(f"{name}-{number}", spec, phase="Running")
            other["metadata"]["namespace"] = "web"
            items.append(other)
    for number in range(workloads):
        device = f"n{number}/gpu-0" if running else ""
        items += Waiting(kind, running_on=device).objects(f"model{number}")
    return items

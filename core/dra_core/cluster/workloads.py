"""Pods and the workloads that make them, and what of them matters for devices."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from dra_core.allocation.placement.neighbours import labels_of, selects
from dra_core.allocation.placement.nodes import container_requests
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.wire import JSON
from dra_core.wire.pods import containers_of, has_ended, status_of

#: The API group and version of each kind of workload.
KINDS: Final = {
    "Deployment": "apps/v1",
    "StatefulSet": "apps/v1",
    "ReplicaSet": "apps/v1",
    "DaemonSet": "apps/v1",
    "Job": "batch/v1",
    "CronJob": "batch/v1",
}
#: The taints that the controller of DaemonSets tolerates for their pods.
_STATES: Final = (
    "not-ready", "unreachable", "disk-pressure", "memory-pressure", "pid-pressure", "unschedulable",
)  # fmt: skip
_METADATA: Final = (
    "name", "namespace", "uid", "labels", "ownerReferences", "finalizers", "creationTimestamp",
    "deletionTimestamp",
)  # fmt: skip
_SPEC: Final = (
    "nodeName", "nodeSelector", "affinity", "tolerations", "topologySpreadConstraints", "overhead",
    "resources", "resourceClaims", "schedulerName", "schedulingGates", "priority",
    "priorityClassName", "hostNetwork",
)  # fmt: skip
_STATUS: Final = (
    "phase", "conditions", "resourceClaimStatuses", "extendedResourceClaimStatus",
    "nodeAllocatableResourceClaimStatuses", "extraNodeAllocatableResources",
)  # fmt: skip


def title(item: JSON) -> str:
    return f"{item['kind'].lower()} {namespace_of(item)}/{item['metadata']['name']}"


def _spec(workload: JSON) -> JSON:
    spec: JSON = workload["spec"]
    return spec["jobTemplate"]["spec"] if workload["kind"] == "CronJob" else spec


def replicas(workload: JSON) -> int:
    """Returns how many pods are to run at one time. For a DaemonSet it depends on the nodes."""
    spec = _spec(workload)
    limits = (spec.get(name) for name in ("replicas", "parallelism"))
    count = next((int(limit) for limit in limits if limit is not None), 1)
    return min(count, spec.get("completions") or count)


def scaled(workload: JSON, count: int) -> JSON:
    """Returns the workload with so many replicas; for a pod, a ReplicaSet of such pods."""
    if workload["kind"] == "DaemonSet":
        return workload
    template = only(new_pod(workload), ("metadata", "spec"))
    kind = "ReplicaSet" if workload["kind"] == "Pod" else workload["kind"]
    spec: JSON = {"replicas": count, "template": template}
    spec = {"jobTemplate": {"spec": spec}} if kind == "CronJob" else spec
    return {"kind": kind, "metadata": workload["metadata"], "spec": spec}


def new_pod(workload: JSON) -> JSON:
    """Returns a pod as the workload would create it, with the workload's name."""
    template = workload if workload["kind"] == "Pod" else _spec(workload)["template"]
    name, spec = workload["metadata"]["name"], template["spec"]
    labels = dict((template.get("metadata") or {}).get("labels") or {})
    if workload["kind"] in ("Job", "CronJob"):
        labels |= {"job-name": name, "batch.kubernetes.io/job-name": name}
    if workload["kind"] == "DaemonSet":
        added = [{"key": f"node.kubernetes.io/{state}", "operator": "Exists"} for state in _STATES]
        spec = spec | {"tolerations": [*(spec.get("tolerations") or []), *added]}
    metadata = {"name": name, "namespace": namespace_of(workload), "labels": labels}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def pods_of(workload: JSON, cluster: ClusterSnapshot) -> list[JSON]:
    """Returns the workload's pods that have not ended."""
    name, kind = workload["metadata"]["name"], workload["kind"]

    def belongs(pod: JSON) -> bool:
        if kind == "Pod":
            return bool(pod["metadata"]["name"] == name)
        for owner in pod["metadata"].get("ownerReferences") or []:
            if (owner["kind"], kind) in (("ReplicaSet", "Deployment"), ("Job", "CronJob")):
                return bool(owner["name"].rpartition("-")[0] == name)
            return bool((owner["kind"], owner["name"]) == (kind, name))
        return selects(workload["spec"].get("selector"), labels_of(pod))

    pods = cluster.objects.get("Pod", {}).items()
    namespace = namespace_of(workload)
    return [pod for key, pod in pods if key[0] == namespace and not has_ended(pod) and belongs(pod)]


def uses_devices(pod: JSON) -> bool:
    """Returns whether a pod has claims, or requests an extended resource."""
    names = (name for item in containers_of(pod) for name in container_requests(item))
    return bool(pod["spec"].get("resourceClaims")) or any("/" in name for name in names)


def only(data: JSON | None, names: Iterable[str]) -> JSON:
    return {name: data[name] for name in names if data and name in data}


def reduced_metadata(item: JSON) -> JSON:
    """Returns the metadata without annotations. Of ``managedFields``, only the times stay."""
    found = only(item.get("metadata"), _METADATA)
    if writes := (item.get("metadata") or {}).get("managedFields"):
        found["managedFields"] = [only(entry, ("manager", "time")) for entry in writes]
    return found


def reduced_pod(pod: JSON) -> JSON:
    """Returns what decides where a pod runs: no variables, commands, volumes or annotations."""
    spec, status = only(pod["spec"], _SPEC), only(pod.get("status"), _STATUS)
    for name in pod["spec"].keys() & {"containers", "initContainers"}:
        fields = ("name", "resources", "restartPolicy", "ports")
        spec[name] = [only(container, fields) for container in pod["spec"][name] or []]
    for name in status_of(pod).keys() & {"containerStatuses", "initContainerStatuses"}:
        status[name] = list(filter(None, map(_container_status, pod["status"][name] or [])))
    found = only(pod, ("apiVersion", "kind")) | {"metadata": only(pod.get("metadata"), _METADATA)}
    return found | {"spec": spec} | ({"status": status} if status else {})


def _container_status(status: JSON) -> JSON:
    """Returns the health of a container's devices, and why the container waits."""
    found = only(status, ["allocatedResourcesStatus"])
    if waiting := only(status.get("state"), ["waiting"]):
        found["state"] = waiting
    return found and only(status, ["name"]) | found


def reduced_workload(workload: JSON) -> JSON:
    inner = only(_spec(workload), ("replicas", "parallelism", "completions", "selector", "suspend"))
    inner["template"] = reduced_pod(_spec(workload)["template"])
    spec = {"jobTemplate": {"spec": inner}} if workload["kind"] == "CronJob" else inner
    found = only(workload, ("apiVersion", "kind")) | {"spec": spec}
    metadata = only(workload["metadata"], _METADATA)
    return found | {"metadata": metadata, "status": only(workload.get("status"), ["conditions"])}

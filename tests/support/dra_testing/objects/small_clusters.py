"""Objects for clusters in files: nodes with GPUs, and workloads in the namespace ``ml``."""

from __future__ import annotations

from typing import Any

from dra_testing.objects import builders
from dra_testing.objects.builders import resource, resource_slice

GPU, HOST = "gpu.example.com", "kubernetes.io/hostname"
_APIS = {"Job": "batch/v1", "CronJob": "batch/v1"}


def _refuse_metadata(function: str, keywords: dict[str, Any]) -> None:
    """Raises TypeError for keywords that were meant for the namesake in ``builders``."""
    if misplaced := sorted(keywords.keys() & {*builders.METADATA_FIELDS, "status"}):
        raise TypeError(f"small_clusters.{function} takes no {misplaced}; use builders.{function}")


def node(name: str, *devices: Any, driver: str = GPU, **status: Any) -> list[Any]:
    """A number among ``devices`` stands for so many plain ones."""
    _refuse_metadata("node", status)
    listed = [d for item in devices for d in ([{}] * item if isinstance(item, int) else [item])]
    named = [{"name": f"gpu-{number}", **device} for number, device in enumerate(listed)]
    status["allocatable"] = {"cpu": "8", "pods": "110", **status.get("allocatable", {})}
    found = builders.node(name, labels={HOST: name}, status=status)
    return [
        found,
        resource_slice(name, *named, driver=driver),
        builders.device_class(driver, driver),
    ]


def template(*requests: Any, name: str = "gpu", **devices: Any) -> Any:
    _refuse_metadata("template", devices)
    if any(isinstance(request, str) for request in requests):
        raise TypeError("small_clusters.template takes its name as a keyword, after the requests")
    spec = {
        "spec": {"devices": {"requests": list(requests or [builders.request("gpu")]), **devices}}
    }
    return resource("ResourceClaimTemplate", name, spec, namespace="ml")


def pod_spec(image: str = "app:2", resources: Any = None, **spec: Any) -> Any:
    if not isinstance(image, str):
        raise TypeError("small_clusters.pod_spec takes an image; for claims, use builders.pod_spec")
    container = {"name": "main", "image": image, "resources": resources or {}}
    claims = [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]
    return {"containers": [container], "resourceClaims": claims, **spec}


def workload(pod: Any = None, kind: str = "Deployment", name: str = "app", **spec: Any) -> Any:
    labels = {"app": name}
    spec["template"] = {"metadata": {"labels": labels}, "spec": pod or pod_spec()}
    spec = spec if kind == "Job" else {"selector": {"matchLabels": labels}, **spec}
    return resource(kind, name, spec, _APIS.get(kind, "apps/v1"), namespace="ml")


def stored(item: Any) -> Any:
    return item | {"metadata": item["metadata"] | {"uid": item["metadata"]["name"]}}


def pod(name: str, spec: Any = None, owner: str = "", revision: str = "1", **status: Any) -> Any:
    """``owner`` is the kind of the workload ``app``."""
    _refuse_metadata("pod", status)
    metadata: Any = {"namespace": "ml", "uid": name}
    if owner:
        kind, own = ("ReplicaSet", f"app-{revision}") if owner == "Deployment" else (owner, "app")
        metadata["ownerReferences"] = [{"kind": kind, "name": own, "controller": True}]
        hash_label = "pod-template-hash" if owner == "Deployment" else "controller-revision-hash"
        metadata["labels"] = {"app": "app", hash_label: revision}
    status = {"phase": "Pending", **status}
    return builders.pod(name, spec or pod_spec(), status=status, **metadata)


def running(name: str, device: str, owner: str = "", **status: Any) -> list[Any]:
    """A pod with the image ``app:1`` and its claim, which has the device ``NODE/NAME``."""
    where, _, device = device.partition("/")
    use = builders.allocated(
        builders.result(GPU, where, device, "gpu"), node=where, pods={name: name}
    )
    claim = builders.claim(name, builders.request("gpu"), namespace="ml", status=use)
    made = [{"name": "gpu", "resourceClaimName": name}]
    status = {"phase": "Running", "resourceClaimStatuses": made, **status}
    return [stored(claim), pod(name, pod_spec("app:1", nodeName=where), owner, **status)]


def event(kind: str, name: str, reason: str, message: str) -> Any:
    about = {"kind": kind, "name": name, "namespace": "ml"}
    fields = {"involvedObject": about, "reason": reason, "message": message}
    return {"kind": "Event", "metadata": {"name": f"{name}.1", "namespace": "ml"}, **fields}

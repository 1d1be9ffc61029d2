"""The objects of a GPU cluster, as large as real ones.

A node has 8 GPUs, 50 images and 30 pods with managedFields. Six of the pods use a card each; with
dynamic MIG, three of those use half of one. Jobs of many teams wait for 4 or 8 cards. With quotas,
there is a tenant for every two nodes, whose quota refuses the claims of two pods.
"""

from __future__ import annotations

import hashlib
import json
import uuid
from collections.abc import Iterator
from dataclasses import dataclass

import gpu_fleet
from gpu_fleet import CARDS, DRIVER, JSON

PODS_PER_NODE = 30
USED_CARDS = 6
WAITING_JOBS = 40
EVENTS_PER_NODE = 200
HOSTNAME = "kubernetes.io/hostname"
_DAEMONS = 8
_TEAMS = 30
_REFUSED_PODS = 2
_MIG_CLASS = "mig.nvidia.com"
_TIME = "2026-01-05T10:00:00Z"
_DRA = "resource.k8s.io/v1"
#: The API version and the plural of each kind, in the order in which they can be created.
KINDS = {
    "Namespace": ("v1", "namespaces"),
    "ServiceAccount": ("v1", "serviceaccounts"),
    "DeviceClass": (_DRA, "deviceclasses"),
    "ResourceClaimTemplate": (_DRA, "resourceclaimtemplates"),
    "ResourceQuota": ("v1", "resourcequotas"),
    "Node": ("v1", "nodes"),
    "ResourceSlice": (_DRA, "resourceslices"),
    "Pod": ("v1", "pods"),
    "ResourceClaim": (_DRA, "resourceclaims"),
    "Event": ("v1", "events"),
}
#: The type and reason of a node's Events, in turn. Those of other operators are the last two.
_EVENTS = (
    *(("Normal", reason) for reason in ("Scheduled", "Pulling", "Pulled", "Created", "Started")),
    ("Normal", "Killing"),
    ("Warning", "Unhealthy"),
    ("Normal", "SuccessfulCreate"),
    ("Normal", "Reconciled"),
    ("Warning", "PolicyViolation"),
)
#: The class and number of devices of each ResourceClaimTemplate.
_TEMPLATES = {
    "partition": (_MIG_CLASS, 1),
    "gpus-1": (DRIVER, 1),
    "gpus-4": (DRIVER, 4),
    "gpus-8": (DRIVER, 8),
}


@dataclass(frozen=True)
class Size:
    nodes: int
    dynamic_mig: bool
    has_events: bool = False
    has_quotas: bool = False

    @property
    def tenants(self) -> int:
        return self.nodes // 2 if self.has_quotas else 0

    @property
    def waiting_pods(self) -> int:
        return WAITING_JOBS + self.tenants * _REFUSED_PODS

    @property
    def devices(self) -> int:
        return self.nodes * CARDS * (26 if self.dynamic_mig else 1)

    def __str__(self) -> str:
        text = f"{self.nodes:,} nodes, {'dynamic MIG' if self.dynamic_mig else 'whole GPUs'}"
        return f"{text}, {self.tenants} quotas" if self.has_quotas else text


def path_of(kind: str, namespace: str = "") -> str:
    version, plural = KINDS[kind]
    root = "/api" if version == "v1" else "/apis"
    scope = f"/namespaces/{namespace}" if namespace else ""
    return f"{root}/{version}{scope}/{plural}"


def objects(size: Size) -> Iterator[JSON]:
    """``team-0/train-0-0`` runs on ``node-0``, and ``team-0/queued-0`` waits for 4 cards."""
    # Working them out for each object would take minutes.
    managed_fields: dict[object, list[JSON]] = {}
    for item in _objects(size):
        shape = (item["kind"], *item.get("spec", ()), *item.get("status", ()))
        if shape not in managed_fields:
            managed_fields[shape] = _managed_fields(item)
        item["metadata"]["managedFields"] = managed_fields[shape]
        yield item


def _objects(size: Size) -> Iterator[JSON]:
    for namespace in ("system", *map(_team, range(_TEAMS))):
        yield _object("Namespace", namespace)
        yield _object("ServiceAccount", "default", namespace)
        for name in _TEMPLATES:
            yield _object("ResourceClaimTemplate", name, namespace, spec={"spec": claim_spec(name)})
    yield device_class(DRIVER, "gpu")
    yield device_class(_MIG_CLASS, "mig")
    for node in range(size.nodes):
        yield _node(gpu_fleet.node_name(node))
        for item in gpu_fleet.slices(node, dynamic_mig=size.dynamic_mig):
            yield _object("ResourceSlice", item["metadata"]["name"], spec=item["spec"])
        yield from _workloads(node, size)
        if size.has_events:
            yield from (_event(node, number) for number in range(EVENTS_PER_NODE))
    for number in range(WAITING_JOBS):
        pod = _pod("Job", f"queued-{number}", f"queued-{number}", _team(number))
        claim = _add_claim(pod, "gpus-8" if number % 3 else "gpus-4")
        yield from (pod, claim)
    for number in range(size.tenants):
        yield from _tenant(f"tenant-{number}")


def _tenant(namespace: str) -> Iterator[JSON]:
    """A namespace whose quota allows no device."""
    resource = f"{DRIVER}.deviceclass.resource.k8s.io/devices"
    none = {resource: "0"}
    yield _object("Namespace", namespace)
    yield _object("ResourceClaimTemplate", "gpus-1", namespace, spec={"spec": claim_spec("gpus-1")})
    status = {"hard": none, "used": none}
    yield _object("ResourceQuota", "gpus", namespace, spec={"hard": none}, status=status)
    amounts = f"requested: {resource}=1, used: {resource}=0, limited: {resource}=0"
    for name in (f"refused-{number}" for number in range(_REFUSED_PODS)):
        pod = _pod("Job", name, name, namespace)
        _add_claim(pod, "gpus-1")
        del pod["status"]["resourceClaimStatuses"]
        yield pod
        about = {"kind": "Pod", "namespace": namespace, "name": name}
        yield _object("Event", name, namespace, involvedObject=about) | {
            "type": "Warning",
            "reason": "FailedResourceClaimCreation",
            "message": f"exceeded quota: gpus, {amounts}",
            "lastTimestamp": _TIME,
        }


def _workloads(node: int, size: Size) -> Iterator[JSON]:
    host = gpu_fleet.node_name(node)
    for card in range(USED_CARDS):
        name = f"train-{node}-{card}"
        pod = _pod("Job", name, name, _team(node + card), host)
        if size.dynamic_mig and card % 2:
            claim = _add_claim(pod, "partition")
            claim["status"] = _allocated(pod, f"gpu-{card}-mig-3g40gb-0")
        else:
            claim = _add_claim(pod, "gpus-1")
            claim["status"] = _allocated(pod, f"gpu-{card}")
        yield from (pod, claim)
    for number in range(_DAEMONS):
        yield _pod("DaemonSet", f"agent-{number}", f"agent-{number}-{node}", "system", host)
    for number in range(PODS_PER_NODE - USED_CARDS - _DAEMONS):
        owner = f"web{number}-{node // 5}-5d4f8"
        yield _pod("ReplicaSet", owner, f"{owner}-{node}", _team(node // 5 + number), host)


def _event(node: int, number: int) -> JSON:
    """An Event about a pod that has ended within the last hour."""
    kind, reason = _EVENTS[number % len(_EVENTS)]
    pod = f"batch-{node}-{number // len(_EVENTS)}"
    namespace = _team(node + number // len(_EVENTS))
    about = {"apiVersion": "v1", "kind": "Pod", "namespace": namespace, "name": pod}
    source = {"component": "kubelet", "host": gpu_fleet.node_name(node)}
    event = _object("Event", f"{pod}.{number}", namespace, involvedObject=about, source=source)
    message = f'{reason} container main with the image "example.com/batch:{_digest(pod)}"'
    times = {"firstTimestamp": _TIME, "lastTimestamp": _TIME, "count": 1}
    return event | {"type": kind, "reason": reason, "message": message, **times}


def _team(number: int) -> str:
    return f"team-{number % _TEAMS}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _uid(*names: str) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_URL, "/".join(names)))


def _object(kind: str, name: str, namespace: str = "", **fields: JSON) -> JSON:
    metadata = {
        "name": name,
        "uid": _uid(kind, namespace, name),
        "resourceVersion": "1",
        "creationTimestamp": _TIME,
    }
    if namespace:
        metadata["namespace"] = namespace
    return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": metadata, **fields}


def _managed_fields(item: JSON) -> list[JSON]:
    entry = {"operation": "Update", "apiVersion": item["apiVersion"], "time": _TIME}
    # The lists of DRA's objects are atomic.
    by_item = item["apiVersion"] == "v1"
    parts = {"controller": ("metadata", "spec"), "kubelet": ("status",)}
    entries = []
    for manager, names in parts.items():
        if fields := {f"f:{n}": _field_set(item[n], by_item=by_item) for n in names if n in item}:
            entries.append(
                entry | {"manager": manager, "fieldsType": "FieldsV1", "fieldsV1": fields}
            )
    return entries


def _field_set(value: object, *, by_item: bool) -> JSON:
    fields = {}
    if isinstance(value, dict):
        for name, part in value.items():
            fields[f"f:{name}"] = _field_set(part, by_item=by_item and name != "containerStatuses")
    elif by_item and isinstance(value, list):
        for part in value:
            if isinstance(part, dict) and (keys := part.keys() & {"name", "type"}):
                key = json.dumps({name: part[name] for name in keys})
                fields[f"k:{key}"] = _field_set(part, by_item=True)
    return {".": {}, **fields} if fields else {}


def device_class(name: str, kind: str) -> JSON:
    expression = f"device.driver == '{DRIVER}' && device.attributes['{DRIVER}'].type == '{kind}'"
    return _object("DeviceClass", name, spec={"selectors": [{"cel": {"expression": expression}}]})


def _node(name: str) -> JSON:
    amounts = {"cpu": "192", "memory": "2000Gi", "ephemeral-storage": "3000Gi", "pods": "110"}
    images = [f"registry.example.com/team/image-{number}" for number in range(50)]
    status = {
        "capacity": amounts,
        "allocatable": amounts,
        "conditions": [
            _condition("Ready", "True"),
            *(_condition(f"{kind}Pressure", "False") for kind in ("Memory", "Disk", "PID")),
        ],
        "nodeInfo": {"bootID": _uid(name), "kubeletVersion": "v1.37.2"},
        "images": [
            {"names": [f"{image}@sha256:{_digest(image)}", f"{image}:1.24.3"], "sizeBytes": 2**30}
            for image in images
        ],
    }
    node = _object("Node", name, spec={"providerID": f"example://{name}"}, status=status)
    features = {f"feature.node.kubernetes.io/cpu-cpuid.F{number}": "true" for number in range(60)}
    node["metadata"]["labels"] = {HOSTNAME: name, **features}
    return node


def _condition(kind: str, status: str) -> JSON:
    return {"type": kind, "status": status, "lastTransitionTime": _TIME}


def _pod(owner_kind: str, owner: str, name: str, namespace: str, node: str = "") -> JSON:
    containers = [_container("main", owner, 8080, 14), _container("proxy", owner, 9090, 6)]
    token = {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}}
    toleration = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
    spec = {
        "containers": containers,
        "volumes": [
            {"name": "config", "configMap": {"name": owner, "defaultMode": 420}},
            {"name": "kube-api-access", "projected": {"sources": [token], "defaultMode": 420}},
        ],
        "tolerations": [
            toleration | {"key": "node.kubernetes.io/not-ready"},
            toleration | {"key": "node.kubernetes.io/unreachable"},
        ],
        "restartPolicy": "Never" if owner_kind == "Job" else "Always",
        "terminationGracePeriodSeconds": 30,
        "dnsPolicy": "ClusterFirst",
        "serviceAccountName": "default",
        "securityContext": {"runAsNonRoot": True},
        "schedulerName": "default-scheduler",
        "priority": 0,
        "preemptionPolicy": "PreemptLowerPriority",
    }
    status = {"phase": "Pending", "conditions": [_condition("PodScheduled", "False")]}
    if node:
        spec["nodeName"] = node
        status = _running(name, containers)
    pod = _object("Pod", name, namespace, spec=spec, status=status)
    reference = {
        "apiVersion": "batch/v1" if owner_kind == "Job" else "apps/v1",
        "kind": owner_kind,
        "name": owner,
        "uid": _uid(owner),
        "controller": True,
    }
    pod["metadata"] |= {
        "labels": {f"app.kubernetes.io/{key}": owner for key in ("name", "instance", "part-of")},
        "annotations": {"checksum/config": _digest(owner)},
        "ownerReferences": [reference],
    }
    return pod


def _container(name: str, owner: str, port: int, variables: int) -> JSON:
    secrets = "/var/run/secrets/kubernetes.io/serviceaccount"
    return {
        "name": name,
        "image": f"registry.example.com/{owner}/{name}:1.24.3",
        "args": ["--config=/etc/app/config.yaml", f"--port={port}"],
        "ports": [{"name": name, "containerPort": port, "protocol": "TCP"}],
        "env": [{"name": f"SETTING_{n}", "value": f"value-{n}-{owner}"} for n in range(variables)],
        "resources": {"limits": {"memory": "2Gi"}, "requests": {"cpu": "250m", "memory": "2Gi"}},
        "volumeMounts": [
            {"name": "config", "mountPath": "/etc/app"},
            {"name": "kube-api-access", "readOnly": True, "mountPath": secrets},
        ],
        "readinessProbe": {
            "httpGet": {"path": "/healthz", "port": port, "scheme": "HTTP"},
            "timeoutSeconds": 1,
            "periodSeconds": 10,
            "failureThreshold": 3,
        },
        "terminationMessagePath": "/dev/termination-log",
        "terminationMessagePolicy": "File",
        "imagePullPolicy": "IfNotPresent",
    }


def _running(name: str, containers: list[JSON]) -> JSON:
    steps = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
    return {
        "phase": "Running",
        "conditions": [_condition(step, "True") for step in steps],
        "hostIP": "192.0.2.1",
        "podIP": "198.51.100.1",
        "startTime": _TIME,
        "qosClass": "Burstable",
        "containerStatuses": [
            {
                "name": container["name"],
                "state": {"running": {"startedAt": _TIME}},
                "ready": True,
                "started": True,
                "restartCount": 0,
                "image": container["image"],
                "imageID": f"registry.example.com/app@sha256:{_digest(container['image'])}",
                "containerID": f"containerd://{_digest(name)}",
                "resources": dict(container["resources"]),
                "volumeMounts": container["volumeMounts"],
            }
            for container in containers
        ],
    }


def claim_spec(template: str) -> JSON:
    class_name, count = _TEMPLATES[template]
    exactly = {"deviceClassName": class_name, "allocationMode": "ExactCount", "count": count}
    return {"devices": {"requests": [{"name": "gpu", "exactly": exactly}]}}


def _add_claim(pod: JSON, template: str) -> JSON:
    """Lets the pod use a claim of the template, and returns that claim."""
    metadata = pod["metadata"]
    name = f"{metadata['name']}-gpu"
    pod["spec"]["containers"][0]["resources"]["claims"] = [{"name": "gpu"}]
    pod["spec"]["resourceClaims"] = [{"name": "gpu", "resourceClaimTemplateName": template}]
    pod["status"]["resourceClaimStatuses"] = [{"name": "gpu", "resourceClaimName": name}]
    claim = _object("ResourceClaim", name, metadata["namespace"], spec=claim_spec(template))
    owner = {"apiVersion": "v1", "kind": "Pod", "name": metadata["name"], "uid": metadata["uid"]}
    claim["metadata"] |= {
        "annotations": {"resource.kubernetes.io/pod-claim-name": "gpu"},
        "ownerReferences": [owner | {"controller": True}],
    }
    return claim


def _allocated(pod: JSON, device: str) -> JSON:
    node = pod["spec"]["nodeName"]
    result = {"request": "gpu", "driver": DRIVER, "pool": node, "device": device}
    on_node = {"key": "metadata.name", "operator": "In", "values": [node]}
    user = {"resource": "pods", "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]}
    return {
        "allocation": {
            "devices": {"results": [result]},
            "nodeSelector": {"nodeSelectorTerms": [{"matchFields": [on_node]}]},
        },
        "reservedFor": [user],
    }

"""Random parts of a cluster that is in use: each team has a namespace and two pools of nodes."""

from __future__ import annotations

import copy
import random
from typing import Any

from dra_testing.api.scheduling_harness import Harness
from dra_testing.differential.random_workloads import HOST, NOT_READY
from dra_testing.objects import builders
from dra_testing.objects.builders import from_template, pod_spec

#: What charts write, and the API server drops, completes or spells in another way.
POD_FIELDS: dict[str, Any] = {
    "hostNetwork": False,
    "hostPID": False,
    "dnsPolicy": "ClusterFirst",
    "securityContext": {},
    "affinity": {},
    "imagePullSecrets": [],
    "initContainers": None,
    "priorityClassName": "",
    "serviceAccountName": "default",
    "automountServiceAccountToken": False,
    "enableServiceLinks": True,
}
CONTAINER_FIELDS: dict[str, Any] = {
    "imagePullPolicy": "IfNotPresent",
    "tty": False,
    "args": [],
    "securityContext": {"privileged": False},
    "ports": [{"containerPort": 80, "hostPort": 0}],
    "readinessProbe": {"httpGet": {"port": 80}, "initialDelaySeconds": 0, "timeoutSeconds": 0},
    "livenessProbe": {"grpc": {"port": 81}},
    "volumeMounts": [{"name": "tmp", "mountPath": "/scratch", "readOnly": False, "subPath": ""}],
    "env": [
        {"name": "A", "value": ""},
        {"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        {"name": "C", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
    ],
}
SCRATCH_VOLUMES: list[Any] = [
    {},
    {"emptyDir": {"sizeLimit": "0.5Gi", "medium": ""}},
    {"hostPath": {"path": "/scratch"}},
    {"configMap": {"name": "settings", "optional": False}},
    {"image": {"reference": "example.com/model"}},
    {"projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}},
]
STRATEGIES = [{}, {}, {"type": "Recreate"}, {"rollingUpdate": {"maxUnavailable": 1}}]


class Team:
    """Creates nodes, templates and volumes. The test applies ``manifests``."""

    def __init__(self, harness: Harness, seed: str) -> None:
        self.harness = harness
        self.seed = seed
        self._dice = random.Random(seed)
        self._nodes = [
            self._node(pool, number)
            for pool in ("big", "small")
            for number in range(self._dice.randint(1, 2))
        ]
        for count in (1, 2):
            harness.template(f"gpus-{count}", harness.request(count=count))
        self.manifests = {name: self._workload(name) for name in "abc"}
        self.changes: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"{self.seed}: namespace {self.harness.name} with {self.changes}"

    def _node(self, pool: str, number: int) -> str:
        name = self.harness.node(f"{pool}-{number}")
        path = f"/api/v1/nodes/{name}"
        self.harness.api("PATCH", path, {"metadata": {"labels": {"pool": pool}}})
        devices = self._dice.randint(1, 2)
        if pool == "big":
            devices = 4
            status = {"allocatable": {"cpu": "32", "memory": "128Gi"}}
            self.harness.api("PATCH", f"{path}/status", {"status": status})
        self.harness.slice(name, *(f"d{n}" for n in range(devices)))
        return name

    def _bound_volume(self, name: str) -> Any:
        namespace = self.harness.name
        here = {"key": HOST, "operator": "In", "values": [self._dice.choice(self._nodes)]}
        modes = {"accessModes": ["ReadWriteOnce"]}
        volume = modes | {
            "capacity": {"storage": "1Gi"},
            "local": {"path": "/data"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        }
        body = {"metadata": {"name": f"{namespace}-{name}"}, "spec": volume}
        self.harness.api("POST", "/api/v1/persistentvolumes", body)
        claim = modes | {"resources": {"requests": {"storage": "1Gi"}}}
        body = {"metadata": {"name": name}, "spec": claim | {"volumeName": f"{namespace}-{name}"}}
        self.harness.api("POST", f"/api/v1/namespaces/{namespace}/persistentvolumeclaims", body)
        return claim

    def _some(self, fields: dict[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in fields.items() if self._dice.random() < 0.5}

    def _workload(self, name: str) -> Any:
        dice = self._dice
        kind = dice.choice([*["Deployment"] * 7, *["StatefulSet"] * 2, "DaemonSet"])
        pod = pod_spec(from_template(dice.choice(["gpus-1"] * 4 + ["gpus-2"])))
        pod |= self._some(POD_FIELDS) | {
            "nodeSelector": {"harness": self.harness.name},
            "tolerations": [NOT_READY],
            "terminationGracePeriodSeconds": 0,
            "volumes": [{"name": "tmp", **dice.choice(SCRATCH_VOLUMES)}],
        }
        container = pod["containers"][0]
        container |= self._some(CONTAINER_FIELDS) | {"image": "example.com/app:1"}
        container["resources"]["requests"] = {
            "cpu": dice.choice([0.5, "1000m", 2]),
            "memory": "1.5Gi",
        }
        if dice.random() < 0.4:
            pod["nodeSelector"]["pool"] = dice.choice(["big", "small"])
        labels = {"app": name}
        spec: Any = {"selector": {"matchLabels": labels}}
        spec["template"] = {"metadata": {"labels": labels, "annotations": {}}, "spec": pod}
        if kind != "DaemonSet":
            spec["replicas"] = dice.choice([1, 1, 2, 2, 3, 4])
        if kind == "Deployment":
            spec["strategy"] = dice.choice(STRATEGIES)
        if kind == "Deployment" and dice.random() < 0.25:
            self._bound_volume(name)
            pod["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": name}})
        if kind == "StatefulSet" and dice.random() < 0.5:
            claims = [self._bound_volume(f"data-{name}-{n}") for n in range(spec["replicas"] + 1)]
            spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claims[0]}]
        metadata = {"name": name, "namespace": self.harness.name}
        return {"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec}

    def lose_device(self) -> None:
        """Takes the device of a pod out of service, as a drain does."""
        names = [
            pod["metadata"]["name"] for pod in self.harness.pods() if "nodeName" in pod["spec"]
        ]
        if not names:
            return
        name = self._dice.choice(names)
        (claim,) = self.harness.claims_of(name).values()
        result = claim["status"]["allocation"]["devices"]["results"][0]
        selector = {key: result[key] for key in ("driver", "pool", "device")}
        taint = builders.taint("example.com/failed")
        self.harness.create(builders.taint_rule(self.harness.name, selector, taint))

    def change(self) -> None:
        """Edits one or two manifests, or adds one."""
        for name in self._dice.sample("abcd", self._dice.choice([1, 2])):
            if name not in self.manifests:
                self.manifests[name] = self._workload(name)
                self.changes[name] = "new"
                continue
            spec = self.manifests[name]["spec"]
            how = self._dice.choice(["image", "image", "claim", "replicas"])
            if how == "replicas" and "replicas" in spec:
                spec["replicas"] += self._dice.choice([1, 1, -1])
            else:
                spec["template"]["spec"]["containers"][0]["image"] = "example.com/app:2"
            if how == "claim":
                template = self._dice.choice(["gpus-1", "gpus-2"])
                spec["template"]["spec"]["resourceClaims"] = [from_template(template)]
            self.changes[name] = how

    def follow(self, name: str, facts: Any) -> None:
        """Edits a manifest as a change of ``dra explain`` says."""
        spec = self.manifests[name]["spec"]
        if "patch" in facts:
            spec |= facts["patch"]["spec"]
            return
        pod = spec["template"]["spec"]
        changed = copy.deepcopy(facts.get("spec", {}))
        pod["containers"][0] |= changed.pop("containers", [{}])[0]
        pod |= changed
        if devices := facts.get("devices") or next(iter(facts["claims"].values()), None):
            template = self.harness.template(f"advised-{name}", *devices["requests"])
            pod["resourceClaims"] = [from_template(template)]

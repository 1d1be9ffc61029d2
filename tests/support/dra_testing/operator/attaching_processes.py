"""A fabric manager and the operator as processes, on a control plane with a scheduler.

The nodes have no kubelets: pods are bound to nodes but never start.
"""

from __future__ import annotations

import contextlib
import json
import sys
import time
from pathlib import Path
from typing import Any

from dra_core.control.temporary_taints import NAME_PREFIXES
from dra_fabric_client import Attachment, Client
from dra_testing.api.namespace import ApiNamespace
from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import GROUP, Operator
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.errors import ApiError
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS
from testcluster.sandbox import SandboxCluster

DRIVER, OTHER = "fabric.example.com", "other.example.com"
READY, FAILED = "fabric.example.com/Attached", "fabric.example.com/AttachFailed"
NODES = ("node-a", "node-b")
#: Seconds: bindingTimeout of the scheduler, and --attach-deadline of the operator.
TIMEOUT, DEADLINE = 30, 20
_COMPONENT = MANIFESTS / "components" / "operator-attaching"


def install(cluster: Cluster) -> None:
    """Set permissions, create nodes, and restart the scheduler with a short bindingTimeout."""
    operator_process.install(cluster)
    cluster.apply(_COMPONENT / "rbac.yaml")
    for name in NODES:
        _create_node(cluster, name)
    for driver in (DRIVER, OTHER):
        cluster.api("POST", f"{GROUP}/deviceclasses", builders.device_class(driver, driver))
    if not isinstance(cluster, SandboxCluster):
        _configure_scheduler(cluster)


def _create_node(cluster: Cluster, name: str) -> None:
    labels = {"kubernetes.io/hostname": name}
    cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}})
    cluster.api("PATCH", f"/api/v1/nodes/{name}", {"spec": {"taints": None}})
    room = {"pods": "500", "cpu": "64", "memory": "64Gi"}
    ready = {"type": "Ready", "status": "True", "reason": "Test"}
    status = {"capacity": room, "allocatable": room, "conditions": [ready]}
    cluster.api("PATCH", f"/api/v1/nodes/{name}/status", {"status": status})


def _configure_scheduler(cluster: Cluster) -> None:
    file = cluster.layout.config / "kube-scheduler.json"
    content = json.loads(file.read_text())
    arguments = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "DynamicResourcesArgs",
        "bindingTimeout": f"{TIMEOUT}s",
    }
    plugin = {"name": "DynamicResources", "args": arguments}
    content["profiles"] = [{"schedulerName": "default-scheduler", "pluginConfig": [plugin]}]
    file.write_text(json.dumps(content))
    cluster.stop_component("kube-scheduler")
    cluster.start_component("kube-scheduler")


class FabricProcess(Program):
    def __init__(self, log: Path, *arguments: str) -> None:
        program = (sys.executable, "-m", "dra_sandbox.fabric")
        super().__init__(["--listen=127.0.0.1:0", *arguments], log, program=program)
        (line,) = wait_for("the fabric manager listens", lambda: self.records()[:1])
        self.url = f"http://{line['event'].removeprefix('listening on ')}"
        self.client = Client(self.url)

    def attachments(self) -> list[Attachment]:
        return self.client.attachments(10.0)

    def attached(self) -> dict[str, str]:
        """Names of claims by device, for complete attachments."""
        return {i.device: i.tag["name"] for i in self.attachments() if i.state == "attached"}


def operator(
    cluster: Cluster, log: Path, fabrics: dict[str, FabricProcess], *arguments: str, **options: Any
) -> Operator:
    """The operator with an attacher for each driver."""
    flags = ["--mode=observe", f"--attach-deadline={DEADLINE}"]
    for driver, made in fabrics.items():
        flags.append(f"--attacher={driver}=fabric")
        flags.append(f"--attacher-option={driver}:url={made.url}")
    return Operator(cluster, log, *flags, *arguments, **options)


class AttachingHarness(ApiNamespace):
    """Creates slices, and pods and claims in a new namespace."""

    claim = ApiNamespace.read_claim

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster.api, "bind-")
        self.cluster = cluster

    def slice(self, count: int, driver: str = DRIVER, *more: str, **fields: Any) -> None:
        """Create or replace the pool of a fabric with this many devices."""
        name = f"pool-{driver}"
        devices = [
            {
                "name": f"fab-{index}",
                "bindsToNode": True,
                "bindingConditions": [READY, *more],
                "bindingFailureConditions": [FAILED],
                **fields,
            }
            for index in range(count)
        ]
        body = builders.resource_slice(None, *devices, driver=driver, name=name, pool="fabric")
        with contextlib.suppress(ApiError):
            self.cluster.api("DELETE", f"{GROUP}/resourceslices/{name}")
        self.cluster.api("POST", f"{GROUP}/resourceslices", body)

    def pod(self, name: str, *drivers: str, node: str = "", **fields: Any) -> None:
        """A pod, and a claim of the same name with a device of each driver."""
        requests = [
            builders.request(f"r{i}", driver, **fields)
            for i, driver in enumerate(drivers or [DRIVER])
        ]
        self.cluster.api("POST", self._claims, builders.claim(name, *requests))
        spec = operator_process.pod_spec(name)
        if node:
            spec["nodeSelector"] = {"kubernetes.io/hostname": node}
        self.cluster.api("POST", self._pods, {"metadata": {"name": name}, "spec": spec})

    def wait_allocated(self, claim: str) -> None:
        """For up to 5 s the scheduler keeps the device of a pod that was deleted while it waited.

        It retries other pods only after a change, so this makes one.
        """

        def allocated() -> bool:
            change = {"metadata": {"annotations": {"tried": str(time.monotonic())}}}
            self.cluster.api("PATCH", f"{GROUP}/resourceslices/pool-{DRIVER}", change)
            return bool(self.devices(claim))

        wait_for("the claim is allocated", allocated, timeout=30)

    def node(self, pod: str) -> str:
        """Empty until the pod is bound."""
        found = self.cluster.api("GET", f"{self._pods}/{pod}")
        return str(found["spec"].get("nodeName") or "")

    def delete_claim(self, name: str) -> None:
        self.cluster.api("DELETE", f"{self._claims}/{name}")

    def devices(self, name: str) -> list[str]:
        """Names of the devices that are allocated to a claim."""
        allocation = self.claim(name).get("status", {}).get("allocation") or {}
        return [r["device"] for r in allocation.get("devices", {}).get("results", [])]

    def conditions(self, name: str, driver: str = DRIVER) -> dict[str, tuple[str, str]]:
        """Status and reason by type."""
        for entry in self.claim(name).get("status", {}).get("devices") or []:
            if entry["driver"] == driver:
                found = entry.get("conditions") or []
                return {c["type"]: (c["status"], c.get("reason", "")) for c in found}
        return {}

    def apply(self, name: str, entry: dict[str, Any], *, manager: str, force: bool = False) -> None:
        """Server-side apply by another field manager to the entry of the claim's only device."""
        (device,) = self.devices(name)
        full = {"driver": DRIVER, "pool": "fabric", "device": device, **entry}
        body = {
            "apiVersion": "resource.k8s.io/v1",
            "kind": "ResourceClaim",
            "metadata": {"name": name},
            "status": {"devices": [full]},
        }
        query = f"fieldManager={manager}&force={str(force).lower()}"
        path = f"{self._claims}/{name}/status?{query}"
        self.cluster.api("PATCH", path, body, patch="apply")

    def events(self, claim: str) -> list[str]:
        """Reasons of the Events about a claim, in order."""
        items = [e for e in self._events(claim) if e["regarding"]["kind"] == "ResourceClaim"]
        return [reason for _, reason in sorted((e["eventTime"], e["reason"]) for e in items)]

    def taints(self) -> list[dict[str, Any]]:
        """The DeviceTaintRules of temporary taints."""
        items = self.cluster.api("GET", f"{GROUP}/devicetaintrules")["items"]
        return [i for i in items if i["metadata"]["name"].startswith(NAME_PREFIXES)]

    def close(self) -> None:
        """Delete all objects, so that all devices are free for the next test."""
        for pod in self.cluster.api("GET", self._pods)["items"]:
            with contextlib.suppress(ApiError):
                self.delete_pod(pod["metadata"]["name"])
        for claim in self.cluster.api("GET", self._claims)["items"]:
            with contextlib.suppress(ApiError):
                self.delete_claim(claim["metadata"]["name"])
        wait_for(
            "all claims are deleted", lambda: not self.cluster.api("GET", self._claims)["items"]
        )
        for rule in self.taints():
            self.cluster.api("DELETE", f"{GROUP}/devicetaintrules/{rule['metadata']['name']}")
        for item in self.cluster.api("GET", f"{GROUP}/resourceslices")["items"]:
            self.cluster.api("DELETE", f"{GROUP}/resourceslices/{item['metadata']['name']}")
        self.cluster.api("DELETE", f"/api/v1/namespaces/{self.name}")

"""Pods, claims and classes for tests on a real node."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, Protocol

from testcluster.polling import wait_for

IMAGE = "localhost/busybox:1"
#: In an Event of the kubelet, if it asks for a claim before the API server's authorizer has seen
#: that the pod is on its node. The kubelet tries again.
CLAIM_NOT_READABLE_YET = "no relationship found between node"
#: As process 1, ``sleep`` would ignore SIGTERM, and each deletion would take two seconds.
_SLEEP = "trap 'exit 0' TERM; sleep 3600 & wait"
_API = "resource.k8s.io/v1"
#: For a sandbox: the pod ``user`` with any device.
ONE_DEVICE = """
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: any}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: user}
spec: {devices: {requests: [{name: dev, exactly: {deviceClassName: any}}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: user}
spec:
  resourceClaims: [{name: dev, resourceClaimName: user}]
  containers: [{name: main, image: none, resources: {claims: [{name: dev}]}}]
"""


class Cluster(Protocol):
    """The methods of a test cluster that this module calls."""

    def kubectl(
        self,
        *arguments: str,
        input: str | None = None,  # noqa: A002
        check: bool = True,
    ) -> str: ...

    def kubectl_json(self, *arguments: str) -> Any: ...


def request(name: str, device_class: str = "gpu.example.com", **exactly: Any) -> dict[str, Any]:
    """One request of a claim."""
    return {"name": name, "exactly": {"deviceClassName": device_class, **exactly}}


def _object(kind: str, name: str, **spec: Any) -> dict[str, Any]:
    return {"apiVersion": _API, "kind": kind, "metadata": {"name": name}, "spec": spec}


def device_class(name: str, driver: str) -> dict[str, Any]:
    """A class of all devices of one driver."""
    selector = {"cel": {"expression": f"device.driver == '{driver}'"}}
    return _object("DeviceClass", name, selectors=[selector])


def claim(name: str, *requests: dict[str, Any]) -> dict[str, Any]:
    """A ResourceClaim."""
    return _object("ResourceClaim", name, devices={"requests": list(requests)})


def template(name: str, *requests: dict[str, Any]) -> dict[str, Any]:
    """A ResourceClaimTemplate."""
    return _object("ResourceClaimTemplate", name, spec=claim(name, *requests)["spec"])


def pod(
    name: str,
    claims: dict[str, dict[str, str]],
    containers: dict[str, Sequence[dict[str, str] | str]],
) -> dict[str, Any]:
    """A pod that sleeps.

    ``claims`` by their name in the pod, as ``{"resourceClaimName": ...}`` or
    ``{"resourceClaimTemplateName": ...}``; ``containers`` with the claims that they reference, by
    name or as ``{"name": ..., "request": ...}``.
    """
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": False,
            "enableServiceLinks": False,
            "dnsPolicy": "Default",
            "resourceClaims": [{"name": key, **source} for key, source in claims.items()],
            "containers": [
                {
                    "name": container,
                    "image": IMAGE,
                    "imagePullPolicy": "Never",
                    "command": ["sh", "-c", _SLEEP],
                    "resources": {
                        "claims": [{"name": r} if isinstance(r, str) else r for r in references]
                    },
                }
                for container, references in containers.items()
            ],
        },
    }


class Namespace:
    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster = cluster
        self.name = name
        cluster.kubectl("create", "namespace", name)

    def apply(self, *objects: dict[str, Any]) -> None:
        body = json.dumps({"apiVersion": "v1", "kind": "List", "items": list(objects)})
        self.cluster.kubectl("-n", self.name, "apply", "-f", "-", input=body)

    def get(self, kind: str, name: str = "") -> Any:
        return self.cluster.kubectl_json("-n", self.name, "get", kind, *([name] if name else []))

    def running(self, *names: str, timeout: float = 30.0) -> list[dict[str, Any]]:
        """The pods, once all of their containers run."""
        return [
            wait_for(f"pod {name} runs", lambda name=name: self._running(name), timeout)  # type: ignore[misc]
            for name in names
        ]

    def _running(self, name: str) -> dict[str, Any]:
        found: dict[str, Any] = self.get("pod", name)
        statuses = found["status"].get("containerStatuses", [])
        assert statuses, self._why(name)
        assert all("running" in s["state"] for s in statuses), self._why(name)
        return found

    def _why(self, name: str) -> str:
        events = (e for e in self.get("events")["items"] if e["involvedObject"].get("name") == name)
        return "\n".join([f"{e.get('reason')}: {e.get('message')}" for e in events][-6:])

    def sh(self, pod_name: str, container: str, script: str) -> str:
        """What a shell script prints to either stream in a container, whatever its status."""
        command = ["exec", pod_name, "-c", container, "--", "sh", "-c", f"{{ {script}; }} 2>&1"]
        return self.cluster.kubectl("-n", self.name, *command, check=False)

    def environment(self, pod_name: str, container: str) -> dict[str, str]:
        """The GPU variables of a container."""
        lines = self.sh(pod_name, container, "env").splitlines()
        pairs = (line.partition("=") for line in lines if line.startswith("GPU_DEVICE_"))
        return {key: value for key, _, value in pairs}

    def allocated(self, claim_name: str) -> list[str]:
        """The devices of a claim."""
        allocation = self.get("resourceclaim", claim_name)["status"]["allocation"]
        return [result["device"] for result in allocation["devices"]["results"]]

    def delete(self, kind: str, *names: str) -> None:
        self.cluster.kubectl("-n", self.name, "delete", kind, *names, "--wait=true")

    def close(self) -> None:
        """Pods first, and gone for good, so that nothing is left on the node."""
        self.cluster.kubectl("-n", self.name, "delete", "pods", "--all", "--wait=true")
        self.cluster.kubectl("delete", "namespace", self.name, "--wait=false")

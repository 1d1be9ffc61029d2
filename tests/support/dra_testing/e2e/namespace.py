"""A namespace whose pods run on a real node, for tests that use kubectl as a user does."""

from __future__ import annotations

import json
from typing import Any, Protocol

from testcluster.polling import wait_for


class Cluster(Protocol):
    """The methods of a test cluster that this module calls."""

    def kubectl(
        self,
        *arguments: str,
        input: str | None = None,  # noqa: A002
        check: bool = True,
    ) -> str: ...

    def kubectl_json(self, *arguments: str) -> Any: ...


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

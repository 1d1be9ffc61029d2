"""A namespace for pods and claims, for tests that call an API server and have no kubelet."""

from __future__ import annotations

import itertools
from typing import Any, Protocol

from testcluster.errors import NotFound
from testcluster.polling import wait_for

RESOURCES = "/apis/resource.k8s.io/v1"
_numbers = itertools.count(1)


class Call(Protocol):
    """A function that sends a request to the API server; it raises ApiError."""

    def __call__(
        self, method: str, path: str, body: Any = None, *, patch: str = "merge"
    ) -> Any: ...


class ApiNamespace:
    """Creates a namespace whose name is ``prefix`` and a number that no other test uses."""

    def __init__(self, api: Call, prefix: str) -> None:
        self.api = api
        self.name = f"{prefix}{next(_numbers)}"
        self._pods = f"/api/v1/namespaces/{self.name}/pods"
        self._claims = f"{RESOURCES}/namespaces/{self.name}/resourceclaims"
        api("POST", "/api/v1/namespaces", {"metadata": {"name": self.name}})
        account = f"/api/v1/namespaces/{self.name}/serviceaccounts/default"
        wait_for("the service account exists", lambda: self.found(account))

    def create(self, item: dict[str, Any]) -> None:
        """Create an object from a manifest, with its status."""
        core = item["apiVersion"] == "v1"
        root = "/api/v1" if core else f"/apis/{item['apiVersion']}"
        if item["kind"] in ("Pod", "ResourceClaim"):
            root += f"/namespaces/{self.name}"
        path = f"{root}/{item['kind'].lower()}{'es' if item['kind'].endswith('s') else 's'}"
        self.api("POST", path, item)
        if status := item.get("status"):
            self.api("PATCH", f"{path}/{item['metadata']['name']}/status", {"status": status})

    # -- reading objects

    def found(self, path: str) -> Any:
        """The object; None if it does not exist."""
        try:
            return self.api("GET", path)
        except NotFound:
            return None

    def read(self, resource: str, name: str) -> Any:
        """A pod or ResourceClaim; None if it does not exist."""
        root = "/api/v1" if resource == "pods" else RESOURCES
        return self.found(f"{root}/namespaces/{self.name}/{resource}/{name}")

    def read_claim(self, name: str) -> Any:
        """Raises NotFound if the claim does not exist."""
        return self.api("GET", f"{self._claims}/{name}")

    def _events(self, about: str, namespace: str = "") -> list[dict[str, Any]]:
        path = f"/apis/events.k8s.io/v1/namespaces/{namespace or self.name}/events"
        events = self.api("GET", path)["items"]
        return [event for event in events if event["regarding"].get("name") == about]

    # -- replacing the kubelet

    def set_phase(self, pod: str, phase: str = "Running") -> None:
        """Set the phase of the pod; a running pod is also ready."""
        ready = "True" if phase == "Running" else "False"
        status = {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}
        path = f"{self._pods}/{pod}/status"
        self.api("PATCH", path, {"status": status}, patch="strategic")

    def delete_pod(self, pod: str) -> None:
        """Delete a pod without a grace period."""
        path = f"{self._pods}/{pod}"
        self.api("DELETE", path, {"gracePeriodSeconds": 0})

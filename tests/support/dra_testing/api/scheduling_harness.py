"""Runs the sandbox's scheduler and controllers with any API server, and creates test objects."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import selectors
import threading
from collections.abc import Callable, Iterator
from typing import Any, Protocol

from dra_sandbox import controllers, scheduler
from dra_sandbox.client import AsyncApiClient
from dra_testing.objects import builders
from testcluster.errors import NotFound
from testcluster.polling import wait_for

RESOURCES = "/apis/resource.k8s.io/v1"
#: Seconds within which devices must be attached.
BINDING_TIMEOUT = 5.0
_numbers = itertools.count(1)


class Call(Protocol):
    """A function that sends a request to the API server; it raises ApiError."""

    def __call__(
        self, method: str, path: str, body: Any = None, *, patch: str = "merge"
    ) -> Any: ...


@contextlib.contextmanager
def running(connect: Callable[[], AsyncApiClient]) -> Iterator[None]:
    """Run scheduler and controllers in a new thread, which calls ``connect``."""
    selector = selectors.DefaultSelector()
    loop = asyncio.SelectorEventLoop(selector)

    async def run() -> None:
        async with connect() as api, asyncio.TaskGroup() as group:
            group.create_task(controllers.run(api))
            group.create_task(scheduler.run(api, binding_timeout=BINDING_TIMEOUT))

    main = loop.create_task(run())
    thread = threading.Thread(target=_run, args=(loop, main, selector), name="sandbox parts")
    thread.start()
    try:
        yield
        assert not main.done(), "scheduler or controllers stopped unexpectedly"
    finally:
        loop.call_soon_threadsafe(main.cancel)
        thread.join()


def _run(
    loop: asyncio.AbstractEventLoop, main: asyncio.Task[None], selector: selectors.BaseSelector
) -> None:
    own_sockets = len(selector.get_map())
    with contextlib.closing(loop):
        with contextlib.suppress(asyncio.CancelledError):
            loop.run_until_complete(main)
        # A TLS connection is closed when the server has confirmed it, or after 30 s.
        while len(selector.get_map()) > own_sockets:
            loop.run_until_complete(asyncio.sleep(0.05))


class Harness:
    """Creates a namespace, a DeviceClass and Nodes, with names that no other test uses."""

    def __init__(self, api: Call) -> None:
        self.api = api
        self.name = f"w{next(_numbers)}"
        self.driver = f"{self.name}.example.com"
        api("POST", "/api/v1/namespaces", {"metadata": {"name": self.name}})
        account = f"/api/v1/namespaces/{self.name}/serviceaccounts/default"
        wait_for("the service account exists", lambda: self.found(account))
        api("POST", f"{RESOURCES}/deviceclasses", builders.device_class(self.driver, self.driver))

    # -- making objects

    def node(self, suffix: str = "node", **spec: Any) -> str:
        """Create a node that stays ready; returns its name."""
        name = f"{self.name}-{suffix}"
        labels = {"kubernetes.io/hostname": name, "harness": self.name}
        body = {"metadata": {"name": name, "labels": labels}, "spec": spec}
        self.api("POST", "/api/v1/nodes", body)
        status = {
            "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "200"},
            "conditions": [{"type": "Ready", "status": "True"}],
        }
        self.api("PATCH", f"/api/v1/nodes/{name}/status", {"status": status})
        return name

    def slice(self, node: str, *devices: str | dict[str, Any], **spec: Any) -> None:
        """Create a ResourceSlice with all devices of a node."""
        listed = [{"name": item} if isinstance(item, str) else item for item in devices]
        pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
        body = {"driver": self.driver, "pool": pool, "nodeName": node, "devices": listed}
        name = {"metadata": {"name": f"{node}-slice"}}
        self.api("POST", f"{RESOURCES}/resourceslices", {**name, "spec": body | spec})

    def request(self, name: str = "gpu", **exactly: Any) -> dict[str, Any]:
        """A request for devices of the driver."""
        return builders.request(name, self.driver, **exactly)

    def template(self, name: str, *requests: dict[str, Any], **devices: Any) -> str:
        """Create a ResourceClaimTemplate; returns its name."""
        spec = {"spec": {"devices": {"requests": list(requests), **devices}}}
        path = f"{RESOURCES}/namespaces/{self.name}/resourceclaimtemplates"
        self.api("POST", path, {"metadata": {"name": name}, "spec": spec})
        return name

    def claim(self, name: str, *requests: dict[str, Any]) -> None:
        self.create(builders.claim(name, *requests))

    def pod(self, pod_name: str, *claims: dict[str, str], **spec: Any) -> None:
        """Create a pod; ``claims`` are entries of ``spec.resourceClaims``."""
        body = {"metadata": {"name": pod_name}, "spec": pod_spec(*claims) | spec}
        self.api("POST", f"/api/v1/namespaces/{self.name}/pods", body)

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

    def pods(self) -> list[Any]:
        """All pods that are not being deleted."""
        items = self.api("GET", f"/api/v1/namespaces/{self.name}/pods")["items"]
        return [pod for pod in items if "deletionTimestamp" not in pod["metadata"]]

    def events(self, reason: str) -> list[str]:
        events = self.api("GET", f"/api/v1/namespaces/{self.name}/events")["items"]
        return [event["message"] for event in events if event["reason"] == reason]

    def wait_scheduled(self, pod: str) -> str:
        """Wait until the pod has a node; returns the node."""
        probe = lambda: self.read("pods", pod)["spec"].get("nodeName")  # noqa: E731
        return str(wait_for(f"pod {pod} has a node", probe))

    def claims_of(self, pod: str) -> dict[str, Any]:
        """The claims that were created for the pod, by their names in the pod."""
        statuses = self.read("pods", pod)["status"]["resourceClaimStatuses"]
        return {s["name"]: self.read("resourceclaims", s["resourceClaimName"]) for s in statuses}

    def devices(self, pod: str) -> dict[str, str]:
        """Wait until the pod has a node; returns its devices by request."""
        self.wait_scheduled(pod)
        return {
            result["request"]: result["device"]
            for claim in self.claims_of(pod).values()
            for result in claim["status"]["allocation"]["devices"]["results"]
        }

    def wait_unschedulable(self, pod: str, *texts: str) -> str:
        """Wait until the message of the pod's condition contains these texts."""

        def probe() -> str:
            conditions = self.read("pods", pod)["status"]["conditions"]
            found = {item["type"]: item for item in conditions}["PodScheduled"]
            assert found["status"] == "False", found
            assert found["reason"] == "Unschedulable", found
            assert all(text in found["message"] for text in texts), found
            return str(found["message"])

        return wait_for(f"pod {pod} is unschedulable: {texts}", probe)

    # -- replacing the kubelet

    def set_phase(self, pod: str, phase: str = "Running") -> None:
        """Set the phase of the pod; a running pod is also ready."""
        ready = "True" if phase == "Running" else "False"
        status = {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}
        path = f"/api/v1/namespaces/{self.name}/pods/{pod}/status"
        self.api("PATCH", path, {"status": status}, patch="strategic")

    def delete_pod(self, pod: str) -> None:
        """Delete a pod without a grace period."""
        path = f"/api/v1/namespaces/{self.name}/pods/{pod}"
        self.api("DELETE", path, {"gracePeriodSeconds": 0})


def pod_spec(*claims: dict[str, str]) -> dict[str, Any]:
    """The spec of a pod whose container uses all claims."""
    container = {
        "name": "main",
        "image": "example.com/none",
        "resources": {"claims": [{"name": claim["name"]} for claim in claims]},
    }
    return {"containers": [container], "resourceClaims": list(claims)}


def from_template(template: str, name: str = "gpu") -> dict[str, str]:
    """An entry of ``spec.resourceClaims``."""
    return {"name": name, "resourceClaimTemplateName": template}

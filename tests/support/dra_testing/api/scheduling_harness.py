"""Runs the sandbox's scheduler and controllers with any API server, and creates test objects."""

from __future__ import annotations

import asyncio
import contextlib
import selectors
import threading
from collections.abc import Callable, Iterator
from typing import Any

from dra_core.schema.servers import Server
from dra_sandbox import controllers, scheduler
from dra_sandbox.client import AsyncApiClient
from dra_testing.api.namespace import RESOURCES, ApiNamespace, Call
from dra_testing.objects import builders
from testcluster.polling import wait_for

#: Seconds within which devices must be attached.
BINDING_TIMEOUT = 5.0


@contextlib.contextmanager
def running(
    connect: Callable[[], AsyncApiClient],
    server: Server | None = None,
    *,
    with_controllers: bool = True,
) -> Iterator[None]:
    """Run scheduler and controllers in a new thread, which calls ``connect``."""
    selector = selectors.DefaultSelector()
    loop = asyncio.SelectorEventLoop(selector)

    async def run() -> None:
        async with connect() as api, asyncio.TaskGroup() as group:
            if with_controllers:
                group.create_task(controllers.run(api))
            group.create_task(scheduler.run(api, server, binding_timeout=BINDING_TIMEOUT))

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


class Harness(ApiNamespace):
    """Creates a namespace, a DeviceClass and Nodes, with names that no other test uses."""

    def __init__(self, api: Call) -> None:
        super().__init__(api, "w")
        self.driver = f"{self.name}.example.com"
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
        body = builders.resource_slice(node, *listed, driver=self.driver, name=f"{node}-slice")
        body["spec"] |= spec
        self.api("POST", f"{RESOURCES}/resourceslices", body)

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
        body = {"metadata": {"name": pod_name}, "spec": builders.pod_spec(*claims, **spec)}
        self.api("POST", self._pods, body)

    # -- reading objects

    def pods(self) -> list[Any]:
        """All pods that are not being deleted."""
        items = self.api("GET", self._pods)["items"]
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

"""The scheduler's cache of nodes, DeviceClasses, devices, taints and allocations."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from dra_core.allocation.allocator import gates
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.schema.servers import Server
from dra_sandbox.client import JSON, Informers
from dra_sandbox.scheduler.nodes import Usage

_RESOURCES: Final = "/apis/resource.k8s.io/v1"


class Cluster:
    """Caches all nodes, devices and DeviceClasses.

    ``rules`` is the URL path of DeviceTaintRules. The function ``changed`` is called after each
    change that might allow a pending pod to be scheduled.
    """

    def __init__(
        self, informers: Informers, rules: str, changed: Callable[[], None], server: Server | None
    ) -> None:
        self._changed = changed
        self.nodes: dict[str, JSON] = {}
        self._snapshot = ClusterSnapshot(whole=True)
        self.classes, self.devices = self._snapshot.classes, self._snapshot.devices
        if server:
            self.devices.minor = server.minor
            self.devices.gates_off = gates.off_in(server.minor, server.gates)
        self.usage = Usage()
        informers.get("/api/v1/nodes", self._node_changed)
        for path in (f"{_RESOURCES}/deviceclasses", f"{_RESOURCES}/resourceslices", rules):
            informers.get(path, self._devices_changed)

    def _node_changed(self, kind: str, node: JSON) -> None:
        """Handle a Node event, ignoring heartbeats because they do not affect scheduling."""
        name, status = node["metadata"]["name"], node.get("status") or {}
        current = {
            "metadata": {"name": name, "labels": node["metadata"].get("labels")},
            "spec": node["spec"],
            "status": {field: status.get(field) for field in ("allocatable", "declaredFeatures")},
        }
        if kind == "DELETED":
            self.nodes.pop(name, None)
        elif self.nodes.get(name) != current:
            self.nodes[name] = current
            self._changed()

    def _devices_changed(self, event: str, item: JSON) -> None:
        self._changed()
        self._snapshot.change(event, item)

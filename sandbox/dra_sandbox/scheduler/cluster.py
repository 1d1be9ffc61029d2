"""What the scheduler knows about nodes, DeviceClasses, devices, taints and allocations."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from dra_core import wire
from dra_core.allocation.devices import Devices
from dra_core.model.requests import DeviceClass
from dra_sandbox.client import JSON, Informers
from dra_sandbox.scheduler.nodes import Usage

_RESOURCES: Final = "/apis/resource.k8s.io/v1"


class Cluster:
    """Knows all nodes, devices and DeviceClasses.

    ``rules`` is the URL path of DeviceTaintRules. ``changed`` is called when unschedulable pods may
    have become schedulable.
    """

    def __init__(self, informers: Informers, rules: str, changed: Callable[[], None]) -> None:
        self._changed = changed
        self.nodes: dict[str, JSON] = {}
        self.classes: dict[str, DeviceClass] = {}
        self.devices = Devices()
        self.usage = Usage()
        informers.get("/api/v1/nodes", self._node_changed)
        informers.get(f"{_RESOURCES}/deviceclasses", self._class_changed)
        informers.get(f"{_RESOURCES}/resourceslices", self._slice_changed)
        informers.get(rules, self._rule_changed)

    def _node_changed(self, kind: str, node: JSON) -> None:
        """Ignore heartbeats, which do not affect scheduling."""
        name = node["metadata"]["name"]
        current = {
            "metadata": {"name": name, "labels": node["metadata"].get("labels")},
            "spec": node["spec"],
            "status": {"allocatable": (node.get("status") or {}).get("allocatable")},
        }
        if kind == "DELETED":
            self.nodes.pop(name, None)
        elif self.nodes.get(name) != current:
            self.nodes[name] = current
            self._changed()

    def _class_changed(self, kind: str, item: JSON) -> None:
        self._changed()
        self.classes.pop(item["metadata"]["name"], None)
        if kind != "DELETED":
            found = wire.read(item)
            assert isinstance(found, DeviceClass)  # noqa: S101 - for the type checker
            self.classes[found.metadata.name] = found

    def _slice_changed(self, kind: str, item: JSON) -> None:
        self._changed()
        self.devices.slice_changed(kind, item)

    def _rule_changed(self, kind: str, item: JSON) -> None:
        self._changed()
        self.devices.rule_changed(kind, item)

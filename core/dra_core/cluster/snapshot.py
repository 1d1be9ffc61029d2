"""The objects of a cluster that decide whether a pod gets its devices."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from dra_core import wire
from dra_core.allocation.devices import Devices
from dra_core.allocation.gates import DEFAULT_OFF
from dra_core.allocation.nodes import Amounts, requests, unknown_node
from dra_core.model.requests import DeviceClass
from dra_core.schema.servers import DEFAULT_MINOR
from dra_core.wire import JSON

#: Namespace and name.
Key = tuple[str, str]


class ClusterSnapshot:
    """Holds the API objects that decide whether pods get devices: slices, claims, nodes and more.

    ``whole`` is True if the objects come from an API server rather than from files. ``gates_off``
    names the feature gates that are off in kube-scheduler. Without Node objects, the snapshot uses
    the node names in ResourceSlices and assumes that all label selectors match.
    """

    def __init__(self, *, whole: bool, gates_off: frozenset[str] = DEFAULT_OFF) -> None:
        self.whole = whole
        #: The minor version of Kubernetes; files do not tell it.
        self.minor = DEFAULT_MINOR
        self.devices = Devices(gates_off)
        self.classes: dict[str, DeviceClass] = {}
        self.objects: dict[str, dict[Key, JSON]] = {}
        #: Kinds that the user may not list: an object that is missing here may exist.
        self.unlisted: set[str] = set()
        #: Whether the API server is known to drop ``extendedResourceName`` of DeviceClasses.
        self.drops_extended_resources = False

    def add(self, items: Iterable[JSON]) -> None:
        """Adds objects to the snapshot. Raises InvalidObject if a required field is missing."""
        for item in items:
            self.change("ADDED", item)

    def change(self, event: str, item: JSON) -> None:
        """Applies an ADDED, MODIFIED or DELETED event. Raises InvalidObject for a missing field."""
        kind, metadata = str(item.get("kind")), item.get("metadata") or {}
        deleted = event == "DELETED"
        if kind == "ResourceSlice":
            self.devices.slice_changed(event, item)
        elif kind == "DeviceTaintRule":
            self.devices.rule_changed(event, item)
        elif kind == "DeviceClass" and deleted:
            self.classes.pop(metadata["name"], None)
        elif kind == "DeviceClass":
            found = wire.read(item)
            assert isinstance(found, DeviceClass)  # noqa: S101 - for the type checker
            self.classes[found.metadata.name] = found
        else:
            key = metadata.get("namespace") or "default", str(metadata.get("name"))
            if deleted:
                self.objects.get(kind, {}).pop(key, None)
            else:
                self.objects.setdefault(kind, {})[key] = item
            if kind == "ResourceClaim":
                name, status = "/".join(key), {} if deleted else item.get("status") or {}
                allocation = status.get("allocation") or {}
                self.devices.set_allocation(name, allocation, _user(name, status))

    def find(self, kind: str, namespace: str, name: str) -> JSON | None:
        return self.objects.get(kind, {}).get((namespace, name))

    def names(self, kind: str, namespace: str) -> list[str]:
        return [name for space, name in self.objects.get(kind, {}) if space == namespace]

    def knows(self, kind: str) -> bool:
        """Returns whether this kind was loaded, so that a missing object really does not exist."""
        return kind in self.objects or (self.whole and kind not in self.unlisted)

    @property
    def knows_nodes(self) -> bool:
        return "Node" in self.objects

    def nodes(self) -> list[JSON]:
        """Returns the Nodes or, if there are none, placeholders for the nodes in ResourceSlices."""
        if self.knows_nodes:
            return list(self.objects["Node"].values())
        return [unknown_node(name) for name in self.devices.node_names() or ["any-node"]]

    def nodes_with_needed_resources(self) -> list[str]:
        """Returns the names of nodes that have a device that needs cpu, memory or hugepages."""
        needing = (
            pool.slices[0].spec.node_name
            for pool in self.devices.pools()
            if any(d.device.node_allocatable or d.device.node_allocatable_136 for d in pool.devices)
        )
        return sorted(set(filter(None, needing)))

    def used_by_pods(self) -> dict[str, Amounts]:
        used: dict[str, Amounts] = {}
        for pod in self.objects.get("Pod", {}).values():
            node = pod["spec"].get("nodeName")
            if node and (pod.get("status") or {}).get("phase") not in ("Succeeded", "Failed"):
                used.setdefault(node, Counter()).update(requests(pod))
        return used


def _user(claim: str, status: JSON) -> str:
    """Returns ``pod <name>`` if exactly one pod uses the claim, otherwise ``claim <name>``."""
    users = status.get("reservedFor") or []
    if len(users) == 1 and users[0].get("resource") == "pods":
        return f"pod {claim.partition('/')[0]}/{users[0]['name']}"
    return f"claim {claim} ({len(users) or 'no'} pods)"

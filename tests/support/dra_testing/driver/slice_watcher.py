"""The ResourceSlices of a driver as a scheduler sees them, after each watch event."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dra_core import wire
from dra_core.errors import ApiError
from dra_service.kube.client import ApiClient
from dra_service.kube.watch import list_all, watch
from dra_testing.objects import builders
from testcluster import errors
from testcluster.cluster import Cluster
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

_PATH = f"/apis/{wire.API_VERSION}/resourceslices"
_ROLE = MANIFESTS / "base/driver-rbac.yaml"
_NAMESPACE = _ROLE.with_name("namespace.yaml")


def driver_kubeconfig(cluster: Cluster, node: str | None) -> Path:
    """Credentials of the driver's service account with its shipped rights, bound to a node."""
    cluster.apply(_NAMESPACE, _ROLE)
    return cluster.service_account_kubeconfig("dragoman-system", "dragoman-driver", node=node)


def make_node(cluster: Cluster, name: str) -> None:
    """A Node object without a kubelet."""
    cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": name}})


def declare_node_allocatable(api: Callable[..., Any], node: str) -> None:
    """Declare the feature for a Node, as a kubelet does, and wait until its slices may use it.

    Admission reads Nodes from a cache, which follows the write.
    """
    status = {"declaredFeatures": ["DRANodeAllocatableResources"]}
    api("PATCH", f"/api/v1/nodes/{node}/status", {"status": status})
    mapped = {"cpu": {"mapping": {"deviceMultiplier": "1"}}}
    device = builders.device("probe", nodeAllocatableResources=mapped)
    probe = builders.resource_slice(
        node, device, driver="probe.example.com", name="probe", pool="probe"
    )
    wait_for(
        f"admission knows the features of node {node}",
        lambda: api("POST", f"{_PATH}?dryRun=All", probe),
        forgiving=(errors.ApiError,),
    )


def slices_of(cluster: Cluster, driver: str) -> list[dict[str, Any]]:
    """All slices of a driver, sorted by name."""
    ours = [item for item in cluster.api("GET", _PATH)["items"] if item["spec"]["driver"] == driver]
    return sorted(ours, key=lambda item: str(item["metadata"]["name"]))


@dataclass(frozen=True)
class Moment:
    """The slices after a watch event. ``devices`` is None while the pool is incomplete."""

    at: float
    event: str
    name: str
    generation: int
    slices: tuple[tuple[str, str], ...]  # name, resourceVersion
    devices: tuple[str, ...] | None
    #: The same without devices that have the taint for removed devices.
    offered: tuple[str, ...] | None


class Watcher:
    """Watches the slices of ``node``, and records their state after each event in ``moments``.

    If ``node`` is empty, it watches the slices that have no ``nodeName``. With ``driver`` it
    watches only the slices of this driver.
    """

    def __init__(self, cluster: Cluster, node: str, driver: str = "") -> None:
        self._api = ApiClient.connect(cluster.kubeconfig)
        selector = f"spec.nodeName={node}" + (f",spec.driver={driver}" if driver else "")
        self._query = {"fieldSelector": selector}
        self._slices: dict[str, dict[str, Any]] = {}
        self._stop = threading.Event()
        self.moments: list[Moment] = []
        listed = list_all(self._api, _PATH, self._query)
        for item in listed.items:
            self._take("ADDED", item)
        self._thread = threading.Thread(
            target=self._follow, args=(listed.resource_version,), daemon=True
        )
        self._thread.start()

    def _follow(self, version: str) -> None:
        while not self._stop.is_set():
            try:
                for event in watch(self._api, _PATH, self._query, version):
                    version = event.object["metadata"]["resourceVersion"]
                    if event.kind != "BOOKMARK":
                        self._take(event.kind, event.object)
            except ApiError:
                self._stop.wait(0.2)

    def _take(self, kind: str, item: dict[str, Any]) -> None:
        name = item["metadata"]["name"]
        if kind == "DELETED":
            self._slices.pop(name, None)
        else:
            self._slices[name] = item
        specs = [s["spec"] for _, s in sorted(self._slices.items())]
        newest = max((s["pool"]["generation"] for s in specs), default=0)
        current = [s for s in specs if s["pool"]["generation"] == newest]
        complete = {s["pool"]["resourceSliceCount"] for s in current} == {len(current)}
        devices = tuple(d["name"] for s in current for d in s.get("devices", ()))
        offered = tuple(
            d["name"]
            for s in current
            for d in s.get("devices", ())
            if not any(t["key"] == f"{s['driver']}/removed" for t in d.get("taints", ()))
        )
        self.moments.append(
            Moment(
                at=time.monotonic(),
                event=kind,
                name=name,
                generation=newest,
                slices=tuple(
                    (n, s["metadata"]["resourceVersion"]) for n, s in sorted(self._slices.items())
                ),
                devices=devices if complete else None,
                offered=offered if complete else None,
            )
        )

    @property
    def now(self) -> Moment:
        """The current state."""
        return self.moments[-1]

    def age(self) -> float:
        """Seconds since the last event."""
        return time.monotonic() - self.now.at

    def wait_for(self, devices: tuple[str, ...], timeout: float = 20.0) -> Moment:
        """Wait until exactly these devices are published, complete and in this order."""
        wait_for(
            f"{len(devices)} devices published",
            lambda: bool(self.moments) and self.now.devices == devices,
            timeout,
        )
        return self.now

    def saw(self, devices: tuple[str, ...] | None, since: int) -> None:
        """Wait for a moment, from number ``since`` on, with these devices."""
        wanted = "an incomplete pool" if devices is None else f"{len(devices)} devices"
        wait_for(f"{wanted} seen", lambda: devices in [m.devices for m in self.moments[since:]])

    def longest_incomplete(self, since: int = 0) -> float:
        """The longest time in seconds for which the pool was incomplete."""
        longest, began = 0.0, None
        for moment in self.moments[since:]:
            if moment.devices is None:
                began = began if began is not None else moment.at
            elif began is not None:
                longest, began = max(longest, moment.at - began), None
        return longest

    def stop(self) -> None:
        self._stop.set()

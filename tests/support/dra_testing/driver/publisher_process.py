"""A Node without a kubelet, and a driver that reaches the API server through a fault proxy."""

from __future__ import annotations

import itertools
import json
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.driver.node_folders import VENDOR_PROGRAM
from dra_testing.driver.slice_watcher import (
    Watcher,
    declare_node_allocatable,
    driver_kubeconfig,
    make_node,
    slices_of,
)
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

DRIVER = "pools.example.com"
PROGRAM: dict[str, Any] = VENDOR_PROGRAM | {
    "program": (sys.executable, "-m", "dra_testing.sample_drivers.pools_driver")
}
SLICES = "/apis/resource.k8s.io/v1/resourceslices"
FEATURE = "DRANodeAllocatableResources"

#: Requests, events and log records that are shown after a failure.
_SHOWN = 30

_numbers = itertools.count(1)

JSON = dict[str, Any]


def devices(*names: str, **fields: Any) -> list[JSON]:
    """Devices with these names, all with the same fields."""
    return [{"name": name, **fields} for name in names]


def numbered(count: int, **fields: Any) -> list[JSON]:
    """Devices ``d-0``, ``d-1`` and so on."""
    return devices(*(f"d-{n}" for n in range(count)), **fields)


def names(count: int) -> tuple[str, ...]:
    """The names of ``numbered(count)``."""
    return tuple(f"d-{n}" for n in range(count))


def write(file: Path, content: JSON) -> None:
    """Replace the file of :mod:`dra_testing.sample_drivers.pools_driver` atomically."""
    temporary = file.with_suffix(".tmp")
    temporary.write_text(json.dumps(content))
    temporary.replace(file)


class PublisherProcess:
    def __init__(self, cluster: Cluster, folder: Path, start: Callable[..., Program]) -> None:
        self.cluster = cluster
        self.node = f"publisher-{next(_numbers)}"
        make_node(cluster, self.node)
        self.watcher = Watcher(cluster, self.node)
        self.proxy = FaultProxy(driver_kubeconfig(cluster, self.node), folder)
        self.folder = folder
        self.file = folder / "pools.json"
        self._start = start
        self.driver: Program

    # -- the driver

    def set_pools(self, *pools: JSON | list[JSON]) -> None:
        """The driver reports these pools; a list is a pool of the node with these devices."""
        full = [{"devices": p} if isinstance(p, list) else p for p in pools]
        self.write({"pools": full})

    def fail_discovery(self, why: str) -> None:
        self.write({"error": why})

    def write(self, content: JSON) -> None:
        write(self.file, content)

    def run(self, *more: str, rescan: float = 60.0) -> Program:
        """Start another driver process."""
        number = next(_numbers)
        self.driver = self._start(
            f"--option=pools={self.file}",
            f"--node-name={self.node}",
            f"--kubeconfig={self.proxy.kubeconfig}",
            f"--kubelet-root={self.folder / 'k'}",
            f"--cdi-dir={self.folder / 'cdi'}",
            f"--rescan-interval={rescan}",
            "--http-address=127.0.0.1:0",
            "--log-level=debug",
            *more,
            log=self.folder / f"driver-{number}.log",
            **PROGRAM,
        )
        return self.driver

    def start(self, *pools: JSON | list[JSON], rescan: float = 60.0) -> Program:
        """Start a driver that reports these pools."""
        self.set_pools(*pools)
        return self.run(rescan=rescan)

    def change_pools(self, *pools: JSON | list[JSON]) -> None:
        """The driver reports other pools, and discovers them now."""
        self.set_pools(*pools)
        self.driver.signal(signal.SIGHUP)

    # -- the cluster

    def declare_feature(self) -> None:
        """Declare ``FEATURE`` for the Node, as a kubelet does."""
        declare_node_allocatable(self.cluster.api, self.node)

    def slices(self) -> list[JSON]:
        """The slices of this node, by name."""
        found = slices_of(self.cluster, DRIVER)
        return [s for s in found if s["metadata"]["ownerReferences"][0]["name"] == self.node]

    def delete_slices(self, *items: JSON) -> None:
        """Delete these slices, by default all of this node."""
        for item in items or self.slices():
            self.cluster.api("DELETE", f"{SLICES}/{item['metadata']['name']}")

    def published(self) -> dict[str, JSON]:
        """The published devices by name."""
        return {d["name"]: d for s in self.slices() for d in s["spec"].get("devices", ())}

    def wait_for(self, *names: str, timeout: float = 20.0) -> None:
        """Wait until exactly these devices are published, complete and in this order."""
        self.watcher.wait_for(names, timeout)

    def history(self) -> str:
        """The last requests, watch events and log records, to explain a rare failure.

        Times are of the monotonic clock, except those of the log.
        """
        calls = [str(call) for call in self.proxy.calls[-_SHOWN:]]
        moments = [
            f"{m.at:.2f} {m.event} {m.name}, generation {m.generation}, "
            f"{'incomplete' if m.devices is None else f'{len(m.devices)} devices'}"
            for m in self.watcher.moments[-_SHOWN:]
        ]
        log = [json.dumps(record) for record in self.driver.records()[-_SHOWN:]]
        now = f"{time.monotonic():.2f} now"
        return "\n".join(["requests:", *calls, "events:", *moments, "log:", *log, now])

    def events(self) -> list[JSON]:
        """The driver's Events about the Node, except that no kubelet runs here."""
        path = "/apis/events.k8s.io/v1/namespaces/default/events"
        listed: list[JSON] = self.cluster.api("GET", path)["items"]
        ours = [item for item in listed if item["reportingController"] == DRIVER]
        ours = [item for item in ours if item["reason"] != "NotRegistered"]
        return [item for item in ours if item["regarding"]["name"] == self.node]

    def wait_until_published(self) -> None:
        """Wait until the driver reports that all pools are published."""
        wait_for(
            "all pools are published",
            lambda: self.driver.conditions()["Published"][0],
            timeout=30.0,
        )

    def close(self) -> None:
        self.watcher.stop()
        if hasattr(self, "driver"):
            self.driver.finish()
        self.proxy.close()
        self.delete_slices()
        self.cluster.api("DELETE", f"/api/v1/nodes/{self.node}")

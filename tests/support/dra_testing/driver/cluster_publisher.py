"""Runs drivers with ``--no-node``, with the RBAC rules and admission policy of the manifests."""

from __future__ import annotations

import contextlib
import itertools
import signal
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.driver.publisher_process import PROGRAM, SLICES, write
from dra_testing.driver.slice_watcher import Watcher, driver_kubeconfig, make_node, slices_of
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.errors import ApiError
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

COMPONENT = MANIFESTS / "components/cluster-publisher"
#: The driver of the shipped policy and role.
DRIVER = "ports.example.com"
ACCOUNT = "dragoman-cluster-publisher"
NAMESPACE = "dragoman-publisher"
LEASE = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases/{DRIVER}-publisher"
POD_UID = "5d2c1b5e-0f55-4c39-9d0c-7a1e5c2b9f01"

JSON = dict[str, Any]
_numbers = itertools.count(1)


def install(cluster: Cluster) -> None:
    """Namespace, service account, rights and policy."""
    cluster.apply(*(COMPONENT / f for f in ("namespace.yaml", "rbac.yaml", "admission.yaml")))


def slice_of(driver: str = DRIVER, *, pool: str = "p", **spec: Any) -> JSON:
    """The spec of a slice with one device."""
    named = {"name": pool, "generation": 1, "resourceSliceCount": 1}
    return {"driver": driver, "pool": named, "devices": [{"name": "d"}], **spec}


@dataclass
class Publisher:
    """A running driver with ``--no-node``, which publishes the pools in ``file``."""

    name: str
    file: Path
    process: Program

    def change_pools(self, *pools: JSON) -> None:
        """Report other pools, and discover them now."""
        write(self.file, {"pools": list(pools)})
        self.process.signal(signal.SIGHUP)

    def fail_discovery(self, why: str) -> None:
        write(self.file, {"error": why})
        self.process.signal(signal.SIGHUP)

    def is_leader(self) -> bool:
        return "dra_driver_publisher_leading 1.0\n" in self.process.get("/metrics")[1]

    def wait_until_published(self) -> None:
        """Wait until this publisher reports that it has published all pools."""
        wanted = (True, "all pools are published")
        wait_for(
            "all pools are published",
            lambda: self.process.conditions()["Published"] == wanted,
            timeout=30.0,
        )


class ClusterPublisherHarness:
    def __init__(self, cluster: Cluster, folder: Path, start: Callable[..., Program]) -> None:
        self.cluster = cluster
        self.folder = folder
        self._start = start
        self._account = cluster.service_account_kubeconfig(NAMESPACE, ACCOUNT)
        self._proxies: list[FaultProxy] = []
        self._nodes: list[str] = []
        self.watcher = Watcher(cluster, "", DRIVER)

    def run(
        self,
        *pools: JSON,
        name: str = "",
        proxy: FaultProxy | None = None,
        more: tuple[str, ...] = (),
    ) -> Publisher:
        """Start another publisher, with these pools."""
        number = next(_numbers)
        name = name or f"publisher-{number}"
        file = self.folder / f"{name}.json"
        write(file, {"pools": list(pools)})
        process = self._start(
            "--no-node",
            f"--driver-name={DRIVER}",
            f"--option=pools={file}",
            f"--kubeconfig={proxy.kubeconfig if proxy else self._account}",
            f"--lease-namespace={NAMESPACE}",
            f"--identity={name}",
            f"--pod-uid={POD_UID}",
            "--http-address=127.0.0.1:0",
            "--log-level=debug",
            *more,
            log=self.folder / f"{number}.log",
            **PROGRAM,
        )
        return Publisher(name, file, process)

    def run_profile(self) -> Program:
        """Start profile ports like the shipped Deployment."""
        return self._start(
            "--no-node",
            "--profile=ports",
            f"--kubeconfig={self._account}",
            f"--lease-namespace={NAMESPACE}",
            log=self.folder / f"{next(_numbers)}.log",
        )

    def proxy(self) -> FaultProxy:
        folder = self.folder / f"proxy-{next(_numbers)}"
        folder.mkdir()
        made = FaultProxy(self._account, folder)
        self._proxies.append(made)
        return made

    def node(self) -> str:
        """Create a Node without a kubelet."""
        name = f"fabric-node-{next(_numbers)}"
        make_node(self.cluster, name)
        self._nodes.append(name)
        return name

    def node_instance(self, node: str, *pools: JSON) -> Program:
        """Start an instance of the same driver on a node."""
        folder = self.folder / node
        folder.mkdir(exist_ok=True)
        file = folder / "pools.json"
        write(file, {"pools": list(pools)})
        return self._start(
            f"--driver-name={DRIVER}",
            f"--node-name={node}",
            f"--option=pools={file}",
            f"--kubeconfig={driver_kubeconfig(self.cluster, node)}",
            f"--kubelet-root={folder / 'k'}",
            f"--cdi-dir={folder / 'c'}",
            log=folder / f"log-{next(_numbers)}",
            **PROGRAM,
        )

    # -- the cluster

    def slices(self) -> list[JSON]:
        """All slices of the driver, by name."""
        return slices_of(self.cluster, DRIVER)

    def slices_without_node(self) -> list[JSON]:
        """Slices without ``nodeName`` and without an owner."""
        return [
            item
            for item in self.slices()
            if "nodeName" not in item["spec"] and "ownerReferences" not in item["metadata"]
        ]

    def slices_of_nodes(self) -> dict[str, str]:
        """The resourceVersion of all other slices, by name."""
        free = [item["metadata"]["name"] for item in self.slices_without_node()]
        return {
            item["metadata"]["name"]: item["metadata"]["resourceVersion"]
            for item in self.slices()
            if item["metadata"]["name"] not in free
        }

    def create_slice(self, name: str, owner: JSON | None = None, **spec: Any) -> Any:
        """Create a slice as another client."""
        metadata: JSON = {"name": name}
        if owner:
            metadata["ownerReferences"] = [owner]
        return self.cluster.api("POST", SLICES, {"metadata": metadata, "spec": slice_of(**spec)})

    def delete(self, *items: JSON) -> None:
        for item in items:
            self.cluster.api("DELETE", f"{SLICES}/{item['metadata']['name']}")

    def holder(self) -> str:
        """The holder of the Lease."""
        return str(self.cluster.api("GET", LEASE)["spec"].get("holderIdentity") or "")

    def close(self) -> None:
        """Must be called after all processes have ended."""
        self.watcher.stop()
        for proxy in self._proxies:
            proxy.close()
        self.delete(*self.slices())
        for node in self._nodes:
            self.cluster.api("DELETE", f"/api/v1/nodes/{node}")
        with contextlib.suppress(ApiError):
            self.cluster.api("DELETE", LEASE)

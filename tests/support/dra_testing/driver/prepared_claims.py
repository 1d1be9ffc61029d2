"""A node with the vendor's driver, for tests of prepared claims."""

from __future__ import annotations

import contextlib
import hashlib
import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from dra_core.claims import checkpoints
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.driver.kubelet import Claim
from dra_testing.driver.node_folders import (
    VENDOR,
    VENDOR_PROGRAM,
    AllocatedDevice,
    Claims,
    DriverHarness,
)
from dra_testing.driver.slice_watcher import driver_kubeconfig, make_node
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster


class Node:
    """Claims are allocated to this node. ``start`` is the fixture ``start_driver``."""

    def __init__(self, folder: Path, cluster: Cluster, start: Callable[..., Program]) -> None:
        self.cluster = cluster
        self.harness = DriverHarness(folder, cluster.kubeconfig, VENDOR)
        self.claims = Claims(cluster, self.harness.node)
        self._start = start

    def launch(self, *arguments: str, **options: Any) -> Program:
        return self._start(*self.harness.vendor_arguments(*arguments), **(VENDOR_PROGRAM | options))

    def start(self, *arguments: str) -> Program:
        driver = self.launch(*arguments)
        driver.wait_for("serving", timeout=60.0)
        return driver

    def register(self) -> None:
        """Create the Node, so that the driver can publish, and use the driver's own account."""
        make_node(self.cluster, self.harness.node)
        self.harness.credentials = driver_kubeconfig(self.cluster, self.harness.node)

    @contextlib.contextmanager
    def outage(self) -> Iterator[FaultProxy]:
        """Drivers that start in the block get 503 from the API server until ``clear()``."""
        before = self.harness.credentials
        own = driver_kubeconfig(self.cluster, None)
        with contextlib.closing(FaultProxy(own, self.harness.folder)) as proxy:
            proxy.add(lambda _: True, status=503)
            self.harness.credentials = proxy.kubeconfig
            yield proxy
        self.harness.credentials = before

    def claim(self, *devices: str | AllocatedDevice) -> Claim:
        """An allocated claim; a name is that of a device of this node."""
        results = [AllocatedDevice(d, VENDOR) if isinstance(d, str) else d for d in devices]
        return self.claims.make(results)

    def prepare(self, claim: Claim, pod_uid: str = "", timeout: float = 45.0) -> str:
        """Returns the error."""
        return str(self.harness.kubelet(pod_uid).prepare(claim, timeout=timeout)[claim.uid].error)

    def unprepare(self, claim: Claim, pod_uid: str = "", timeout: float = 45.0) -> str:
        """Returns the error."""
        return str(self.harness.kubelet(pod_uid).unprepare(claim, timeout=timeout)[claim.uid].error)

    def device_ids(self, claim: Claim) -> list[str]:
        """Prepares the claim, and returns the names of its CDI devices."""
        answer = self.harness.kubelet().prepare(claim)[claim.uid]
        assert answer.error == ""
        return [name for device in answer.devices for name in device.cdi_device_ids]

    def files(self) -> set[str]:
        """Names of all files of claims, except that for locks."""
        folders = (self.harness.cdi, self.harness.plugin_dir / "claims")
        return {p.name for folder in folders for p in folder.iterdir()} - {"locks"}

    def devices_in_cdi_file(self, claim: Claim) -> list[str]:
        """The values of the variable that containers get for each device."""
        document = json.loads(self.harness.cdi_file(claim.uid).read_text())
        return [
            variable.removeprefix("VENDOR=")
            for device in document["devices"]
            for variable in device["containerEdits"]["env"]
        ]

    def event_reasons(self) -> list[str]:
        """Of the Events about this node, except that no kubelet runs here."""
        items = self.cluster.api("GET", "/apis/events.k8s.io/v1/namespaces/default/events")["items"]
        items = [e for e in items if e["reason"] != "NotRegistered"]
        return [e["reason"] for e in items if e["regarding"].get("name") == self.harness.node]

    def reboot(self, boot_id: str = "an earlier boot") -> None:
        """Make the records of a stopped driver look as after a reboot; the CDI folder is empty."""
        for path in (self.harness.plugin_dir / "claims").glob("*.json"):
            path.write_bytes(
                checkpoints.encode(replace(checkpoints.decode(path.read_bytes()), boot_id=boot_id))
            )
        for path in self.harness.cdi.iterdir():
            path.unlink()


def rewrite(path: Path, change: Callable[[dict[str, Any]], object]) -> None:
    """Change the data in a record, and its checksum."""
    header, body = path.read_bytes().splitlines()
    data = json.loads(body)
    change(data)
    body = json.dumps(data).encode()
    header = json.dumps(json.loads(header) | {"sha256": hashlib.sha256(body).hexdigest()}).encode()
    path.write_bytes(header + b"\n" + body + b"\n")

"""What a driver needs in a test: the folders of a node, and claims in a cluster."""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import sys
import tempfile
import threading
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from dra_testing.driver.kubelet import Claim, Kubelet
from dra_testing.objects import builders
from dra_testing.programs import forks
from dra_testing.programs.program import PROGRAM, plain_environment
from testcluster import build, kubeconfig
from testcluster.cluster import Cluster
from testcluster.repository import REPOSITORY

GPU = "gpu.example.com"
VENDOR = "vendor.example.com"
SUPPORT = REPOSITORY / "tests/support"
#: A driver on upstream's ``kubeletplugin``, with the same flags for its node as ours.
GO_DRIVER = build.Target(
    "prepare-reference",
    takes="about a minute",
    folder=REPOSITORY / "benchmarks" / "prepare_reference",
)
#: The program of :mod:`dra_testing.sample_drivers.vendor_driver`.
VENDOR_PROGRAM: dict[str, Any] = {
    "program": (sys.executable, "-m", "dra_testing.sample_drivers.vendor_driver"),
    "environment": {
        "PYTHONPATH": os.pathsep.join([str(SUPPORT), *filter(None, [os.getenv("PYTHONPATH")])])
    },
}


def run_to_end(
    arguments: Sequence[str],
    environment: Mapping[str, str] | None = None,
    program: Sequence[str] = PROGRAM,
) -> subprocess.CompletedProcess[str]:
    """Run a driver that ends by itself, and capture its output."""
    command = [*program, *arguments]
    with tempfile.TemporaryDirectory(prefix="run") as folder:
        out, err = Path(folder, "stdout"), Path(folder, "stderr")
        process = forks.start(command, plain_environment(environment), out, err)
        try:
            status = process.wait(300)
        finally:
            process.kill()
            process.wait()
        return subprocess.CompletedProcess(command, status, out.read_text(), err.read_text())


class SilentServer:
    """Accepts connections and never answers, as an API server behind a broken load balancer."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
        self._accepted: list[socket.socket] = []
        self._thread = threading.Thread(target=self._accept)
        self._thread.start()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._listener.getsockname()[1]}"

    @property
    def connections(self) -> int:
        """The number of accepted connections."""
        return len(self._accepted)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                self._accepted.append(self._listener.accept()[0])

    def close(self) -> None:
        if self._thread.is_alive():
            self._listener.shutdown(socket.SHUT_RDWR)
            self._thread.join()
        for connection in (self._listener, *self._accepted):
            connection.close()


class DriverHarness:
    """The kubelet root and the CDI folder of one node, below ``folder``."""

    def __init__(self, folder: Path, credentials: Path | None = None, driver: str = GPU) -> None:
        self.folder = folder
        self.driver = driver
        self.node = f"node-{uuid.uuid4().hex[:12]}"
        self.kubelet_root = folder / "k"
        self.cdi = folder / "cdi"
        self.credentials = credentials or kubeconfig.write(folder / "kubeconfig")

    def arguments(self, *more: str) -> list[str]:
        return [
            f"--node-name={self.node}",
            f"--kubeconfig={self.credentials}",
            f"--kubelet-root={self.kubelet_root}",
            f"--cdi-dir={self.cdi}",
            *more,
        ]

    def vendor_arguments(self, *more: str) -> list[str]:
        """Arguments of ``VENDOR_PROGRAM``."""
        return self.arguments("--profile=vendor", f"--option=folder={self.folder}", *more)

    @property
    def plugin_dir(self) -> Path:
        return self.kubelet_root / "plugins" / self.driver

    @property
    def registry(self) -> Path:
        return self.kubelet_root / "plugins_registry"

    def service(self, pod_uid: str = "") -> Path:
        return self.plugin_dir / (f"dra-{pod_uid}.sock" if pod_uid else "dra.sock")

    def registration(self, pod_uid: str = "") -> Path:
        middle = f"-{pod_uid}" if pod_uid else ""
        return self.registry / f"{self.driver}{middle}-reg.sock"

    def kubelet(self, pod_uid: str = "") -> Kubelet:
        return Kubelet(self.service(pod_uid), self.registration(pod_uid))

    def cdi_file(self, uid: str) -> Path:
        return self.cdi / f"k8s.{self.driver}-claim_{uid}.json"

    def checkpoint(self, uid: str) -> Path:
        """The checkpoint of a claim that is prepared."""
        return self.plugin_dir / "claims" / f"{uid}.json"

    def unfinished_checkpoints(self) -> list[Path]:
        return list((self.plugin_dir / "claims").glob("*.tmp"))

    def barrier(self, name: str) -> Path:
        """A FIFO for which a device ``slow-<name>`` waits; see :func:`open_barrier`."""
        path = self.folder / f"barrier-{name}"
        os.mkfifo(path)
        return path

    def calls(self) -> list[str]:
        """Calls of the vendor's driver: ``prepare <uid>``, ``unprepare <uid>``."""
        path = self.folder / "calls"
        return path.read_text().splitlines() if path.exists() else []


def interrupted(signal: str) -> tuple[str, ...]:
    """The driver's program, which gets a signal while it completes the record of a claim."""
    at = f"inject=fsync:signal={signal}:when=1"
    return ("strace", "-D", "-f", "-qq", "-o", "/dev/null", "-e", "trace=fsync", "-e", at, *PROGRAM)


def open_barrier(path: Path) -> None:
    """Let the device that waits for a barrier continue; blocks until there is one."""
    path.write_bytes(b"")


@dataclass(frozen=True)
class AllocatedDevice:
    """An allocation result. ``request`` may be ``main/sub``. An empty ``pool`` means the node's."""

    device: str
    driver: str = GPU
    request: str = "gpu"
    share: str | None = None
    admin: bool = False
    pool: str = ""
    skip: tuple[str, ...] = ()


@dataclass
class Claims:
    """Claims in the cluster, in the namespace ``default``."""

    server: Cluster
    node: str
    _made: list[str] = field(default_factory=list)

    def make(self, results: Sequence[AllocatedDevice] | None) -> Claim:
        """Create a claim with this allocation, or without one."""
        name = f"claim-{uuid.uuid4().hex[:12]}"
        body = builders.claim(name, *_requests(results or ()), namespace="default")
        made = self.server.api("POST", _PATH, body)
        self._made.append(name)
        claim = Claim("default", name, made["metadata"]["uid"])
        if results is not None:
            self.allocate(claim, results)
        return claim

    def allocate(
        self,
        claim: Claim,
        results: Sequence[AllocatedDevice],
        config: Sequence[Any] = (),
        node: str = "",
        *,
        pod: str = "",
        second: int | None = None,
    ) -> None:
        """Replace the allocation of a claim. With ``node`` it gets a selector for that node.

        It is reserved for ``pod``, and its timestamp is ``second`` after some fixed time.
        """
        status = builders.allocated(*self._results(results), node=node)
        status["allocation"]["devices"]["config"] = list(config)
        if second is not None:
            time = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=second)
            status["allocation"]["allocationTimestamp"] = f"{time:%Y-%m-%dT%H:%M:%SZ}"
        if pod:
            status["reservedFor"] = [_consumer(pod)]
        self.deallocate(claim)
        self._set_status(claim, status)

    def reserve(self, claim: Claim, pod: str) -> None:
        """Reserve an allocated claim for one more pod."""
        status = self.server.api("GET", f"{_PATH}/{claim.name}")["status"]
        status.setdefault("reservedFor", []).append(_consumer(pod))
        self._set_status(claim, status)

    def deallocate(self, claim: Claim) -> None:
        self._set_status(claim, {})

    def _set_status(self, claim: Claim, status: dict[str, Any]) -> None:
        path = f"{_PATH}/{claim.name}"
        self.server.api("PUT", f"{path}/status", self.server.api("GET", path) | {"status": status})

    def delete(self, name: str) -> None:
        self.server.api("DELETE", f"{_PATH}/{name}")
        self._made.remove(name)

    def delete_all(self) -> None:
        for name in list(self._made):
            self.delete(name)

    def _results(self, results: Sequence[AllocatedDevice]) -> list[dict[str, Any]]:
        found = []
        for one in results:
            entry: dict[str, Any] = {
                "request": one.request,
                "driver": one.driver,
                "pool": one.pool or self.node,
                "device": one.device,
            }
            if one.admin:
                entry["adminAccess"] = True
            if one.skip:
                entry["skipNodeOperations"] = one.skip
            if one.share:
                entry["shareID"] = one.share
                entry["consumedCapacity"] = {"memory": "1Gi"}
            found.append(entry)
        return found


_PATH = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"


def _consumer(pod: str) -> dict[str, str]:
    """Not of the kind Pod: a controller would drop the reservation of one that does not exist."""
    kind = {"apiGroup": "example.com", "resource": "workloads"}
    return {**kind, "name": pod, "uid": str(uuid.uuid4())}


def _requests(results: Sequence[AllocatedDevice]) -> list[dict[str, Any]]:
    """Requests that match the results."""
    by_name: dict[str, dict[str, Any]] = {}
    for request in [r.request for r in results] or ["gpu"]:
        main, _, sub = request.partition("/")
        device = {"deviceClassName": GPU, "allocationMode": "All"}
        if sub:
            entry = by_name.setdefault(main, {"name": main, "firstAvailable": []})
            entry["firstAvailable"].append({"name": sub, **device})
        else:
            by_name[main] = {"name": main, "exactly": device}
    return list(by_name.values())

"""The real node of a running cluster, for tests of node plugins."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import TYPE_CHECKING

from . import cgroups, network, node_setup, processes, teardown
from .errors import ApiError, ClusterError
from .polling import wait_for

if TYPE_CHECKING:
    from .cluster import Cluster

SECONDS = 120.0
"""The timeout of programs."""


class Node:
    """The node of the cluster ``owner``.

    Kubelet plugins create their sockets in ``plugins`` and ``registry``, and their CDI files in
    ``cdi_dir``.
    """

    def __init__(self, owner: Cluster) -> None:
        self._cluster = owner
        self.name = owner.record.options.node_name
        self.address = owner.record.node_address
        self.kubelet_root = owner.layout.kubelet
        self.plugins = self.kubelet_root / "plugins"
        self.registry = self.kubelet_root / "plugins_registry"
        #: Only with the option ``device_plugins``.
        self.device_plugins = owner.layout.run / "var-lib/kubelet/device-plugins"
        self.cdi_dir = owner.layout.cdi
        self.containerd_socket = owner.layout.containerd_socket

    def stop_kubelet(self, *, kill: bool = False) -> None:
        """Stop the kubelet; pods keep running."""
        self._cluster.stop_component("kubelet", kill=kill)

    def start_kubelet(self) -> None:
        """Start the kubelet and wait until it is healthy and has listed its pods.

        Until then requests for a pod (logs, exec) return "not found".
        """
        self._cluster.start_component("kubelet")
        wait_for(
            "the kubelet knows its pods", self._knows_its_pods, 60, forgiving=(OSError, ApiError)
        )

    def _knows_its_pods(self) -> bool:
        call = self._cluster.api
        wanted = call("GET", f"/api/v1/pods?fieldSelector=spec.nodeName={self.name}")["items"]
        # null, not an empty list, before it has listed its pods
        known = call("GET", f"/api/v1/nodes/{self.name}/proxy/pods")["items"] or []
        uids = [{pod["metadata"]["uid"] for pod in pods} for pods in (wanted, known)]
        return uids[0] <= uids[1]

    def restart_kubelet(self, *, gates: str | None = None) -> None:
        """Stop and start the kubelet, which then reads prepared claims from its checkpoint.

        With ``gates`` it gets other feature gates.
        """
        self.stop_kubelet()
        if gates is not None:
            node_setup.set_gates(self._cluster.record, gates)
        self.start_kubelet()

    def reboot(self) -> None:
        """Do to the node what a reboot does.

        All processes, mounts and files in /run are gone, among them containers and CDI files. Files
        of the kubelet and of containerd on the disk are still there. Returns when the kubelet runs.
        """
        cluster, layout = self._cluster, self._cluster.layout
        for component in ("kubelet", "kube-proxy", "containerd"):
            cluster.stop_component(component, kill=True)
        while left := [*cgroups.processes(cluster.name), *self._shims()]:
            processes.stop(left, grace=0)
        teardown.remove_shim_sockets(layout.run)
        if mounts := teardown.unmount(layout.run):
            raise ClusterError(f"could not unmount {', '.join(mounts)}")
        for folder in (layout.containerd / "state", layout.run / "runc", self.cdi_dir):
            shutil.rmtree(folder, ignore_errors=True)
        for component in ("containerd", "kube-proxy"):
            cluster.start_component(component)
        self.start_kubelet()

    def _shims(self) -> list[processes.Identity]:
        """The parents of the containers; they are not in the cgroups of pods."""
        return [
            identity
            for identity in processes.marked(self._cluster.layout.run)
            if "containerd-shim" in Path(f"/proc/{identity.pid}/comm").read_text()
        ]

    def crictl(self, *arguments: str, check: bool = True) -> str:
        """Run crictl and return its output."""
        endpoint = f"unix://{self.containerd_socket}"
        # An empty configuration file: the machine's own, if any, names another runtime.
        options = ["--config=/dev/null", f"-r={endpoint}", f"-i={endpoint}"]
        return self._run("crictl", *options, *arguments, check=check)

    def ctr(self, *arguments: str) -> str:
        """Run ctr in the namespace of the kubelet's containers and return its output."""
        options = [f"--address={self.containerd_socket}", "--namespace=k8s.io"]
        return self._run("ctr", *options, *arguments, check=True)

    def import_image(self, archive: Path) -> None:
        """Import the images of an OCI or Docker archive."""
        self.ctr("images", "import", str(archive))

    def runtime_answers(self) -> bool:
        """Whether containerd answers."""
        return "RuntimeVersion" in self.crictl("version", check=False)

    def ready(self) -> bool:
        """Whether the condition ``Ready`` of the Node is true."""
        found = self._cluster.api("GET", f"/api/v1/nodes/{self.name}")
        conditions = found.get("status", {}).get("conditions", [])
        return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)

    def _run(self, program: str, *arguments: str, check: bool) -> str:
        # exec and port-forward use a port that containerd opens in the namespace.
        command = [*network.inside(self._cluster.name), self._cluster.record.program(program)]
        return processes.output([*command, *arguments], check=check, timeout=SECONDS)

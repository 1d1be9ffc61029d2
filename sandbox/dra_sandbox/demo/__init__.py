"""``dra demo``: shows how devices are allocated, fail, are repaired or drained, and are attached.

Driver and operator are the real programs. Everything that is printed comes from the API server. The
demo fails at the first step in which a component does not work.
"""

from __future__ import annotations

import json
import re
import signal
from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Final

from dra_core.control import maintenance, repair
from dra_sandbox import processes
from dra_sandbox.demo.cluster import Cluster
from dra_sandbox.demo.steps import StepFailed, StepPrinter
from dra_sandbox.sandbox import COMPONENTS as SANDBOX_COMPONENTS
from dra_sandbox.sandbox import Sandbox

__all__ = ["COMPONENTS", "StepFailed", "run"]

#: The components that ``without`` can omit.
COMPONENTS: Final = (*SANDBOX_COMPONENTS, "driver", "operator", "fabric")
_SLICES: Final = "/apis/resource.k8s.io/v1/resourceslices"
_QUICK_HEALTH: Final = {"health-interval": 0.5, "health-recovery": 1}
_FABRIC: Final = "fabric.example.com"


def run(
    *,
    keep: bool = False,
    without: Collection[str] = (),
    kubeconfig: Path | None = None,
    kubelet_certificate: Path | None = None,
) -> None:
    """Run the demo in a new sandbox. Raises StepFailed if a step of the demo fails.

    For the arguments, see :meth:`Sandbox.start`.
    """
    output = StepPrinter(total=10)
    with output.step("Start a Kubernetes cluster with two simulated nodes"):
        sandbox = Sandbox.start(
            "demo",
            keep=keep,
            without=[component for component in SANDBOX_COMPONENTS if component in without],
            kubeconfig=kubeconfig,
            kubelet_certificate=kubelet_certificate,
        )
        output.pids = lambda: processes.running(sandbox.folder).values()
        cluster = Cluster(sandbox.kubeconfig, output)
        output.write(f"Kubernetes {sandbox.version} API server: {sandbox.url}")
    try:
        _Demo(sandbox, cluster, output, without).run()
        output.write(f"\nDemo completed in {output.elapsed:.0f} s.")
    finally:
        if keep:
            output.write("\nThe cluster is still running. To use it with kubectl:")
            output.write(f"  export KUBECONFIG={sandbox.kubeconfig}")
            output.write(f"Logs of all programs: {sandbox.folder}/*.log")
            output.write("To stop it: dra sandbox down --name demo")
        else:
            sandbox.stop()


class _Demo:
    def __init__(
        self, sandbox: Sandbox, cluster: Cluster, output: StepPrinter, without: Collection[str]
    ) -> None:
        self._sandbox = sandbox
        self._cluster = cluster
        self._output = output
        self._without = without

    def run(self) -> None:
        cluster, output, nodes = self._cluster, self._output, self._sandbox.nodes
        self._start_programs()
        with output.step("Start a DRA driver on each node; it publishes two simulated GPUs"):
            output.wait(
                "the ResourceSlices of both nodes", lambda: self._gpu_slices() == len(nodes)
            )
            cluster.print_table(_SLICES)
        with output.step("Create two pods that request one GPU each"):
            cluster.apply("gpu.yaml")
            pods = output.wait("two running pods", lambda: self._pods("train", 2))
            cluster.print_table("/api/v1/namespaces/default/pods")
            self._print_devices(pods)
            victim, device = min(pods.items())
            if device.rpartition("/")[2] not in cluster.print_log(victim):
                raise StepFailed(f"pod {victim!r}: its container did not get device {device}")
        victim, device = min(self._repair(victim, device).items())
        with output.step(f"GPU {device} fails for good; the driver adds a taint that evicts"):
            self._fail_gpu(device)
            taints = output.wait("a taint in a ResourceSlice", self._taints)
            output.write(f"Taint in the ResourceSlice: {taints}")
        with output.step("The operator evicts the pod; the new pod gets another GPU"):
            events = output.wait("the eviction", lambda: cluster.events("DeviceTaintEviction"))
            output.write(f"Event for pod {events}")
            pods = output.wait("two running pods", lambda: self._pods("train", 2, victim))
            self._print_devices(pods)
            if device in pods.values():
                raise StepFailed(f"a pod still uses the failed GPU {device}")
        victim, device = min(pods.items())
        with output.step(f"Drain GPU {device} for maintenance; its pod moves, too"):
            self._drain(device)
            pods = output.wait("two running pods", lambda: self._pods("train", 2, victim))
            self._print_devices(pods)
        with output.step("Create a pod with a device that must first be attached to the node"):
            cluster.apply("fabric.yaml")
            conditions = output.wait("a condition of the device", cluster.device_conditions)
            output.write(f"Condition in the ResourceClaim: {conditions}")
        with output.step("The device is attached; the pod starts"):
            pods = output.wait("the running pod", lambda: self._pods("remote", 1))
            self._print_devices(pods)
            if "FABRIC_DEVICE" not in cluster.print_log("remote"):
                raise StepFailed("the container of pod 'remote' did not get the allocated device")

    def _repair(self, victim: str, device: str) -> dict[str, str]:
        """Returns the device of each pod afterwards."""
        cluster, output = self._cluster, self._output
        node, _, name = device.partition("/")
        fault = self._sandbox.node(node).plugins / "gpu.example.com" / "gpu-faults" / name
        with output.step(f"GPU {device} hangs; its pod's status says so, and it gets a taint"):
            fault.parent.mkdir()
            fault.write_text("no answer for 10 s")
            health = output.wait("the health in the pod's status", lambda: cluster.health(victim))
            output.write(f"Status of pod {victim}: {health}")
            taints = output.wait("a taint in a ResourceSlice", self._taints)
            output.write(f"Taint in the ResourceSlice: {taints}")
        with output.step("A policy drains the GPU, repairs and tests it with pods, and returns it"):
            cluster.apply("repair.yaml")
            for reason in ("RepairDraining", "RepairRunning", "RepairTesting", "RepairSucceeded"):
                event = output.wait(f"the Event {reason}", partial(cluster.events, reason))
                output.write(f"Event {reason} for policy {event}")
                if reason == "RepairRunning":
                    fault.unlink()  # what the command of the repair pod would do
            cluster.print_table(repair.PATH)
            pods = output.wait("two running pods", lambda: self._pods("train", 2, victim))
            self._print_devices(pods)
        return pods

    def _start_programs(self) -> None:
        fabric = self._start_fabric() if "fabric" not in self._without else ""
        if "driver" not in self._without:
            for node in self._sandbox.nodes:
                config = self._write_config(node)
                self._sandbox.run_driver(node, "gpu", {"count": "2"}, config=config)
        if "operator" not in self._without:
            attacher = [f"--attacher={_FABRIC}=fabric", f"--attacher-option={_FABRIC}:url={fabric}"]
            self._sandbox.run(
                "operator",
                "dra_operator",
                "--mode=evict",
                "--repair-namespace=default",
                "--no-leader-election",
                *(attacher if fabric else []),
            )

    def _start_fabric(self) -> str:
        self._sandbox.run("fabric", "dra_sandbox.fabric", "--listen=127.0.0.1:0", "--latency=1")
        found = self._output.wait(
            "the fabric manager",
            lambda: re.search(r"listening on (\S+)", self._sandbox.log("fabric")),
        )
        url = f"http://{found[1]}"
        for node in self._sandbox.nodes:
            self._sandbox.run_driver(node, "fabric", {"url": url})
        self._sandbox.run(
            "fabric-publisher",
            "dra_driver",
            "--profile=fabric",
            "--no-node",
            "--no-leader-election",
            "--lease-namespace=default",
            f"--option=url={url}",
        )
        return url

    def _write_config(self, node: str, failed: str = "") -> Path:
        path = self._sandbox.folder / f"{node}.yaml"
        path.write_text(json.dumps({"options": {"failed": failed}, **_QUICK_HEALTH}))
        return path

    def _fail_gpu(self, device: str) -> None:
        node, _, name = device.partition("/")
        self._write_config(node, failed=name.removeprefix("gpu-"))
        self._sandbox.signal_program(f"gpu-driver-{node}", signal.SIGHUP)

    def _drain(self, device: str) -> None:
        self._output.write(f"$ kubectl dra drain {device}")
        command = self._sandbox.run("drain", "dra_cli", "drain", device)
        try:
            self._output.wait("the drain", lambda: command.poll() is not None, seconds=30)
        finally:
            self._output.write(self._sandbox.log("drain").rstrip())
        if command.returncode:
            raise StepFailed(f"dra drain failed for GPU {device}")
        self._cluster.print_table(maintenance.PATH)

    def _gpu_slices(self) -> int:
        slices = self._cluster.list(_SLICES)
        return sum(item["spec"]["driver"] == "gpu.example.com" for item in slices)

    def _pods(self, prefix: str, count: int, deleted: str = "") -> dict[str, str] | None:
        found = self._cluster.running_pods(prefix)
        return found if len(found) == count and deleted not in found else None

    def _taints(self) -> str:
        return ", ".join(
            f"{device['name']} {taint['key']}:{taint['effect']}"
            for item in self._cluster.list(_SLICES)
            for device in item["spec"].get("devices") or []
            for taint in device.get("taints") or []
        )

    def _print_devices(self, pods: dict[str, str]) -> None:
        self._output.write("Allocated devices:")
        self._output.write_table(["POD", "DEVICE"], sorted(pods.items()))

"""The steps of the demo, which are the same in a sandbox, on a real node and in kind."""

from __future__ import annotations

import json
import subprocess
import sys
from functools import partial
from importlib import resources
from typing import Final, Protocol

import yaml

from dra_core.control import maintenance
from dra_core.quantity import Quantity
from dra_core.repair import repair_policy
from dra_sandbox.demo.cluster import SLICES, Cluster
from dra_sandbox.demo.steps import StepFailed, StepPrinter
from dra_service.kube.client import JSON

STEPS: Final = 11
GPU: Final = "gpu.example.com"
CPU: Final = "cpu.example.com"
FABRIC: Final = "fabric.example.com"
#: Each simulated CPU counts as a tenth of a real one, so that the claim fits on any machine.
CPU_OPTIONS: Final = {"topology": "1x4", "multiplier": "100m"}
_CLAIMED_CPU: Final = "300m"
CPU_GATE: Final = "DRANodeAllocatableResources"
#: The names of the DeviceRepairPolicy in repair.yaml, and of the drain.
POLICY: Final = "gpus-demo"
MAINTENANCE: Final = "drain-demo"
_OPERATOR: Final = "dragoman-operator"
#: The driver logs this for each call. The first call for a claim is NodePrepareResources.
_PREPARED: Final = "claim operation completed"


class Environment(Protocol):
    """Starts programs and causes faults. Its methods raise DraError."""

    #: The driver whose GPUs the demo breaks, taints and drains. No other pod uses them.
    gpu_driver: str
    #: Where the operator looks for PodTemplates.
    repair_namespace: str

    def start_programs(self) -> set[str]:
        """Provide the operator, ``gpu_driver``, CPU and FABRIC. Returns the nodes with GPUs."""

    def apply(self, manifest: str) -> str:
        """Returns what kubectl prints for it."""

    def driver_log(self, node: str) -> str:
        """Returns the log of ``gpu_driver`` on a node."""

    def set_gpu_count(self, count: int) -> None: ...

    def break_gpu(self, node: str, name: str, message: str) -> None: ...

    def mend_gpu(self) -> None:
        """End the fault of :meth:`break_gpu`."""


class Story:
    """A device is written as POOL/NAME, and the pool of a GPU is named after its node."""

    def __init__(self, environment: Environment, cluster: Cluster, output: StepPrinter) -> None:
        self._environment = environment
        self._cluster = cluster
        self._output = output
        self._driver = environment.gpu_driver
        #: The first of the pods with a GPU, and that GPU. The next step happens to them.
        self._pod = ""
        self._gpu = ""

    def run(self) -> None:
        """Raises StepFailed at the first step whose title does not come true."""
        step = self._output.step
        with step(
            "Start a DRA driver on each node to publish simulated GPUs",
            "A driver lists its node's devices in a ResourceSlice. The scheduler can only "
            "allocate devices that are listed there. In a real cluster, the driver runs as a "
            "DaemonSet. dragoman's operator, which is built on kopf, watches the claims.",
        ):
            self._publish()
        with step(
            "Create two pods that request one GPU each",
            "A ResourceClaim describes the devices that a pod needs. The scheduler records its "
            "choice in the claim's status, and the kubelet then asks the driver to prepare that "
            "device.",
        ):
            self._prepare()
        with step(
            "Find out why a pod is pending",
            "This pod requests a larger GPU than any node has, so it cannot be scheduled. dra "
            "explain shows which selector fails, and which change would make the pod fit.",
        ):
            self._explain()
        with step(
            "Add two GPUs to each node",
            "A node's GPUs form a pool, and the driver increments the pool's generation for this "
            "change. The scheduler uses only the latest generation, so it never mixes old and new "
            "slices.",
        ):
            self._grow_pools()
        with step(
            "Claim CPUs that count against the node's allocatable resources",
            "The driver maps these devices to the node's cpu resource. Without that mapping, the "
            "scheduler could give the same CPUs both to this claim and to other containers.",
        ):
            self._claim_cpus()
        with step(
            f"Simulate a failure of GPU {self._gpu}",
            "The driver detects the fault and reports it to the kubelet, which updates the pod's "
            "status. The driver also taints this GPU, so that new pods do not get it.",
        ):
            self._hang()
        with step(
            "Repair the GPU automatically with a DeviceRepairPolicy",
            "Kubernetes does not repair devices, but dragoman's operator can. It drains the GPU, "
            "runs a repair pod and a test pod, and returns the GPU to service. The node's other "
            "GPUs keep working.",
        ):
            self._repair()
        with step(
            f"Evict a pod by tainting GPU {self._gpu} with a DeviceTaintRule",
            "A rule lets an administrator taint a device without involving its driver. This taint "
            "has the effect NoExecute, so the operator evicts the pod that uses the GPU.",
        ):
            self._evict()
        with step(
            f"Drain GPU {self._gpu} for maintenance",
            "A drain evicts the device's pods while respecting PodDisruptionBudgets, and reports "
            "when the device is free. The replacement pod gets another GPU.",
        ):
            self._drain()
        with step(
            "Request a remote device that must first be attached",
            "The device is not attached to a node yet. The scheduler allocates it, and delays "
            "binding the pod until the device's binding condition is True.",
        ):
            self._wait_for_binding()
        with step(
            "Start the pod now that its device is attached",
            f"The operator has attached the {FABRIC} device and set the condition in the claim, "
            "so the scheduler binds the pod to the node.",
        ):
            self._start_attached()

    def _publish(self) -> None:
        nodes = self._environment.start_programs()
        self._output.wait(
            "a ResourceSlice from each node",
            lambda: nodes <= self._cluster.pools(self._driver).keys(),
        )
        self._cluster.print_table(SLICES)

    def _prepare(self) -> None:
        self._output.write(f"The demo's manifests are in {resources.files(__package__)}")
        self._apply("gpu.yaml")
        self._wait_for_gpu_pods()
        self._print_allocation(self._pod)
        self._cluster.print_table(self._cluster.pods_path)
        self._print_preparation(self._pod, self._gpu.partition("/")[0])
        self._check_container(self._pod, self._gpu)

    def _explain(self) -> None:
        self._apply("pending.yaml")
        message = self._output.wait(
            "the scheduler's decision", lambda: self._cluster.why_unschedulable("picky")
        )
        self._output.write(f"The scheduler reports for pod picky: {message}")
        if self._dra("explain", "pod/picky", f"--namespace={self._cluster.namespace}"):
            raise StepFailed("dra explain failed for pod 'picky'")

    def _grow_pools(self) -> None:
        before = self._cluster.pools(self._driver)
        count = max(len(spec["devices"]) for spec in before.values()) + 2
        self._environment.set_gpu_count(count)

        def grown(name: str) -> JSON | None:
            spec = self._cluster.pools(self._driver).get(name)
            return spec if spec and len(spec["devices"]) == count else None

        for name, old in before.items():
            new = self._output.wait(f"{count} GPUs in pool {name}", partial(grown, name))
            self._output.write(
                f"Pool {name}: {len(old['devices'])} -> {count} devices, "
                f"generation {old['pool']['generation']} -> {new['pool']['generation']}"
            )
            if new["pool"]["generation"] <= old["pool"]["generation"]:
                raise StepFailed(f"the generation of pool {name} has not risen")

    def _claim_cpus(self) -> None:
        pools = self._output.wait(f"a ResourceSlice from {CPU}", lambda: self._cluster.pools(CPU))
        devices = [device for spec in pools.values() for device in spec.get("devices") or []]
        device = next(filter(_suits_cpu_claim, devices), None)
        if device is None:  # a user's own driver, or options
            self._output.write(f"Not shown: no device of {CPU} has 3 CPUs that count as 100m each")
            return
        self._apply("cpu.yaml")
        node = self._wait_for_pod("compute").partition("/")[0]
        mapping = device.get("nodeAllocatableResources")
        if mapping is None:  # in the cluster of --kubeconfig
            self._output.wait(
                "the Event that says why the ResourceSlice has no mapping",
                lambda: CPU_GATE in self._cluster.events("FeatureUnavailable", node),
            )
            self._output.write(f"Not shown: this cluster lacks the feature gate {CPU_GATE}")
            return
        self._output.write(f"Mapping in the ResourceSlice: {json.dumps(mapping)}")
        claimed = self._cluster.claimed_cpu("compute")
        if claimed != _CLAIMED_CPU:
            raise StepFailed(f"the claim of pod 'compute' counts as {claimed}, not {_CLAIMED_CPU}")
        allocatable = self._cluster.node(node)["status"]["allocatable"]["cpu"]
        unit = "CPU" if allocatable == "1" else "CPUs"
        self._output.write(
            f"Each simulated CPU counts as {CPU_OPTIONS['multiplier']}, so the pod takes {claimed} "
            f"of the node's {allocatable} {unit}"
        )

    def _hang(self) -> None:
        node, _, name = self._gpu.partition("/")
        self._environment.break_gpu(node, name, "no answer for 10 s")
        health = self._output.wait("the pod's status", lambda: self._cluster.health(self._pod))
        self._output.write(f"The status of pod {self._pod} reports the GPU as {health}")
        taints = self._output.wait("a taint", lambda: self._cluster.taints(self._driver, self._gpu))
        self._output.write(f"Taint in the ResourceSlice: {taints}")

    def _repair(self) -> None:
        self._apply("repair.yaml", NAMESPACE=self._environment.repair_namespace)
        for reason in ("RepairDraining", "RepairRunning", "RepairTesting", "RepairSucceeded"):
            event = self._output.wait(
                f"the Event {reason}", partial(self._cluster.events, reason, POLICY)
            )
            self._output.write(f"Event {reason} for policy {event}")
            if reason == "RepairRunning":
                self._environment.mend_gpu()  # what the command of a real repair pod would do
        self._cluster.print_table(repair_policy.PATH)
        self._wait_for_gpu_pods()

    def _evict(self) -> None:
        pool, _, name = self._gpu.partition("/")
        self._apply("rule.yaml", POOL=pool, DEVICE=name)
        event = self._output.wait(
            "an eviction by the operator",
            lambda: self._cluster.events("DeviceTaintEviction", self._pod, _OPERATOR),
        )
        self._output.write(f"Event from {_OPERATOR} for pod {event}")
        self._wait_for_gpu_pods(unused=self._gpu)

    def _drain(self) -> None:
        device = f"{self._driver}/{self._gpu}"
        if self._dra("drain", device, f"--name={MAINTENANCE}", "--timeout=5m"):
            raise StepFailed(f"dra drain failed for GPU {self._gpu}")
        self._cluster.print_table(maintenance.PATH)
        self._wait_for_gpu_pods(unused=self._gpu)

    def _wait_for_binding(self) -> None:
        self._apply("fabric.yaml")
        printed = set()

        def is_attached() -> bool:
            # The pod first: the condition that is read afterwards is at least as new.
            node = self._cluster.pod("remote")["spec"].get("nodeName")
            condition = self._cluster.binding_condition(FABRIC)
            status = condition.get("status")
            if node and status != "True":
                raise StepFailed(f"pod 'remote' got node {node} before its device was attached")
            if status and status not in printed:
                printed.add(status)
                self._output.write(f"Condition in the ResourceClaim: {condition['type']}={status}")
                if status != "True":
                    self._output.write("Pod remote is waiting for its device to be attached")
            return status == "True"

        self._output.wait("the binding condition", is_attached)

    def _start_attached(self) -> None:
        self._check_container("remote", self._wait_for_pod("remote"))

    def _dra(self, *arguments: str) -> int:
        """Shows and runs a command. Returns its exit status."""
        self._output.write(f"$ kubectl dra {' '.join(arguments)}")
        command = [sys.executable, "-m", "dra_cli", *arguments]
        command.append(f"--kubeconfig={self._cluster.kubeconfig}")
        return subprocess.call(command, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT)

    def _apply(self, name: str, **values: str) -> None:
        manifest = resources.files(__package__).joinpath(name).read_text()
        manifest = manifest.replace(GPU, self._driver)
        for key, value in values.items():
            manifest = manifest.replace(f"${key}", value)
        self._output.write(f"$ kubectl apply --server-side -f {name}")
        self._output.write(self._environment.apply(manifest).rstrip())
        for item in yaml.safe_load_all(manifest):
            if item["kind"] in ("ResourceClaim", "ResourceClaimTemplate"):
                self._output.write(f"The {item['kind']} {item['metadata']['name']} in that file:")
                self._output.write_yaml({"spec": item["spec"]})

    def _print_allocation(self, pod: str) -> None:
        claim = self._cluster.claim_of(pod)
        name = claim["metadata"]["name"]
        self._output.write(
            f"Each pod gets its own ResourceClaim from the template. This is the claim of {pod}:"
        )
        self._output.write(f"$ kubectl get resourceclaim {name} -o yaml   # shortened")
        status = {
            "allocation": {"devices": claim["status"]["allocation"]["devices"]},
            "reservedFor": claim["status"]["reservedFor"],
        }
        self._output.write_yaml({"kind": "ResourceClaim", "status": status})

    def _print_preparation(self, pod: str, node: str) -> None:
        uid = self._cluster.claim_of(pod)["metadata"]["uid"]

        def log_line() -> str | None:
            for line in self._environment.driver_log(node).splitlines():
                if uid in line and _PREPARED in line:
                    return line
            return None

        line = self._output.wait(f"the driver's log line for the claim of pod {pod}", log_line)
        self._output.write(
            f"Before {pod} started, the kubelet made the gRPC call NodePrepareResources.\n"
            f"The driver on {node} logged:\n{line}"
        )

    def _wait_for_gpu_pods(self, unused: str = "") -> None:
        """Wait until the first pod has been replaced, and no pod has the GPU ``unused``."""

        def running() -> dict[str, str] | None:
            pods = self._cluster.running_pods("train")
            if self._pod in pods or unused in pods.values():
                return None
            return pods if len(set(pods.values())) == 2 else None

        pods = self._output.wait("two running pods with a healthy GPU each", running)
        self._print_devices(pods)
        self._pod = min(pods)
        self._gpu = pods[self._pod]

    def _wait_for_pod(self, name: str) -> str:
        """Returns its device."""
        pods = self._output.wait(f"pod {name}", lambda: self._cluster.running_pods(name))
        self._print_devices(pods)
        return pods[name]

    def _check_container(self, pod: str, device: str) -> None:
        log = self._output.wait(f"the log of pod {pod}", lambda: self._cluster.log(pod))
        self._output.write(f"$ kubectl logs {pod}\n{log.rstrip()}")
        if f"={device.rpartition('/')[2]}" not in log:
            raise StepFailed(f"pod {pod!r}: its container did not get device {device}")

    def _print_devices(self, pods: dict[str, str]) -> None:
        self._output.write("Allocated devices:")
        self._output.write_table(["POD", "DEVICE"], sorted(pods.items()))


def _suits_cpu_claim(device: JSON) -> bool:
    cpus = device.get("capacity", {}).get("cpus")
    if cpus is None or Quantity(cpus["value"]) < Quantity(3):
        return False
    mapping = device.get("nodeAllocatableResources", {}).get("cpu", {}).get("mapping")
    return mapping is None or mapping.get("capacityMultiplier") == CPU_OPTIONS["multiplier"]

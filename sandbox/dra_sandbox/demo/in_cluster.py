"""Runs the demo in a real cluster, with kubectl and Helm.

The cluster has the releases of ``manifests/kind``, and may have a user's work. So the demo keeps to
a namespace of its own, and to the GPUs of a driver that is there for it alone. ``kind.sh`` calls
``python -m dra_sandbox.demo.in_cluster KUBECONFIG CHART``.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import yaml

from dra_core.control.maintenance import POLICY_LABEL
from dra_core.errors import DraError
from dra_core.repair import repair_policy
from dra_sandbox.demo import story
from dra_sandbox.demo.cluster import ALL_CLAIMS, Cluster
from dra_sandbox.demo.steps import StepFailed, StepPrinter
from dra_sandbox.demo.story import FABRIC, MAINTENANCE, POLICY, Story
from dra_service.kube.client import JSON

STEPS: Final = story.STEPS + 1
#: Seconds for each wait: nodes pull images, and a kubelet can take 90 s to try a claim again.
TIMEOUT: Final = 180.0
_NAMESPACE: Final = "dragoman-demo"
#: Tells the namespace of a demo that was killed from a user's namespace of the same name.
_LABEL: Final = "dragoman.internal/demo"
_IN_SYSTEM: Final = "--namespace=dragoman-system"
#: These three are as in ``manifests/kind/drivers/demo.yaml``.
_RELEASE: Final = "dragoman-demo"
_DRIVER: Final = "demo.example.com"
_GPU_COUNT: Final = 8
_DAEMONSET: Final = f"{_RELEASE}-driver"
_FAULTS: Final = f'"$DRA_DRIVER_KUBELET_ROOT"/plugins/{_DRIVER}/gpu-faults'
_TAINT_KEYS: Final = (f"{_DRIVER}/unhealthy", "example.com/overheated")
#: What the demo creates and its namespace cannot hold.
_OUTSIDE: Final = (
    f"devicerepairpolicy/{POLICY}",
    f"devicemaintenance/{MAINTENANCE}",
    "devicetaintrule/overheated-gpu-demo",
    "podtemplate/reset-gpu-demo",
    "podtemplate/test-gpu-demo",
)


class ChartEnvironment:
    gpu_driver = _DRIVER

    def __init__(
        self, kubectl: Sequence[str], helm: Sequence[str], chart: str, output: StepPrinter
    ) -> None:
        self._kubectl_command = kubectl
        self._helm_command = helm
        self._chart = chart
        self._output = output
        self._operator = self._values("dragoman")["operator"]
        self.repair_namespace: str = self._operator["repair"]["namespace"]
        self._outside = (*_OUTSIDE, f"--namespace={self.repair_namespace}", "--ignore-not-found")

    def check_operator(self) -> None:
        needs = {
            "operator.enabled=true": self._operator["enabled"],
            "operator.mode=evict": self._operator["mode"] != "observe",
            "operator.repair.enabled=true": self._operator["repair"]["enabled"],
            f"an attacher for {FABRIC}": FABRIC in (self._operator.get("attachers") or {}),
        }
        for value, is_set in needs.items():
            if not is_set:
                raise StepFailed(
                    f"the demo needs {value} in the release dragoman, and does not change your "
                    "values; set it as in manifests/kind/values.yaml"
                )

    def create_namespace(self) -> None:
        """From here on, all objects with the demo's names are its own."""
        if self._kubectl("get", "namespaces", f"--selector={_LABEL}", "-o=name"):
            self._output.write("Removing the objects that an interrupted demo left behind")
            self.remove_all()
        taken = self._kubectl("get", f"namespace/{_NAMESPACE}", *self._outside, "-o=name").split()
        if taken:
            raise StepFailed(
                f"the demo needs the name of {', '.join(taken)}, which it has not created; "
                "delete that, or set another KIND_CLUSTER"
            )
        metadata = {"name": _NAMESPACE, "labels": {_LABEL: "true"}}
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
        self._kubectl("create", "-f-", text=json.dumps(namespace))

    def remove_all(self) -> None:
        self._kubectl("delete", *self._outside)
        self.mend_gpu()
        # Otherwise the GPU could stay drained, and its fault in the next run would be a relapse.
        self._kubectl("delete", "devicerepairs,devicemaintenances", f"-l={POLICY_LABEL}={POLICY}")
        self._kubectl("delete", "deployments,pods", "--all", f"-n={_NAMESPACE}", "--wait=false")
        self.set_gpu_count(_GPU_COUNT)
        # The namespace goes last, so that the next demo can finish an interrupted removal.
        self._kubectl("delete", "namespace", _NAMESPACE, f"--timeout={TIMEOUT}s")

    def start_programs(self) -> set[str]:
        self._output.write(f"$ kubectl get daemonsets {_IN_SYSTEM}")
        self._output.write(self._kubectl("get", "daemonsets", _IN_SYSTEM).rstrip())
        self._output.write(f"The demo uses the namespace {_NAMESPACE} and the GPUs of {_DRIVER}.")
        return set(self._driver_pods())

    def apply(self, manifest: str) -> str:
        # The chart has made the classes.
        objects = [item for item in yaml.safe_load_all(manifest) if item["kind"] != "DeviceClass"]
        for item in objects:
            item["metadata"].setdefault("namespace", _NAMESPACE)
        return self._kubectl("apply", "--server-side", "-f-", text=yaml.safe_dump_all(objects))

    def driver_log(self, node: str) -> str:
        return self._kubectl("logs", _IN_SYSTEM, self._driver_pod(node))

    def set_gpu_count(self, count: int) -> None:
        setting = f"--set=driver.options.count={count}"
        upgrade = ("upgrade", _RELEASE, self._chart, "--reuse-values", setting)
        self._output.write(f"$ helm {shlex.join(upgrade)}")
        self._helm(*upgrade)
        daemonset = f"daemonset/{_DAEMONSET}"
        self._kubectl("rollout", "status", daemonset, _IN_SYSTEM, f"--timeout={TIMEOUT}s")

    def break_gpu(self, node: str, name: str, message: str) -> None:
        pod = self._driver_pod(node)
        script = f"mkdir -p {_FAULTS} && echo {shlex.quote(message)} >{_FAULTS}/{name}"
        self._output.write(f"In pod {pod}:\n$ {script}")
        self._exec(pod, script)

    def mend_gpu(self) -> None:
        for pod in self._driver_pods().values():
            self._exec(pod, f"rm -f {_FAULTS}/*")

    def _driver_pod(self, node: str) -> str:
        pod = self._driver_pods().get(node)
        if pod is None:
            raise StepFailed(f"node {node} has no pod of the driver {_DRIVER}")
        return pod

    def _driver_pods(self) -> dict[str, str]:
        """Returns the name of the newest running pod of the demo's driver, by node."""
        listing = self._kubectl(
            *("get", "pods", _IN_SYSTEM, "-o=json", "--sort-by=.metadata.creationTimestamp"),
            f"--selector=app.kubernetes.io/name={_DAEMONSET}",
            "--field-selector=status.phase=Running",
        )
        pods = json.loads(listing)["items"]
        return {pod["spec"]["nodeName"]: pod["metadata"]["name"] for pod in pods}

    def _exec(self, pod: str, script: str) -> None:
        self._kubectl("exec", _IN_SYSTEM, pod, "--", "sh", "-c", script)

    def _values(self, release: str) -> JSON:
        values: JSON = json.loads(self._helm("get", "values", release, "--all", "--output=json"))
        return values

    def _kubectl(self, *arguments: str, text: str = "") -> str:
        return _output_of([*self._kubectl_command, *arguments], text)

    def _helm(self, *arguments: str) -> str:
        return _output_of([*self._helm_command, _IN_SYSTEM, *arguments], "")


def _output_of(command: Sequence[str], text: str) -> str:
    # HELM_KUBEAPISERVER and its like take precedence over --kubeconfig.
    variables = {key: value for key, value in os.environ.items() if not key.startswith("HELM_KUBE")}
    done = subprocess.run(
        command, input=text, env=variables, capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise StepFailed(f"{shlex.join(command)}: {done.stderr.strip()}")
    return done.stdout


def _check_claims(cluster: Cluster) -> None:
    """Raises StepFailed if a user's claim has or requests one of the demo's GPUs."""
    for claim in cluster.list(ALL_CLAIMS):
        metadata = claim["metadata"]
        is_test_of_repair = metadata.get("labels", {}).get(POLICY_LABEL) == POLICY
        if metadata["namespace"] == _NAMESPACE or is_test_of_repair:
            continue
        # The name stands for the class in a request, and for the driver in an allocation.
        if f'"{_DRIVER}"' in json.dumps([claim["spec"], claim.get("status")]):
            raise StepFailed(
                f"ResourceClaim {metadata['namespace']}/{metadata['name']} uses {_DRIVER}, whose "
                "GPUs the demo would break and drain; give it the class gpu.example.com"
            )


def _check_policies(cluster: Cluster) -> None:
    """Raises StepFailed if the demo's faults could start a user's repairs."""
    for policy in cluster.list(repair_policy.PATH):
        name = policy["metadata"]["name"]
        if name != POLICY and _reacts_to_demo(policy["spec"]):
            raise StepFailed(
                f"DeviceRepairPolicy {name} could repair the GPU that the demo breaks; "
                "name your drivers in its spec.devices"
            )


def _reacts_to_demo(policy: JSON) -> bool:
    drivers = {selector.get("driver") for selector in policy.get("devices") or [{}]}
    if policy.get("dryRun") or drivers.isdisjoint({None, _DRIVER}):
        return False
    for taint in policy["when"].get("taints", []):
        if taint.get("key") in _TAINT_KEYS:
            return True
        if "keyPrefix" in taint and any(key.startswith(taint["keyPrefix"]) for key in _TAINT_KEYS):
            return True
    return bool(policy["when"].get("unhealthy"))


def run(
    kubeconfig: Path, chart: str, output: StepPrinter, kubectl: str = "kubectl", helm: str = "helm"
) -> None:
    """Raises DraError. What the demo has created is removed also then."""
    flag = f"--kubeconfig={kubeconfig}"
    cluster = Cluster(kubeconfig, output, _NAMESPACE)
    environment = ChartEnvironment([kubectl, flag], [helm, flag], chart, output)
    environment.check_operator()
    _check_claims(cluster)
    _check_policies(cluster)
    environment.create_namespace()
    try:
        Story(environment, cluster, output).run()
    finally:
        with output.step(
            "Remove what the demo has created",
            "The demo deletes only its own objects. You can run it again afterwards.",
        ):
            environment.remove_all()


def main(kubeconfig: str, chart: str) -> int:
    output = StepPrinter(STEPS, timeout=TIMEOUT)
    try:
        run(Path(kubeconfig), chart, output)
    except DraError as error:
        sys.stderr.write(f"\nDemo failed: {error}\n")
        return 1
    except KeyboardInterrupt:
        return 130
    output.write(f"\nDemo completed in {output.elapsed:.0f} s. Next, apply a claim yourself:")
    output.write("  kubectl apply -k manifests/examples/two-pods")
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

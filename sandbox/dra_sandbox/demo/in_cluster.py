"""Runs the demo in a real cluster, with kubectl and Helm.

The cluster has the release ``dragoman`` with ``manifests/kind/values.yaml``. ``kind.sh`` calls
``python -m dra_sandbox.demo.in_cluster KUBECONFIG CHART``.
"""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import yaml

from dra_core.errors import DraError
from dra_sandbox.demo import story
from dra_sandbox.demo.cluster import Cluster
from dra_sandbox.demo.steps import StepFailed, StepPrinter
from dra_sandbox.demo.story import CPU, CPU_OPTIONS, FABRIC, GPU, Story
from dra_service.kube.client import JSON

STEPS: Final = story.STEPS + 1
#: Seconds for each wait: nodes pull images, and a kubelet can take 90 s to try a claim again.
TIMEOUT: Final = 180.0
_NAMESPACE: Final = "--namespace=dragoman-system"
_RELEASE: Final = "dragoman"
#: By release. In place of a fabric manager, the attacher ``delay`` attaches simulated GPUs.
_MORE_DRIVERS: Final[dict[str, JSON]] = {
    "dragoman-demo-cpu": {"name": CPU, "profile": "cpu", "options": CPU_OPTIONS},
    "dragoman-demo-fabric": {"name": FABRIC, "options": {"binding-condition": "Attached"}},
}
_FAULTS: Final = f'"$DRA_DRIVER_KUBELET_ROOT"/plugins/{GPU}/gpu-faults'


class ChartEnvironment:
    """Each change to the cluster adds its reverse to ``undo``."""

    def __init__(
        self,
        kubectl: Sequence[str],
        helm: Sequence[str],
        chart: str,
        output: StepPrinter,
        undo: ExitStack,
    ) -> None:
        self._kubectl_command = kubectl
        self._helm_command = helm
        self._chart = chart
        self._output = output
        self._undo = undo
        self._broken_node = ""

    def start_programs(self) -> set[str]:
        self._undo.callback(self._delete_records, keep=self._records())
        installed = json.loads(self._helm("get", "values", _RELEASE, "--output=json"))
        for release, driver in _MORE_DRIVERS.items():
            values = {
                "image": installed["image"],
                "driver": installed["driver"] | driver,
                "operator": {"enabled": False},
            }
            self._output.write(f"Installing driver {driver['name']} as release {release}")
            self._undo.callback(self._uninstall, release, driver["name"])
            self._helm("upgrade", "--install", release, self._chart, "-f-", text=json.dumps(values))
        self._wait_for_rollouts()
        self._output.write(f"$ kubectl get daemonsets {_NAMESPACE}")
        self._output.write(self._kubectl("get", "daemonsets", _NAMESPACE).rstrip())
        return set(self._kubectl("get", "nodes", "-o=jsonpath={.items[*].metadata.name}").split())

    def _records(self) -> set[str]:
        return set(self._kubectl("get", "devicerepairs,devicemaintenances", "-o=name").split())

    def _delete_records(self, keep: set[str]) -> None:
        """Otherwise the GPU would stay drained, and its fault in the next run be a relapse."""
        if names := self._records() - keep:
            self._kubectl("delete", "--ignore-not-found", *names)

    def _uninstall(self, release: str, driver: str) -> None:
        self._helm("uninstall", release, "--ignore-not-found", "--wait", "--cascade=foreground")
        # The kubelets would do this after 30 seconds.
        self._kubectl("delete", "resourceslices", f"--field-selector=spec.driver={driver}")

    def apply(self, manifest: str) -> str:
        # The chart has made the classes.
        objects = [item for item in yaml.safe_load_all(manifest) if item["kind"] != "DeviceClass"]
        text = yaml.safe_dump_all(objects)
        delete = ("delete", "--ignore-not-found", "--cascade=foreground", f"--timeout={TIMEOUT}s")
        self._undo.callback(self._kubectl, *delete, "-f-", text=text)
        return self._kubectl("apply", "--server-side", "-f-", text=text)

    def set_gpu_count(self, count: int) -> None:
        setting = f"--set=driver.options.count={count}"
        upgrade = ("upgrade", _RELEASE, self._chart, "--reuse-values", setting)
        self._output.write(f"$ helm {shlex.join(upgrade)}")
        self._helm(*upgrade)
        self._undo.callback(self._wait_for_rollouts)
        self._undo.callback(self._helm, "rollback", _RELEASE)
        self._wait_for_rollouts()

    def _wait_for_rollouts(self) -> None:
        self._kubectl("rollout", "status", "daemonsets", _NAMESPACE, f"--timeout={TIMEOUT}s")

    def break_gpu(self, node: str, name: str, message: str) -> None:
        self._broken_node = node
        self._undo.callback(self.mend_gpu)
        self._in_driver(f"mkdir -p {_FAULTS} && echo {shlex.quote(message)} >{_FAULTS}/{name}")

    def mend_gpu(self) -> None:
        self._in_driver(f"rm -f {_FAULTS}/*")

    def _in_driver(self, script: str) -> None:
        pods = self._kubectl(
            *("get", "pods", _NAMESPACE, "-o=name", "--sort-by=.metadata.creationTimestamp"),
            f"--selector=app.kubernetes.io/name={_RELEASE}-driver",
            f"--field-selector=spec.nodeName={self._broken_node}",
        ).split()
        if not pods:
            raise StepFailed(f"node {self._broken_node} has no pod of the driver {GPU}")
        self._kubectl("exec", _NAMESPACE, pods[-1], "--", "sh", "-c", script)

    def _kubectl(self, *arguments: str, text: str = "") -> str:
        return _output_of([*self._kubectl_command, *arguments], text)

    def _helm(self, *arguments: str, text: str = "") -> str:
        return _output_of([*self._helm_command, _NAMESPACE, *arguments], text)


def _output_of(command: Sequence[str], text: str) -> str:
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    if done.returncode:
        raise StepFailed(f"{shlex.join(command)}: {done.stderr.strip()}")
    return done.stdout


def run(
    kubeconfig: Path, chart: str, output: StepPrinter, kubectl: str = "kubectl", helm: str = "helm"
) -> None:
    """Raises DraError. What the demo has created is removed also then."""
    flag = f"--kubeconfig={kubeconfig}"
    with ExitStack() as undo:
        environment = ChartEnvironment([kubectl, flag], [helm, flag], chart, output, undo)
        Story(environment, Cluster(kubeconfig, output), output).run()
        with output.step("Remove what the demo has created"):
            undo.close()


def main(kubeconfig: str, chart: str) -> int:
    output = StepPrinter(STEPS, timeout=TIMEOUT)
    try:
        run(Path(kubeconfig), chart, output)
    except DraError as error:
        sys.stderr.write(f"\nDemo failed: {error}\n")
        return 1
    except KeyboardInterrupt:
        return 130
    output.write(f"\nDemo completed in {output.elapsed:.0f} s.")
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

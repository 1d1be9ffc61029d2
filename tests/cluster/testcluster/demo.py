"""``make demo CLUSTER=real``: pods get devices on a real node.

Starts a Kubernetes cluster with one node, installs the driver from ``manifests/``, runs the example
with two pods, and removes everything. All printed values come from the API server or the
containers. The demo fails at the first step in which a component does not work.
"""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

from dra_sandbox.demo import steps
from dra_sandbox.demo.steps import StepFailed

from . import installation, start
from .cluster import Cluster
from .driver_image import ensure_driver_image
from .errors import ClusterError
from .progress import Progress
from .record import Options

NAME = "demo"
DRIVER = "gpu.example.com"


class Output(steps.StepPrinter):
    """Prints the progress, and runs and prints kubectl commands."""

    def show(self, cluster: Cluster, *arguments: str) -> str:
        """Run kubectl, print the command and its output, and return the output."""
        self.write(f"$ kubectl {shlex.join(arguments)}")
        printed = cluster.kubectl(*arguments)
        self.write(printed.rstrip() or "(nothing)")
        return printed

    def run(self, cluster: Cluster, *arguments: str) -> None:
        """Run kubectl and let it print while it runs."""
        self.write(f"$ kubectl {shlex.join(arguments)}")
        command = cluster.kubectl_command(*arguments)
        done = subprocess.run(command, stdin=subprocess.DEVNULL, check=False)
        if done.returncode != 0:
            raise StepFailed(f"kubectl {arguments[0]} exited with status {done.returncode}")


def main() -> int:
    """Run the demo; returns the exit status."""
    demo = Output(total=8, expected=(ClusterError, StepFailed))
    progress = Progress()
    try:
        with demo.step("Build the container image of the driver"):
            archive = ensure_driver_image()
            print(f"{archive.name}: {archive.stat().st_size / 2**20:.0f} MiB")
        with demo.step("Start Kubernetes with one node"):
            cluster = start.up(Options(name=NAME, node=True), progress)
            demo.show(cluster, "get", "nodes")
        _run(demo, cluster, archive)
    except StepFailed as error:
        print(f"\nDemo failed in {error}", file=sys.stderr)
        return 1
    finally:
        start.down(NAME, progress)
    print("\nDemo completed. The cluster has been removed.")
    return 0


def _run(demo: Output, cluster: Cluster, archive: Path) -> None:
    node = cluster.require_node()
    with demo.step("Install the driver"):
        node.import_image(archive)
        demo.run(cluster, "apply", "-k", str(installation.overlay(cluster)))
        demo.run(cluster, *installation.ROLLOUT)
        demo.show(cluster, "-n", installation.NAMESPACE, "get", "daemonset,pods")
    with demo.step("The driver publishes the simulated GPUs of the node"):
        demo.wait("a ResourceSlice", lambda: bool(_items(cluster, "resourceslices")), 20)
        demo.show(cluster, "get", "resourceslices")
        for published in _items(cluster, "resourceslices"):
            _describe(published)
    with demo.step("Create a ResourceClaimTemplate and two pods that use it"):
        folder = installation.example(cluster, "two-pods")
        source = installation.MANIFESTS / "examples" / "two-pods" / "example.yaml"
        print(source.read_text().partition("---")[0].rstrip())
        demo.run(cluster, "apply", "-k", str(folder))
        ready = ("wait", "--for=condition=Ready", "--timeout=60s")
        demo.run(cluster, *ready, "pod/pod-1", "pod/pod-2")
        demo.show(cluster, "get", "pods,resourceclaims")
    with demo.step("Each pod has one GPU in its container"):
        _show_devices(demo, cluster)
    with demo.step("Delete the pods; their claims and CDI files are removed"):
        demo.run(cluster, "delete", "-k", str(folder))
        demo.wait("the deletion of claims", lambda: not _items(cluster, "resourceclaims"), 30)
        demo.show(cluster, "get", "resourceclaims")
        cdi = Path(node.cdi_dir)
        demo.wait("the removal of CDI files", lambda: not list(cdi.iterdir()), 30)
        print(f"CDI files: {len(list(cdi.iterdir()))}")
    with demo.step("Uninstall the driver; the kubelet deletes its ResourceSlices after 30 s"):
        demo.run(cluster, "delete", "-k", str(installation.overlay(cluster)))
        demo.wait("the deletion of slices", lambda: not _items(cluster, "resourceslices"), 60)
        demo.show(cluster, "get", "resourceslices")
        sockets = [p.name for p in Path(node.kubelet_root).rglob(f"*{DRIVER}*.sock")]
        running = json.loads(node.crictl("ps", "-o", "json"))["containers"]
        print(f"sockets: {len(sockets)}, containers: {len(running)}")
        if sockets or running:
            raise StepFailed(f"not removed: {sockets + [c['id'] for c in running]}")


def _items(cluster: Cluster, kind: str) -> list[dict[str, Any]]:
    items: list[dict[str, Any]] = cluster.kubectl_json("get", kind)["items"]
    return items


def _describe(published: dict[str, Any]) -> None:
    spec = published["spec"]
    pool = spec["pool"]
    print(
        f"pool {pool['name']}, generation {pool['generation']}, "
        f"{pool['resourceSliceCount']} slice(s), {len(spec['devices'])} devices; the first:"
    )
    print(json.dumps(spec["devices"][0], indent=2))


def _show_devices(demo: Output, cluster: Cluster) -> None:
    given = set()
    for claim in _items(cluster, "resourceclaims"):
        (result,) = claim["status"]["allocation"]["devices"]["results"]
        owner = claim["metadata"]["ownerReferences"][0]["name"]
        print(f"{owner}: {result['device']} of pool {result['pool']}")
        script = f"env | grep ^GPU_DEVICE_; ls -l /dev/sim-{result['device'].replace('-', '')}"
        seen = demo.show(cluster, "exec", owner, "-c", "with-gpu", "--", "sh", "-c", script)
        if f"={result['device']}" not in seen:
            raise StepFailed(f"the container of pod {owner} does not have {result['device']}")
        without = demo.show(cluster, "logs", owner, "-c", "without")
        if "no GPU here" not in without:
            raise StepFailed(f"the container of pod {owner} without a claim has a GPU: {without}")
        given.add(result["device"])
    if len(given) != 2:
        raise StepFailed(f"two pods should have two different GPUs, but have {sorted(given)}")


if __name__ == "__main__":
    sys.exit(main())

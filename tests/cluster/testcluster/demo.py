"""``make demo CLUSTER=real``: starts a real node, runs the demo there, and removes everything."""

from __future__ import annotations

import sys

from dra_core.errors import DraError
from dra_sandbox.demo import in_cluster
from dra_sandbox.demo.steps import StepFailed, StepPrinter

from . import helm, start
from .driver_image import ensure_driver_image
from .errors import ClusterError
from .images import BUSYBOX
from .progress import Progress
from .record import Options
from .repository import MANIFESTS

OPTIONS = Options(name="demo", node=True, controllers="*,-device-taint-eviction-controller")


def main() -> int:
    """Run the demo; returns the exit status."""
    output = StepPrinter(in_cluster.STEPS + 2, (ClusterError, DraError), in_cluster.TIMEOUT)
    progress = Progress()
    cluster = None
    try:
        with output.step("Build the container image"):
            archive = ensure_driver_image()
            print(f"{archive.name}: {archive.stat().st_size / 2**20:.0f} MiB")
        with output.step("Start Kubernetes with one node, and install the chart"):
            cluster = start.up(OPTIONS, progress)
            node = cluster.require_node()
            node.import_image(archive)
            node.ctr("images", "tag", BUSYBOX, "docker.io/library/busybox:1.37")
            helm.install(cluster, "--wait", f"--values={MANIFESTS}/kind/values.yaml")
            for name in ("cpu", "fabric", "demo"):
                values = f"--values={MANIFESTS}/kind/drivers/{name}.yaml"
                helm.install(cluster, "--wait", values, release=f"dragoman-{name}")
        kubectl = cluster.record.program("kubectl")
        in_cluster.run(cluster.kubeconfig, helm.CHART, output, kubectl, helm.program())
    except StepFailed as error:
        print(f"\nDemo failed in {error}", file=sys.stderr)
        return 1
    finally:
        if cluster is not None:  # otherwise a cluster with that name is the user's
            start.down(OPTIONS.name, progress)
    print("\nDemo completed. The cluster has been removed.")
    return 0


if __name__ == "__main__":
    sys.exit(main())

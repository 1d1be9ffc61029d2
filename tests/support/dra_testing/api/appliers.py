"""Applies manifests in the three ways in which people do."""

import yaml

from dra_testing.programs.command_line import write
from testcluster import helm

WAYS = ("client-side", "server-side", "helm")


def apply(cluster, way, manifests, folder):
    """Helm has one release, so it deletes what is no longer in ``manifests``."""
    chart = folder / way
    file = write(chart / "templates" / "all.yaml", yaml.safe_dump_all(manifests))
    if way == "helm":
        write(chart / "Chart.yaml", {"apiVersion": "v2", "name": "app", "version": "1.0.0"})
        helm.run(cluster, "upgrade", "--install", "--namespace=default", "app", str(chart))
    else:
        cluster.kubectl("apply", f"--server-side={way == 'server-side'}", "-f", str(file))

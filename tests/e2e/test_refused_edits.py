"""containerd and runc give the verdicts that the sandbox's ``test_check_paths.py`` expects."""

import os
import sys

import pytest

from dra_sandbox.cluster import Cluster
from dra_testing.sample_drivers import refused_edits

pytestmark = pytest.mark.node


def test_a_node_runs_or_refuses_each_container(cluster_node, start_driver, short_path):
    node = cluster_node.require_node()
    cluster = type("Real", (Cluster,), {"kubeconfig": cluster_node.kubeconfig})()
    driver = start_driver(
        "--profile=dra_testing.sample_drivers.refused_edits:Edits",
        f"--option=folder={short_path}",
        f"--node-name={node.name}",
        f"--kubeconfig={cluster_node.kubeconfig}",
        f"--kubelet-root={node.kubelet_root}",
        f"--cdi-dir={node.cdi_dir}",
        "--on-stop=withdraw",
        environment={"PYTHONPATH": os.pathsep.join(sys.path)},
    )
    driver.wait_for("registered with the kubelet", timeout=60.0)
    try:
        refused_edits.check_verdicts(cluster, short_path)
    finally:
        cluster.delete("Pod", "edits", timeout=120)
        cluster.delete("ResourceClaim", "edits")
        cluster.delete("DeviceClass", refused_edits.NAME)

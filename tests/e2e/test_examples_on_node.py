"""Each example on a real node: its commands print what its README shows."""

import sys

import pytest

from dra_sandbox.cluster import Cluster
from dra_testing.e2e import examples, pod_cgroups
from dra_testing.programs.program import Program
from testcluster.images import BUSYBOX
from testcluster.polling import wait_for

pytestmark = pytest.mark.node

MI = 2**20
#: Limits of the pod's cgroup: microseconds in 100 ms, and bytes.
CGROUPS = {
    "cpu-by-capacity": (35_000, 32 * MI),
    "cpu-by-count": (25_000, 32 * MI),
    "overhead": (5_000, 112 * MI),
}
#: These run with the installed driver.
ELSEWHERE = {"selector", "shared-claim", "two-pods"}


@pytest.fixture(scope="module")
def cluster(cluster_node):
    made = type("Real", (Cluster,), {"kubeconfig": cluster_node.kubeconfig})()
    classes = made.apply(examples.FOLDER / "deviceclasses.yaml")
    yield made
    for item in classes:
        made.delete("DeviceClass", item["metadata"]["name"])


@pytest.fixture(scope="module")
def drivers(cluster_node, cluster, tmp_path_factory):
    node = cluster_node.require_node()
    flags = [
        f"--kubeconfig={cluster.kubeconfig}",
        f"--kubelet-root={node.kubelet_root}",
        f"--cdi-dir={node.cdi_dir}",
    ]
    made = examples.Drivers(cluster, node.name, tmp_path_factory.mktemp("drivers"), flags)
    yield made
    made.stop()
    cluster_node.kubectl("delete", "resourceslices", "--all")


@pytest.mark.parametrize("name", [name for name in examples.NAMES if name not in ELSEWHERE])
def test_an_example_prints_what_its_readme_says(name, cluster_node, cluster, drivers, request):
    example = examples.Example(name)
    if example.operator:
        arguments = [*example.operator, f"--kubeconfig={cluster.kubeconfig}"]
        program = sys.executable, "-m", "dra_operator"
        request.addfinalizer(
            Program(arguments, cluster_node.run / "examples-operator.log", program=program).finish
        )
    drivers.set_up(example.drivers)

    def printed():
        outputs = [cluster_node.kubectl(*words) for words in example.commands]
        assert [line for output in outputs for line in output.splitlines()] == example.output
        return True

    with example.applied(cluster, BUSYBOX) as pods:
        wait_for("the commands print what the README shows", printed, 30)
        if name in CGROUPS:
            granted = pod_cgroups.of_pod(*pods.values())
            assert (granted.cpu, granted.memory) == CGROUPS[name]
        if name == "tolerations":
            examples.check_tolerations(cluster)

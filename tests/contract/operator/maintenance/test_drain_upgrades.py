"""The programs of each release begin a drain, and today's programs finish and undo it."""

import subprocess

import pytest

from dra_core.control.maintenance import PATH
from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import DRIVER, GROUP, NODE, EvictionHarness
from dra_testing.programs import earlier_release
from dra_testing.programs.command_line import dra
from testcluster import fixtures
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]

FLAGS = "--mode=observe", "--no-leader-election"
#: Seconds. The garbage collector of Kubernetes looks for new resources twice a minute.
LONG = 120.0


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with fixtures.running(pytestconfig, without=("kube-scheduler",)) as made:
        operator_process.install(made)
        made.apply(MANIFESTS / "components/operator/devicemaintenance.yaml")
        yield made


@pytest.fixture
def node(cluster, tmp_path):
    """Has two GPUs, each with a pod of the same name. No kubelet runs."""
    made = EvictionHarness(cluster, tmp_path)
    names = "gpu-0", "gpu-1"
    pool = {"name": made.name, "generation": 1, "resourceSliceCount": 1}
    devices = [builders.device(name, {}) for name in names]
    spec = {"driver": DRIVER, "nodeName": NODE, "pool": pool, "devices": devices}
    body = builders.resource("ResourceSlice", made.name, spec)
    cluster.api("POST", f"{GROUP}/resourceslices", body)
    for name in names:
        made.claim(name, name)
        made.pod(name, name, grace=30)
    yield made
    cluster.api("DELETE", PATH)
    cluster.api("DELETE", f"{GROUP}/resourceslices")
    wait_for("the rules are gone", lambda: not cluster.api("GET", made.rules)["items"], LONG)


@pytest.mark.parametrize("release", earlier_release.since("143b76f"))
def test_a_drain_is_finished_and_undone_after_an_upgrade(cluster, node, tmp_path, release):
    root = tmp_path / "released"
    root.mkdir()
    earlier_release.unpack_or_skip(release, root)
    device = "gpu-0", f"--kubeconfig={cluster.kubeconfig}"
    with node.operator(*FLAGS, program=earlier_release.program(root, "dra_operator")):
        command = [*earlier_release.program(root, "dra_cli"), "drain", *device, "--timeout=1s"]
        if release in earlier_release.since("0.13.0"):  # they ask for a pod without a controller
            command.append("--yes")
        subprocess.run(command, stdin=subprocess.DEVNULL, check=False)
        wait_for("the eviction", lambda: node.remaining() == {"gpu-1"})
    (maintenance,) = cluster.api("GET", PATH)["items"]

    with node.operator(*FLAGS) as operator:
        operator.wait_synced()
        cluster.api("DELETE", f"/api/v1/namespaces/{node.name}/pods/gpu-0?gracePeriodSeconds=0")
        assert dra("drain", *device, "--timeout=60s").rows[-1] == "Done: 1 device drained"
        (finished,) = cluster.api("GET", PATH)["items"]
        assert finished["metadata"]["uid"] == maintenance["metadata"]["uid"]
        assert dra("undrain", *device).status == 0
    assert cluster.api("GET", node.rules)["items"] == []
    assert node.remaining() == {"gpu-1"}

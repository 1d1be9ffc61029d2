"""``dra drain`` frees all that leads to a card, also if dragoman 0.12.0 has begun the drain.

No kubelet runs, so an evicted pod stays until the test removes it.
"""

import subprocess

import pytest

from dra_core.control.maintenance import PATH
from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.drain_commands import board
from dra_testing.operator.operator_process import DRIVER, GROUP, NODE, EvictionHarness
from dra_testing.programs import earlier_release
from dra_testing.programs.command_line import dra
from testcluster import fixtures
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]

RELEASE_0_12_0 = "415275e2"
HOST = "host.dragoman.internal"
ADDRESS = "resource.kubernetes.io/pciBusID"
FLAGS = "--mode=observe", "--no-leader-election"
#: Seconds. The garbage collector of Kubernetes looks for new resources twice a minute.
LONG = 120.0


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with fixtures.running(pytestconfig, without=("kube-scheduler",)) as made:
        operator_process.install(made)
        made.apply(MANIFESTS / "components/operator/devicemaintenance.yaml")
        yield made


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    root = tmp_path_factory.mktemp("0.12.0")
    earlier_release.unpack_or_skip(RELEASE_0_12_0, root)
    return root


class Node(EvictionHarness):
    """Has two GPUs, which the set ``render`` offers too, and two boards with regions."""

    def publish(self):
        self.uuid = f"GPU-{self.name}"
        first, second = {ADDRESS: "0000:3b:00.0"}, {ADDRESS: "0000:5e:00.0"}
        card = builders.device("gpu-0", first | {"uuid": self.uuid})
        gpus = card, builders.device("gpu-1", second)
        renders = builders.device("render-0", first), builders.device("render-1", second)
        sets = [{"name": name, "counters": {"regions": {"value": "2"}}} for name in ("b0", "b1")]
        self._slice(DRIVER, "gpus", 3, devices=gpus)
        self._slice(DRIVER, "boards", 3, devices=[*board("b0"), *board("b1")])
        self._slice(DRIVER, "counters", 3, sharedCounters=sets)
        self._slice(HOST, "renders", 1, devices=renders)

    def _slice(self, driver, name, count, **content):
        pool = {"name": self.name, "generation": 1, "resourceSliceCount": count}
        spec = {"driver": driver, "nodeName": NODE, "pool": pool, **content}
        body = builders.resource("ResourceSlice", f"{self.name}-{name}", spec)
        self.cluster.api("POST", f"{GROUP}/resourceslices", body)

    def use(self, device, driver=DRIVER):
        """Starts a pod with the name of its device."""
        self.claim(device, device, driver=driver)
        self.pod(device, device, grace=30)

    def remove(self, pod):
        path = f"/api/v1/namespaces/{self.name}/pods/{pod}"
        self.cluster.api("DELETE", f"{path}?gracePeriodSeconds=0")

    def dra(self, *words):
        return dra(*words, f"--kubeconfig={self.cluster.kubeconfig}")

    def phases(self):
        items = self.cluster.api("GET", PATH)["items"]
        return [item.get("status", {}).get("phase") for item in items]

    def tainted(self):
        rules = self.cluster.api("GET", self.rules)["items"]
        return {rule["spec"]["deviceSelector"]["device"] for rule in rules}


@pytest.fixture
def node(cluster, tmp_path):
    made = Node(cluster, tmp_path)
    made.publish()
    yield made
    cluster.api("DELETE", PATH)
    cluster.api("DELETE", f"{GROUP}/resourceslices")
    wait_for("the rules are gone", lambda: not made.tainted(), LONG)


def test_a_board_is_drained_with_its_regions_and_returns_with_them(node):
    node.use("b0-r0")
    node.use("b1-r0")
    with node.operator(*FLAGS) as operator:
        operator.wait_synced()
        assert node.dra("drain", "b0", "--yes", "--timeout=1s").status == 1
        wait_for("the region's pod is evicted", lambda: node.remaining() == {"b1-r0"})
        assert node.tainted() == {"b0", "b0-r0", "b0-r1"}
        node.remove("b0-r0")
        assert node.dra("drain", "b0", "--timeout=60s").rows[-1] == "Done: 3 devices drained"
        assert node.dra("undrain", "b0").status == 0
    assert node.tainted() == set()


def test_drains_of_0_12_0_are_finished_and_undone(node, released):
    def released_dra(*words):
        command = [*earlier_release.program(released, "dra_cli"), *words]
        command.append(f"--kubeconfig={node.cluster.kubeconfig}")
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)

    for device in ("gpu-0", "gpu-1", "b0-r0"):
        node.use(device)
    for device in ("render-0", "render-1"):
        node.use(device, HOST)
    with node.operator(*FLAGS, program=earlier_release.program(released, "dra_operator")) as old:
        old.wait_synced()
        released_dra("drain", node.uuid, "--timeout=1s")
        released_dra("drain", "b0", "b1", "--timeout=30s")
        assert released_dra("undrain", "b1").returncode == 0
        wait_for("the first eviction", lambda: "gpu-0" not in node.remaining())
    assert node.tainted() == {"gpu-0", "b0"}

    with node.operator(*FLAGS) as operator:
        operator.wait_synced()
        wait_for("the card's other pod is evicted", lambda: "render-0" not in node.remaining())
        node.remove("gpu-0")
        node.remove("render-0")
        assert node.dra("drain", node.uuid, "--timeout=60s").rows[-1] == "Done: 2 devices drained"
        assert node.phases() == ["Done", "Done"]
        assert node.remaining() == {"gpu-1", "render-1", "b0-r0"}

        node.dra("drain", "b0", "--yes", "--timeout=1s")
        wait_for("the region's pod is evicted", lambda: node.remaining() == {"gpu-1", "render-1"})
        undone = node.dra("undrain", node.uuid, "b0")
        assert undone.status == 1  # the shrunk drain counts as named
        advice = undone.err.partition("; run: dra ")[2]
        assert advice.startswith("undrain --name ")
        assert node.dra(*advice.split()).status == 0
    assert node.phases() == []
    assert node.tainted() == set()

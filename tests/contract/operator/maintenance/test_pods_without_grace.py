"""Evictions of a pod without a grace period. No kubelet runs, as on a node that is down."""

import pytest

from dra_core.control.maintenance import KIND, PATH
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import DRIVER, EvictionHarness, Operator
from testcluster import fixtures
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster, pytest.mark.slow]


@pytest.fixture(scope="module")
def cluster(pytestconfig, tmp_path_factory):
    options = {"controllers": "*,-device-taint-eviction-controller", "without": ("kube-scheduler",)}
    with fixtures.running(pytestconfig, **options) as made:
        operator_process.install(made)
        made.apply(MANIFESTS / "components/operator/devicemaintenance.yaml")
        log = tmp_path_factory.mktemp("operator") / "log"
        with Operator(made, log, "--mode=evict", "--pool-share=1") as operator:
            operator.wait_ready()
            yield made


@pytest.fixture
def harness(cluster, tmp_path):
    made = EvictionHarness(cluster, tmp_path)
    made.slice("all", {"name": "dev-0"})
    made.claim("c", "dev-0")
    return made


@pytest.mark.parametrize(
    ("grace", "evicted_with"),
    [pytest.param(0, 1, id="no grace period"), pytest.param(30, 30, id="usual grace period")],
)
def test_a_drain_waits_for_the_kubelet(cluster, harness, grace, evicted_with):
    def phase():
        return cluster.api("GET", f"{PATH}/{harness.name}").get("status", {}).get("phase")

    harness.pod("p", "c", grace=grace)
    spec = {"devices": [{"driver": DRIVER, "pool": harness.name}]}

    cluster.api("POST", PATH, {**KIND, "metadata": {"name": harness.name}, "spec": spec})

    wait_for("the pod is evicted", lambda: not harness.remaining())
    assert list(harness.pods()) == ["p"]
    assert harness.pods()["p"]["metadata"]["deletionGracePeriodSeconds"] == evicted_with
    wait_for("the drain waits", lambda: phase() == "Draining")
    cluster.api("DELETE", f"/api/v1/namespaces/{harness.name}/pods/p?gracePeriodSeconds=0")
    wait_for("the drain is done", lambda: phase() == "Done")


def test_a_taint_removes_the_pod_at_once_so_that_it_can_be_replaced(harness):
    harness.pod("p", "c", grace=0)
    harness.rule("broken")
    wait_for("the pod is evicted", lambda: not harness.remaining())
    assert harness.pods() == {}

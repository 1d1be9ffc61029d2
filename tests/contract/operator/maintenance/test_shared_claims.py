"""Pods that share a claim are evicted all or none, whatever the Eviction API charges for each."""

from typing import NamedTuple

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


class Budget(NamedTuple):
    min_available: int
    #: The label of the pod on the other card. With "x", the budget covers it.
    other_app: str


def drain_beside_an_unready_pod(harness, budget):
    """The budget allows one eviction, and two pods share the drained device."""
    harness.slice("all", {"name": "dev-0"}, {"name": "dev-1"})
    harness.claim("shared", "dev-0")
    harness.pod("healthy", "shared", app="x")
    harness.pod("unready", "shared", app="x")
    harness.claim("other", "dev-1")
    harness.pod("other", "other", app=budget.other_app)
    api = harness.cluster.api
    status = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
    api("PATCH", f"/api/v1/namespaces/{harness.name}/pods/unready/status", status)
    harness.budget(budget.min_available, app="x")
    wait_for("the budget", lambda: harness.allowed_disruptions() == 1, forgiving=(LookupError,))
    spec = {"devices": [{"driver": DRIVER, "pool": harness.name, "device": "dev-0"}]}
    api("POST", PATH, {**KIND, "metadata": {"name": harness.name}, "spec": spec})


def test_no_pod_is_evicted_if_the_unready_one_counts_until_the_advice_is_followed(
    cluster, tmp_path
):
    harness = EvictionHarness(cluster, tmp_path)
    drain_beside_an_unready_pod(harness, Budget(min_available=0, other_app="y"))

    def details():
        return cluster.api("GET", f"{PATH}/{harness.name}").get("status", {}).get("details")

    (detail,) = wait_for("the drain is blocked", details)
    assert harness.remaining() == {"healthy", "unready", "other"}
    assert "allows 1 of 2 evictions" in detail
    assert "unhealthyPodEvictionPolicy: AlwaysAllow" in detail

    path = f"/apis/policy/v1/namespaces/{harness.name}/poddisruptionbudgets/b"
    cluster.api("PATCH", path, {"spec": {"unhealthyPodEvictionPolicy": "AlwaysAllow"}})
    wait_for("both pods are evicted", lambda: harness.remaining() == {"other"})


def test_both_pods_are_evicted_if_the_unready_one_goes_for_free(cluster, tmp_path):
    harness = EvictionHarness(cluster, tmp_path)
    drain_beside_an_unready_pod(harness, Budget(min_available=1, other_app="x"))
    wait_for("both pods are evicted", lambda: harness.remaining() == {"other"})

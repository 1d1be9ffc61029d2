"""``dra explain`` reads Kueue's objects from an API server, and a snapshot keeps them."""

from contextlib import closing

import pytest

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects.kueue import INCOMPLETE, NO_QUOTA, gated_pod, kueue_workload
from dra_testing.objects.small_clusters import event
from dra_testing.programs.command_line import dra
from testcluster import kubeconfig

SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
DEFINITION = {
    "metadata": {"name": "workloads.kueue.x-k8s.io"},
    "spec": {
        "group": "kueue.x-k8s.io",
        "scope": "Namespaced",
        "names": {"kind": "Workload", "plural": "workloads"},
        "versions": [{"name": "v1beta2", "served": True, "storage": True, "schema": SCHEMA}],
    },
}


@pytest.fixture
def config(embedded_api, tmp_path):
    embedded_api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "ml"}})
    embedded_api.ok("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", DEFINITION)
    return kubeconfig.write(tmp_path / "config", embedded_api.url)


def assert_quoted(config, subject, quote):
    command = ("explain", subject, "-n", "ml")
    assert quote in dra(*command, "--kubeconfig", config).out
    snapshot = dra("snapshot", "--kubeconfig", config).out
    assert quote in dra(*command, "-f", "-", stdin=snapshot).out


@pytest.mark.parametrize("kind", ["JobSet", "TFJob"])
def test_the_workload_of_a_job_without_pods_is_quoted(embedded_api, config, kind):
    path = "/apis/kueue.x-k8s.io/v1beta2/namespaces/ml/workloads"
    embedded_api.ok("POST", path, kueue_workload(kind, "big"))
    assert_quoted(config, f"{kind.lower()}/big", NO_QUOTA)


def test_the_event_of_a_member_without_devices_is_quoted(embedded_api, config):
    launcher = gated_pod("launcher", "g")
    del launcher["spec"]["resourceClaims"]
    for pod in (launcher, gated_pod("worker", "g")):
        embedded_api.ok("POST", "/api/v1/namespaces/ml/pods", pod)
    warning = event("Pod", "launcher", "ErrWorkloadCompose", INCOMPLETE)
    embedded_api.ok("POST", "/api/v1/namespaces/ml/events", warning)
    assert_quoted(config, "worker", INCOMPLETE)


@pytest.mark.parametrize("status", [403, 404, 500])
def test_a_snapshot_does_not_need_kueue(config, tmp_path, status):
    with closing(FaultProxy(config, tmp_path)) as proxy:
        proxy.add(lambda call: "kueue" in call.path, status=status)
        result = dra("snapshot", "--kubeconfig", proxy.kubeconfig)
    assert result.status == 0
    assert ("Kueue" in result.err) == (status == 500)

"""``--explain-pending-after`` leaves a pod alone while it has a scheduling gate."""

import pytest

from dra_testing.operator.operator_process import Operator, pod_spec
from testcluster import kubeconfig
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

PODS = "/api/v1/namespaces/default/pods"


def explained_pods(api):
    events = api.ok("GET", "/apis/events.k8s.io/v1/events")["items"]
    return {item["regarding"]["name"] for item in events if item["reason"] == "DevicesUnavailable"}


def test_a_pod_is_explained_only_once_its_gate_is_gone(embedded_api, tmp_path):
    api = embedded_api
    node = {"metadata": {"name": "n1"}, "status": {"allocatable": {"pods": "9"}}}
    api.ok("POST", "/api/v1/nodes", node)
    spec = pod_spec("missing") | {"tolerations": [{"operator": "Exists"}]}
    gated_spec = spec | {"schedulingGates": [{"name": "kueue.x-k8s.io/admission"}]}
    api.ok("POST", PODS, {"metadata": {"name": "gated"}, "spec": gated_spec})
    api.ok("POST", PODS, {"metadata": {"name": "plain"}, "spec": spec})
    flags = ("--mode=observe", "--no-leader-election", "--explain-pending-after=1")
    account = kubeconfig.write(tmp_path / "config", api.url)
    with Operator(None, tmp_path / "log", *flags, account=account):
        wait_for("the later pod is explained", lambda: "plain" in explained_pods(api), 60)
        assert explained_pods(api) == {"plain"}
        pod = api.ok("GET", f"{PODS}/gated")
        del pod["spec"]["schedulingGates"]
        api.ok("PUT", f"{PODS}/gated", pod)
        wait_for("the admitted pod is explained", lambda: "gated" in explained_pods(api), 60)

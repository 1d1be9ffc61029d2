"""``dra demo --kubeconfig`` with a cluster that has a real node and a workload."""

import tempfile

import pytest

from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs.command_line import dra
from testcluster.fixtures import running
from testcluster.polling import wait_for

pytestmark = pytest.mark.node

PODS = "/api/v1/namespaces/default/pods"


def test_the_demo_refuses_and_the_pods_of_a_deployment_stay(pytestconfig, short_path, monkeypatch):
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": sleeping_pod("web", {}, {"a": []})["spec"]}
    spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}
    with running(pytestconfig, node=True) as cluster:

        def running_pods():
            pods = cluster.api("GET", f"{PODS}?fieldSelector=status.phase=Running")["items"]
            staying = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
            return {pod["metadata"]["uid"] for pod in staying}

        deployment = {"metadata": {"name": "web"}, "spec": spec}
        cluster.api("POST", "/apis/apps/v1/namespaces/default/deployments", deployment)
        wait_for("the pods run", lambda: len(running_pods()) == 2, 120)
        before = running_pods()

        monkeypatch.setattr(tempfile, "tempdir", str(short_path))
        done = dra("demo", "--kubeconfig", cluster.kubeconfig)

        assert done.status == 1
        assert f"real node {cluster.node.name}" in done.err
        assert running_pods() == before
        assert len(cluster.api("GET", "/api/v1/nodes")["items"]) == 1
        assert cluster.kubectl("get", "customresourcedefinitions", "-o=name").strip() == ""

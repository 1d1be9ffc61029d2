"""A question about one node or one running pod does not read the pods of the whole cluster."""

import json
from contextlib import closing

import pytest

from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects.small_clusters import node, running
from dra_testing.programs.command_line import dra
from testcluster import kubeconfig

GROUP = "/apis/resource.k8s.io/v1"
NODES = 5


@pytest.fixture
def proxy(embedded_api, tmp_path):
    def create(path, item):
        stored = embedded_api.ok("POST", path, item)
        status = f"{path}/{item['metadata']['name']}/status"
        return embedded_api.ok("PUT", status, stored | {"status": item["status"]})

    embedded_api.ok("POST", "/api/v1/namespaces", {"metadata": {"name": "ml"}})
    health = {"name": "claim:gpu", "resources": [{"resourceID": "gpu-0", "health": "Unhealthy"}]}
    statuses = [{"name": "main", "allocatedResourcesStatus": [health]}]
    for number in range(NODES):
        host, devices, _ = node(f"n{number}", 1)
        create("/api/v1/nodes", host)
        embedded_api.ok("POST", f"{GROUP}/resourceslices", devices)
        claim, pod = running(f"train-{number}", f"n{number}/gpu-0", containerStatuses=statuses)
        pod = create("/api/v1/namespaces/ml/pods", pod)
        claim["status"]["reservedFor"][0]["uid"] = pod["metadata"]["uid"]
        create(f"{GROUP}/namespaces/ml/resourceclaims", claim)
    config = kubeconfig.write(tmp_path / "config", embedded_api.url)
    with closing(FaultProxy(config, tmp_path)) as proxy:
        yield proxy


@pytest.mark.parametrize("command", ["devices --node n1", "explain ml/train-1"])
def test_only_the_pods_of_that_node_are_listed(proxy, command):
    result = dra(*command.split(), f"--kubeconfig={proxy.kubeconfig}")
    assert "Unhealthy" in result.out
    (call,) = [call for call in proxy.calls if call.path.endswith("/pods")]
    assert [pod["metadata"]["name"] for pod in json.loads(call.received)["items"]] == ["train-1"]


@pytest.mark.parametrize("name", ["n9", "n1,n2", "a=b"])
def test_an_unknown_node_is_named(proxy, name):
    result = dra("devices", "--node", name, f"--kubeconfig={proxy.kubeconfig}")
    assert f"no device matches --node {name!r}" in result.err


def test_a_snapshot_has_a_line_for_each_object(proxy):
    result = dra("snapshot", f"--kubeconfig={proxy.kubeconfig}")
    lines = result.out.splitlines()[1:-1]
    assert [json.loads(line.rstrip(",")) for line in lines] == result.json()["items"]

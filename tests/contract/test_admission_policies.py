"""The admission policies hold in installations that users have changed with kustomize."""

import itertools
import json
import os
from pathlib import Path

import pytest

from dra_core.errors import ApiForbidden, ApiInvalid
from dra_service.kube.client import ApiClient
from testcluster.fixtures import running
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

MANIFESTS = Path(__file__).parents[2] / "manifests"
GROUP = "/apis/resource.k8s.io/v1"
HOST, GPU, PORTS = "host.dragoman.internal", "gpu.example.com", "ports.example.com"
_numbers = itertools.count(1)


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    """A cluster of its own: a policy applies to the accounts of other tests, too."""
    with running(pytestconfig, without=("kube-controller-manager", "kube-scheduler")) as made:
        for node in ("node-a", "node-b"):
            made.api("POST", "/api/v1/nodes", {"metadata": {"name": node}})
        yield made


def install(cluster, overlay, *components, **changes):
    folder = cluster.run / f"install-{next(_numbers)}"
    folder.mkdir()
    paths = [os.path.relpath(MANIFESTS / name, folder) for name in (overlay, *components)]
    content = {"resources": paths[:1], "components": paths[1:], **changes}
    (folder / "kustomization.yaml").write_text(json.dumps(content))
    cluster.kubectl("apply", "-k", str(folder))


def account(cluster, namespace, name, node=None):
    return ApiClient.connect(cluster.service_account_kubeconfig(namespace, name, node=node))


def tried(client, method, path, body=None):
    try:
        client.request(method, f"{GROUP}/{path}", {"dryRun": "All"}, body)
    except (ApiForbidden, ApiInvalid) as error:
        return str(error)
    return "allowed"


def new_slice(driver, pool, node):
    taint = {"key": "example.com/x", "effect": "NoExecute"}
    spec = {
        "driver": driver,
        "pool": {"name": pool, "generation": 1000, "resourceSliceCount": 1},
        "devices": [{"name": "fuse", "taints": [taint]}],
    }
    where = {"nodeName": node} if node else {"allNodes": True}
    return {"metadata": {"name": f"slice-{next(_numbers)}"}, "spec": spec | where}


def creates(client, driver, pool, node):
    return tried(client, "POST", "resourceslices", new_slice(driver, pool, node))


def node_driver(cluster, name, namespace="dragoman-system"):
    """The account on node-b, once the policy is in force."""
    client = account(cluster, namespace, name, "node-b")
    wait_for("the policy", lambda: "that node only" in creates(client, HOST, "node-a", "node-a"))
    return client


def test_a_node_cannot_replace_the_pool_of_another(cluster):
    install(cluster, "overlays/default")
    client = node_driver(cluster, "dragoman-driver")
    for pool in ("node-b", "node-b/usb"):
        assert creates(client, HOST, pool, "node-b") == "allowed"
    for pool in ("node-a", "node-a/usb", "node-b2", "node-a/node-b", "node"):
        assert f"may not write pool {pool};" in creates(client, HOST, pool, "node-b")

    old = cluster.api("POST", f"{GROUP}/resourceslices", new_slice(HOST, "node-a", "node-b"))
    path = f"resourceslices/{old['metadata']['name']}"
    assert "may not write pool" in tried(client, "PUT", path, old)
    assert tried(client, "DELETE", path) == "allowed"


def test_other_pool_names_can_be_allowed(cluster):
    install(cluster, "overlays/demo", "components/other-pool-names", namePrefix="open-")
    client = node_driver(cluster, "open-dragoman-driver")
    assert creates(client, GPU, "rack-7", "node-b") == "allowed"


@pytest.mark.parametrize(
    "changes",
    [{"namePrefix": "prod-"}, {"nameSuffix": "-2", "namespace": "devices"}],
    ids=["prefix", "suffix"],
)
def test_renamed_drivers_are_checked_and_run_side_by_side(cluster, changes):
    name = f"{changes.get('namePrefix', '')}dragoman-driver{changes.get('nameSuffix', '')}"
    install(cluster, "overlays/default", **changes)
    install(cluster, "overlays/demo", namePrefix="test-")
    host = node_driver(cluster, name, changes.get("namespace", "dragoman-system"))
    gpu = node_driver(cluster, "test-dragoman-driver")
    for client, own, other in ((host, HOST, GPU), (gpu, GPU, HOST)):
        assert creates(client, own, "node-b", "node-b") == "allowed"
        assert f"slices of driver {other}" in creates(client, other, "node-b", "node-b")
        assert "may not write pool" in creates(client, own, "node-a", "node-b")
    assert creates(ApiClient.connect(cluster.kubeconfig), GPU, "any", "node-a") == "allowed"


def test_an_overlay_that_names_its_driver_in_the_policy_works(make_control_plane):
    cluster = make_control_plane(without=("kube-controller-manager", "kube-scheduler"))
    cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": "node-b"}})
    value = "variables.slice.spec.driver == 'my.example.com'"
    patch = [{"op": "replace", "path": "/spec/validations/2/expression", "value": value}]
    target = {"kind": "ValidatingAdmissionPolicy", "name": "dragoman-driver-own-slices"}
    install(cluster, "overlays/demo", patches=[{"target": target, "patch": json.dumps(patch)}])
    client = node_driver(cluster, "dragoman-driver")
    assert creates(client, "my.example.com", "node-b", "node-b") == "allowed"
    assert f"slices of driver {GPU}" in creates(client, GPU, "node-b", "node-b")


def test_a_renamed_cluster_publisher_is_checked(cluster):
    install(cluster, "overlays/cluster-publisher", namePrefix="prod-")
    client = account(cluster, "dragoman-publisher", "prod-dragoman-cluster-publisher")
    wait_for("the policy", lambda: "without nodeName" in creates(client, PORTS, "a", "node-a"))
    assert f"slices of driver {GPU}" in creates(client, GPU, "node-a", None)
    assert creates(client, PORTS, "network", None) == "allowed"


def test_a_renamed_operator_is_checked(cluster):
    install(cluster, "overlays/operator", namePrefix="prod-")
    client = account(cluster, "dragoman-operator", "prod-dragoman-operator")

    def creates_rule(name, effect):
        spec = {"deviceSelector": {}, "taint": {"key": "example.com/x", "effect": effect}}
        return tried(client, "POST", "devicetaintrules", {"metadata": {"name": name}, "spec": spec})

    wait_for("the policy", lambda: "only its own rules" in creates_rule("other", "None"))
    assert creates_rule("dragoman-all", "NoExecute") != "allowed"
    assert creates_rule("dragoman-test", "None") == "allowed"

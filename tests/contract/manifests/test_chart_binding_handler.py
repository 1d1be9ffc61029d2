"""The manual's handler for a binding condition, with the chart's RBAC and admission policies."""

import contextlib
import re

import pytest
import yaml

from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.e2e import advice
from dra_testing.objects import builders
from dra_testing.objects.builders import pod_spec
from dra_testing.operator.faulty_operator import LONG
from dra_testing.operator.kopf_replica import WAYS, HandlersHarness, Replica
from testcluster import helm
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for

pytestmark = [pytest.mark.control_plane, pytest.mark.timeout(600)]

SECTION = advice.section("build/kopf.md", "Set a binding condition")
HANDLER = re.search(r"(?s)```python\n(.*?)```", SECTION)[1]
VALUES = yaml.safe_load(re.search(r"(?s)```yaml\n(.*?)```", SECTION)[1])
DRIVER, OTHER_DRIVER = "fpga.example.com", "other.example.com"
APPROVED, POWERED = "example.com/Approved", "example.com/Powered"


@pytest.fixture
def cluster(pytestconfig):
    with running(pytestconfig, controllers="*,-node-lifecycle-controller") as made:
        made.kubectl("create", "namespace", "lab")
        yield made


def install(cluster, **operator):
    operator |= {"handlers": HANDLER, "replicas": 0}
    helm.install(cluster, driver={"enabled": False}, operator=operator)


@contextlib.contextmanager
def operator(cluster, folder):
    """Runs the operator and the handler with the chart's ServiceAccount."""
    account = cluster.service_account_kubeconfig(NAMESPACE, "dragoman-operator")
    variables = {"KUBECONFIG": str(account), "DRA_OPERATOR_LEASE_NAMESPACE": NAMESPACE}
    harness = HandlersHarness(cluster, folder)
    with Replica(harness, HANDLER, WAYS["flag"], **variables) as replica:
        yield replica


def device(name, *conditions, **fields):
    binding = {"bindingConditions": conditions, "bindingFailureConditions": ["example.com/Failed"]}
    return {"name": name, **(binding if conditions else {}), **fields}


def publish(cluster, devices_by_driver):
    harness = Harness(cluster.api)
    node = harness.node()
    for driver, devices in devices_by_driver.items():
        cluster.api("POST", f"{RESOURCES}/deviceclasses", builders.device_class(driver, driver))
        body = builders.resource_slice(node, *devices, driver=driver, name=driver)
        cluster.api("POST", f"{RESOURCES}/resourceslices", body)


class User:
    """A pod, and its claim once that is allocated."""

    def __init__(self, cluster, namespace, name, *requests):
        self._cluster = cluster
        claims = f"{RESOURCES}/namespaces/{namespace}/resourceclaims"
        self.claim = f"{claims}/{name}"
        self._pod = f"/api/v1/namespaces/{namespace}/pods/{name}"
        cluster.api("POST", claims, builders.claim(name, *requests))
        spec = pod_spec({"name": "c", "resourceClaimName": name})
        spec["tolerations"] = [{"operator": "Exists"}]
        body = {"metadata": {"name": name}, "spec": spec}
        cluster.api("POST", self._pod.rpartition("/")[0], body)
        wait_for("the allocation", lambda: self.status().get("allocation"), LONG)

    def status(self):
        return self._cluster.api("GET", self.claim)["status"]

    def node(self):
        return self._cluster.api("GET", self._pod)["spec"].get("nodeName")


def condition(name):
    since = "2020-01-01T00:00:00Z"
    return {
        "type": name,
        "status": "True",
        "reason": "Set",
        "message": "",
        "lastTransitionTime": since,
    }


def test_the_pod_waits_until_the_handler_has_the_permission(cluster, tmp_path):
    install(cluster)
    shared = device("fpga-0", APPROVED, allowMultipleAllocations=True)
    publish(cluster, {DRIVER: [shared]})
    outsider = User(cluster, "default", "outsider", builders.request("a", DRIVER))
    user = User(
        cluster, "lab", "user", builders.request("a", DRIVER), builders.request("b", DRIVER)
    )
    with operator(cluster, tmp_path) as replica:
        replica.wait_printed("Handler 'approve' succeeded", times=2)
        assert replica.stop() == 0
    assert "devices" not in user.status()
    assert not user.node()

    install(cluster, **VALUES["operator"])
    with operator(cluster, tmp_path):
        wait_for("the pod is bound", user.node, LONG)

    assert len({entry["shareID"] for entry in user.status()["devices"]}) == 2
    assert "devices" not in outsider.status()
    assert not outsider.node()


def test_the_handler_adds_only_its_own_condition_and_keeps_other_entries(cluster, tmp_path):
    install(cluster, **VALUES["operator"])
    own_devices = [device("powered", APPROVED, POWERED), device("bare", APPROVED), device("plain")]
    publish(cluster, {DRIVER: own_devices, OTHER_DRIVER: [device("foreign", APPROVED)]})
    requests = builders.request("a", DRIVER, count=3), builders.request("b", OTHER_DRIVER)
    user = User(cluster, "lab", "user", *requests)
    entries = {
        result["device"]: {key: result[key] for key in ("driver", "pool", "device")}
        for result in user.status()["allocation"]["devices"]["results"]
    }
    written = [
        entries["powered"] | {"conditions": [condition(POWERED)], "data": {"volts": 12}},
        entries["bare"],
        entries["foreign"] | {"conditions": [condition(POWERED)]},
    ]
    cluster.api("PATCH", f"{user.claim}/status", {"status": {"devices": written}})

    with operator(cluster, tmp_path):
        wait_for("the condition", lambda: APPROVED in str(user.status()["devices"]), LONG)

    powered, bare, foreign = user.status()["devices"]
    assert powered["conditions"][0] == condition(POWERED)
    assert [item["type"] for item in powered["conditions"]] == [POWERED, APPROVED]
    assert powered["data"] == {"volts": 12}
    assert [item["type"] for item in bare["conditions"]] == [APPROVED]
    assert foreign == written[2]
    assert not user.node()

"""The controller as the operator sets it up, with its cache and an API server. Virtual time."""

from collections import deque
from dataclasses import dataclass
from unittest.mock import Mock

import pytest

from dra_core.control.temporary_taints import TemporaryTaint
from dra_operator import api
from dra_operator.attaching import attacher_loader
from dra_operator.attaching.api_clients import TaintRuleClient
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.controllers import attachments
from dra_operator.process import config
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES
from dra_service.kube.client import ApiClient
from dra_service.kube.credentials import Credentials
from dra_service.kube.kubeconfig import Target
from dra_testing.objects import builders
from dra_testing.operator.attaching_simulation import (
    DRIVER,
    FAILED,
    OTHER_DRIVER,
    POOL,
    READY,
    T0,
    Clock,
    Fabric,
    device,
)

GPU = device("gpu-0")
V1 = "/apis/resource.k8s.io/v1"
CLAIM = f"{V1}/namespaces/default/resourceclaims/c"


class Operator:
    """Stands in for the manager: it has no threads, and lists objects instead of watching them."""

    def __init__(self, server):
        self.server = server
        self.clock = Clock()
        self.fabric = Fabric(self.clock)
        self.fabric.latency = 1
        self.settings = config.parse([])
        self.api = ApiClient(Credentials(Target({"server": server.url})))
        self.metrics = Metrics()
        self.store = Store(ClusterCache(self.clock.now), self.metrics)
        self.paths = {plural: f"{V1}/{plural}" for plural in (CLAIMS, RULES, SLICES)}
        self.path = self.paths.get
        self.recorder = Mock()
        self.sleep = self.waker = Mock()
        self._work = deque()
        self._controllers = []

    def may_write(self):
        return True

    def events(self, _action):
        return self.recorder

    def workers(self, *_, **__):
        return self._work.append

    def add(self, _name, controller, *_, **__):
        self._controllers.append(controller)

    def notice(self, *plurals):
        """Passes the current objects of these resources to the cache."""
        for plural in plurals:
            listed = self.server.ok("GET", self.paths[plural])
            kind = {"apiVersion": listed["apiVersion"], "kind": listed["kind"].removesuffix("List")}
            for item in listed["items"]:
                self.store.handle(plural, "MODIFIED", item | kind)
            uids = {item["metadata"]["uid"] for item in listed["items"]}
            self.store.remove(plural, self.store.uids(plural) - uids)

    def run(self, seconds):
        for _ in range(seconds):
            self.clock.seconds += 1
            for controller in self._controllers:
                controller()
            while self._work:
                self._work.popleft()()

    def allocate(self):
        """Creates the claim ``c`` with GPU, and returns its UID."""
        claim = builders.claim("c", builders.request("r"))
        claim = self.server.ok("POST", CLAIM.removesuffix("/c"), claim)
        conditions = {"bindingConditions": [READY], "bindingFailureConditions": [FAILED]}
        claim["status"] = builders.allocated(builders.result(*GPU, **conditions), node="node-1")
        return self.server.ok("PUT", f"{CLAIM}/status", claim)["metadata"]["uid"]

    def conditions(self):
        """Status and reason of each condition of the claim's device."""
        entries = self.server.ok("GET", CLAIM)["status"].get("devices", [])
        found = [condition for entry in entries for condition in entry["conditions"]]
        return {item["type"]: (item["status"], item["reason"]) for item in found}

    def rules(self):
        return self.server.ok("GET", f"{V1}/{RULES}")["items"]


@pytest.fixture
def operator(embedded_api, monkeypatch):
    """It has seen the allocation of the claim ``c``, and has not run since."""
    made = Operator(embedded_api)
    monkeypatch.setattr(attacher_loader, "load", lambda *_: {DRIVER: made.fabric})
    attachments.setup(made)
    made.run(1)
    made.allocate()
    made.notice(CLAIMS)
    return made


def test_a_device_is_attached_in_the_name_of_the_cluster_until_its_claim_is_deleted(operator):
    operator.run(2)
    assert operator.conditions() == {READY: ("True", "Attached")}
    (attachment,) = operator.fabric.items
    kube_system = operator.server.ok("GET", "/api/v1/namespaces/kube-system")
    assert attachment.owner.cluster == kube_system["metadata"]["uid"]
    operator.server.ok("DELETE", CLAIM)
    operator.notice(CLAIMS)
    operator.run(1)
    assert operator.fabric.items == []


def test_a_new_claim_with_the_same_name_does_not_keep_the_attachment_of_the_old_one(operator):
    operator.run(2)
    operator.server.ok("DELETE", CLAIM)
    successor = operator.allocate()
    operator.notice(CLAIMS)
    operator.run(4)
    assert operator.fabric.attached(GPU) == [(successor, "node-1")]


def test_claims_that_cannot_be_watched_do_not_count_as_deleted(operator):
    operator.run(2)
    operator.store.remove(CLAIMS, operator.store.uids(CLAIMS))
    del operator.paths[CLAIMS]
    operator.run(5)
    assert len(operator.fabric.items) == 1


def test_a_device_that_fails_has_a_rule_until_its_taint_expires(operator):
    operator.fabric.broken.add(GPU)
    operator.run(2)
    assert operator.conditions() == {FAILED: ("True", "PortDown")}
    (rule,) = operator.rules()
    assert rule["spec"]["deviceSelector"] == {"driver": DRIVER, "pool": POOL, "device": "gpu-0"}
    operator.notice(RULES)
    operator.run(61)
    assert operator.rules() == []


def test_a_device_fails_in_a_cluster_without_rules(operator):
    del operator.paths[RULES]
    operator.fabric.broken.add(GPU)
    operator.run(2)
    assert operator.conditions() == {FAILED: ("True", "PortDown")}


def test_a_condition_of_another_field_manager_is_kept_and_reported(operator):
    theirs = {"type": READY, "status": "Unknown", "reason": "Agent", "message": ""}
    theirs["lastTransitionTime"] = "2026-01-01T00:00:00Z"
    entry = {"driver": DRIVER, "pool": POOL, "device": "gpu-0", "conditions": [theirs]}
    operator.server.ok("PATCH", f"{CLAIM}/status", {"status": {"devices": [entry]}})
    operator.run(2)
    assert operator.conditions() == {READY: ("Unknown", "Agent")}
    reasons = [call.args[2] for call in operator.recorder.record.call_args_list]
    assert "DeviceConditionConflict" in reasons


@pytest.mark.parametrize("source", [RULES, SLICES])
@pytest.mark.parametrize(
    ("node", "expected"),
    [
        pytest.param("", {FAILED: ("True", "NoExecuteTaint")}, id="waiting pod"),
        pytest.param("node-1", {READY: ("True", "Attached")}, id="bound pod"),
    ],
)
def test_a_new_taint_fails_a_ready_device_until_its_pod_is_bound(operator, source, node, expected):
    spec = builders.pod_spec(builders.from_claim("c"), nodeName=node)
    operator.store.handle(PODS, "ADDED", builders.pod("p", spec, namespace="default", uid="p"))
    operator.run(5)
    taint = builders.taint(timeAdded="2026-01-01T00:00:00Z")
    if source == RULES:
        tainting = builders.taint_rule("broken", {"driver": DRIVER}, taint)
    else:
        tainted = builders.device("gpu-0", taints=[taint])
        tainting = builders.resource_slice(None, tainted, driver=DRIVER, pool=POOL, name="s")
    operator.server.ok("POST", operator.paths[source], tainting)
    operator.notice(source)
    operator.run(1)
    assert operator.conditions() == expected


@dataclass(frozen=True)
class Parameters:
    iops: int = 100


def reads_parameters(operator, parameters):
    """Allocates ``c`` again, with parameters. Returns the list of what the attacher has read."""
    claim = operator.server.ok("GET", CLAIM)
    allocation = claim["status"]["allocation"]
    operator.server.ok("PUT", f"{CLAIM}/status", claim | {"status": {}})
    opaque = {"driver": DRIVER, "parameters": parameters}
    allocation["devices"]["config"] = [{"source": "FromClaim", "opaque": opaque}]
    claim = operator.server.ok("GET", CLAIM) | {"status": {"allocation": allocation}}
    operator.server.ok("PUT", f"{CLAIM}/status", claim)
    operator.notice(CLAIMS)
    read = []

    def configure():
        request = operator.fabric.requests[-1]
        read.append(api.configuration(request.read_claims()[-1], request.results[-1], Parameters))

    operator.fabric.while_attaching = configure
    return read


def test_an_attacher_reads_the_parameters_of_its_claim(operator):
    read = reads_parameters(operator, {"iops": 4711})
    operator.run(1)
    assert read == [Parameters(4711)]


def test_invalid_parameters_are_shown_in_the_claim_and_taint_no_device(operator):
    reads_parameters(operator, {"iops": "many"})
    operator.run(1)
    assert operator.conditions() == {READY: ("False", "InvalidParameters")}
    operator.clock.seconds += 540
    operator.run(2)
    assert operator.conditions() == {FAILED: ("True", "InvalidParameters")}
    assert "iops: 'many' must be" in str(operator.server.ok("GET", CLAIM)["status"]["devices"])
    assert operator.rules() == []


@pytest.mark.parametrize("fate", ["deleted", "replaced", "deallocated"])
def test_an_attacher_does_not_get_a_claim_that_has_ended(operator, fate):
    operator.run(1)
    if fate == "deallocated":
        claim = operator.server.ok("GET", CLAIM)
        operator.server.ok("PUT", f"{CLAIM}/status", claim | {"status": {}})
    else:
        operator.server.ok("DELETE", CLAIM)
    if fate == "replaced":
        operator.allocate()
    with pytest.raises(api.RetryLater, match=r"claim default/c .* no longer has the device"):
        operator.fabric.requests[-1].read_claims()


@pytest.mark.parametrize("attach_only", [True, False])
def test_only_the_clusters_operator_deletes_the_rules_of_other_drivers(
    embedded_api, monkeypatch, attach_only
):
    operator = Operator(embedded_api)
    flags = ["--attach-only", "--lease-name=own"] if attach_only else []
    operator.settings = config.parse([f"--attacher={DRIVER}=delay", *flags])
    monkeypatch.setattr(attacher_loader, "load", lambda *_: {DRIVER: operator.fabric})
    attachments.setup(operator)
    for driver in (DRIVER, OTHER_DRIVER):
        expired = TemporaryTaint(device("gpu-0", driver), T0)
        TaintRuleClient(operator.api, operator.path).create(expired)
    operator.notice(RULES)
    operator.run(1)
    left = [rule["spec"]["deviceSelector"]["driver"] for rule in operator.rules()]
    assert left == ([OTHER_DRIVER] if attach_only else [])

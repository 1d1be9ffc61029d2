"""Attaching devices with a real scheduler and a simulated fabric.

The scheduler's bindingTimeout is 30 s, the operator's deadline 20 s. The nodes have no kubelets: a
pod never gets further than being bound.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from dra_core.control import binding
from dra_core.control.binding import ReportedState, StatusReport
from dra_core.errors import ApiConflict, ApiInvalid, ApiNotFound
from dra_core.model.claims import ClaimReference
from dra_core.names import ClaimUID, DriverName
from dra_operator.attaching.api_clients import ClaimStatusClient
from dra_service.kube.client import ApiClient
from dra_testing.api.fault_proxy import FaultProxy
from dra_testing.objects import builders
from dra_testing.operator import attaching_processes
from dra_testing.operator.attaching_processes import (
    DRIVER,
    OTHER,
    READY,
    AttachingHarness,
    FabricProcess,
)
from dra_testing.operator.operator_process import GROUP, NAMESPACE, Operator, pod_spec
from dra_testing.plugins.suites import on_version
from testcluster import fixtures
from testcluster.cluster import Cluster
from testcluster.errors import ApiError
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane


@pytest.fixture(scope="module")
def cluster(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """Its nodes stay ready without a kubelet."""
    wanted: dict[str, Any] = {
        "version": "1.37.2",
        "controllers": "*,-node-lifecycle-controller,-device-taint-eviction-controller",
    }
    with fixtures.running(pytestconfig, **wanted) as made:
        attaching_processes.install(made)
        yield made


@pytest.fixture
def harness(cluster: Cluster) -> Iterator[AttachingHarness]:
    made = AttachingHarness(cluster)
    yield made
    made.close()


@pytest.fixture
def fabric(tmp_path: Path) -> Iterator[FabricProcess]:
    with FabricProcess(tmp_path / "fabric.log", "--latency=1", "--slots=200") as made:
        yield made


@pytest.fixture
def operator(cluster: Cluster, fabric: FabricProcess, tmp_path: Path) -> Iterator[Operator]:
    with attaching_processes.operator(cluster, tmp_path / "operator.log", {DRIVER: fabric}) as made:
        made.wait_ready()
        yield made
        assert made.stop() == 0
        assert not [r for r in made.records() if r.get("level") == "error"]
        assert not [r for r in made.records() if r.get("raw")]


@contextlib.contextmanager
def broken(cluster, device):
    rule = builders.taint_rule("broken", {"driver": DRIVER, "device": device}, builders.taint())
    rules = f"{GROUP}/devicetaintrules"
    cluster.api("POST", rules, rule)
    try:
        yield
    finally:
        cluster.api("DELETE", f"{rules}/broken")


@contextlib.contextmanager
def broken_in_slice(cluster, device):
    """Taints a device as its driver would."""
    path = f"{GROUP}/resourceslices/pool-{DRIVER}"
    stored = cluster.api("GET", path)
    (entry,) = (item for item in stored["spec"]["devices"] if item["name"] == device)
    entry["taints"] = [{"key": "example.com/broken", "effect": "NoExecute"}]
    cluster.api("PUT", path, stored)
    yield


def allow_admin_access(harness):
    change = {"metadata": {"labels": {"resource.kubernetes.io/admin-access": "true"}}}
    harness.cluster.api("PATCH", f"/api/v1/namespaces/{harness.name}", change)


def is_empty(fabric: FabricProcess) -> bool:
    return not fabric.attachments()


def test_a_pod_is_bound_once_its_device_is_attached(
    operator: Operator, fabric: FabricProcess, harness: AttachingHarness
) -> None:
    harness.slice(2)
    fabric.client.update_settings(latency=4)
    harness.pod("a")
    wait_for("a device is being attached", lambda: harness.conditions("a").get(READY), timeout=30)
    assert harness.node("a") == ""
    fabric.client.update_settings(latency=1)
    wait_for("the pod is bound", lambda: harness.node("a"), timeout=40)
    (item,) = fabric.attachments()
    assert (item.state, item.node) == ("attached", harness.node("a"))
    assert item.tag["uid"] == harness.claim("a")["metadata"]["uid"]
    assert harness.conditions("a") == {READY: ("True", "Attached")}
    metrics = operator.get("/metrics")[1]
    assert (
        f'dra_operator_attachments_finished_total{{driver="{DRIVER}",result="attached"}} 1'
        in metrics
    )
    harness.delete_pod("a")
    wait_for("the device is detached", lambda: is_empty(fabric), timeout=30)
    wait_for(
        "an Event for each step",
        lambda: harness.events("a") == ["DeviceAttaching", "DeviceAttached", "DeviceDetached"],
    )
    assert "DeviceAttached" in harness.cluster.kubectl(
        "describe", "resourceclaim", "a", "--namespace", harness.name
    )


@pytest.mark.any_cluster
def test_a_pod_gets_another_device_after_a_failure(
    operator: Operator, fabric: FabricProcess, harness: AttachingHarness
) -> None:
    harness.slice(2)
    fabric.client.update_settings(latency=0)
    fabric.client.add_fault(operation="attach", kind="refuse", device="fab-0", count=100)
    harness.pod("a")
    wait_for("the first device failed", harness.taints, timeout=30)
    (rule,) = harness.taints()
    assert rule["spec"]["deviceSelector"] == {"driver": DRIVER, "pool": "fabric", "device": "fab-0"}
    assert rule["spec"]["taint"]["effect"] == "NoSchedule"
    wait_for("the pod is bound", lambda: harness.node("a"), timeout=60)
    assert harness.devices("a") == ["fab-1"]
    assert fabric.attached() == {"fab-1": "a"}
    failures = operator.events("failed to attach device")
    assert [record["reason"] for record in failures] == ["PortDown"]
    assert harness.conditions("a") == {READY: ("True", "Attached")}
    (item,) = fabric.attachments()
    assert (item.node, item.tag["uid"]) == (
        harness.node("a"),
        harness.claim("a")["metadata"]["uid"],
    )
    harness.delete_pod("a")
    wait_for("the device is detached", lambda: is_empty(fabric), timeout=30)
    wait_for("an Event", lambda: harness.events("a")[-2:] == ["DeviceAttached", "DeviceDetached"])
    assert {"DeviceTainted", "DeviceAttachFailed"} < set(harness.events("a"))


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_workload_uses_the_attachment_of_a_monitor(operator, fabric, harness):
    allow_admin_access(harness)
    harness.slice(2)
    harness.pod("monitor", node="node-a", adminAccess=True, count=2)
    wait_for("the monitor is bound", lambda: harness.node("monitor"), timeout=60)
    harness.pod("work", node="node-a")
    wait_for("the workload is bound", lambda: harness.node("work"), timeout=60)
    harness.delete_pod("monitor")
    wait_for("the other device is detached", lambda: len(fabric.attachments()) == 1, timeout=30)
    assert fabric.attached() == {harness.devices("work")[0]: "monitor"}
    harness.delete_pod("work")
    wait_for("the device is detached", lambda: is_empty(fabric), timeout=30)
    assert not harness.taints()


@pytest.mark.any_cluster
@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("tainted", [broken_in_slice, broken])
@pytest.mark.parametrize("reason", ["Attached", "Attaching"])
def test_a_waiting_pod_gets_another_device_if_its_own_is_tainted(
    operator, fabric, harness, reason, tainted
):
    harness.slice(2, DRIVER, "fabric.example.com/NodeReady")
    fabric.client.update_settings(stuck=["fab-0"] if reason == "Attaching" else [])
    harness.pod("a")
    wait_for(reason, lambda: reason in harness.conditions("a").get(READY, ()), timeout=30)
    with tainted(harness.cluster, "fab-0"):
        wait_for("it has the other", lambda: fabric.attached() == {"fab-1": "a"}, timeout=60)
    assert harness.devices("a") == ["fab-1"]
    assert {r["reason"] for r in operator.events("failed to attach device")} == {"NoExecuteTaint"}
    assert not harness.taints()


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_tainted_device_is_replaced_while_the_pod_waits_for_another_claim(
    operator, fabric, harness
):
    api = harness.cluster.api
    harness.slice(2)
    harness.slice(1, OTHER)  # which nobody attaches
    for name, driver in (("a", DRIVER), ("slow", OTHER)):
        claim = builders.claim(name, builders.request("r", driver))
        api("POST", f"{GROUP}/namespaces/{harness.name}/resourceclaims", claim)
    spec = pod_spec("a")
    spec["resourceClaims"].append({"name": "y", "resourceClaimName": "slow"})
    pod = {"metadata": {"name": "a"}, "spec": spec}
    api("POST", f"/api/v1/namespaces/{harness.name}/pods", pod)
    operator.wait_for("device attached", timeout=60)
    with broken(harness.cluster, "fab-0"):
        assert operator.wait_for("failed to attach device")["reason"] == "NoExecuteTaint"
        wait_for("it has the other", lambda: fabric.attached() == {"fab-1": "a"}, timeout=60)


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_device_is_attached_if_the_scheduler_would_choose_it_again(operator, harness):
    harness.slice(2)
    expired = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0}
    with broken(harness.cluster, "fab-0"):
        harness.pod("a", tolerations=[expired])

        def failures():
            return operator.events("failed to attach device")

        wait_for("a result", lambda: harness.node("a") or failures(), timeout=60)
        assert not failures()


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_taint_leaves_the_claim_of_a_bound_pod_alone(operator, fabric, harness):
    harness.slice(2)
    harness.pod("a")
    wait_for("the pod is bound", lambda: harness.node("a"), timeout=60)
    harness.pod("b")
    operator.wait_for("attachment started", count=2, timeout=60)
    with broken(harness.cluster, "fab-0"):
        wait_for("the next pod is bound", lambda: harness.node("b"), timeout=60)
        assert harness.conditions("a") == {READY: ("True", "Attached")}
        assert fabric.attached() == {"fab-0": "a", "fab-1": "b"}


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_device_is_detached_if_the_next_tenant_is_seen_first(cluster, fabric, harness, tmp_path):
    """A new list has this order, too: the cache learns last which claims are gone."""
    is_late = threading.Event()
    held_back = []

    def reorder(line):
        if line and is_late.is_set():
            if json.loads(line)["object"]["metadata"].get("name") != "first":
                return line
            held_back.append(line)
            return b"\n"
        lines = b"".join([*held_back, line])
        held_back.clear()
        return lines

    account = cluster.service_account_kubeconfig(NAMESPACE, "dragoman-operator")
    with contextlib.closing(FaultProxy(account, tmp_path)) as proxy:
        proxy.add(lambda call: call.watch and call.path.endswith("claims"), rewrite=reorder)
        with attaching_processes.operator(
            cluster, tmp_path / "log", {DRIVER: fabric}, account=proxy.kubeconfig
        ) as operator:
            operator.wait_ready()
            harness.slice(1)
            harness.pod("first", node="node-a")
            wait_for("the first is bound", lambda: harness.node("first"), timeout=60)
            is_late.set()
            harness.delete_pod("first")
            harness.pod("second", node="node-a")
            conditions = wait_for("an attempt", lambda: harness.conditions("second"), timeout=60)
            assert conditions == {READY: ("False", "AttachDelayed")}
            is_late.clear()
            harness.delete_claim("first")
            wait_for("the second is bound", lambda: harness.node("second"), timeout=60)
            assert fabric.attached() == {"fab-0": "second"}
            assert not harness.taints()


@pytest.mark.any_cluster
@pytest.mark.slow
@pytest.mark.parametrize(("holder", "held"), [("share", 3), ("monitor", 1)])
def test_a_pod_gets_the_free_device_beside_those_held_on_another_node(
    operator, fabric, harness, holder, held
):
    harness.slice(held + 1, allowMultipleAllocations=holder == "share")
    allow_admin_access(harness)
    harness.pod("holder", node="node-a", count=held, adminAccess=holder == "monitor")
    wait_for("the holder is bound", lambda: harness.node("holder"), timeout=60)
    harness.pod("work", node="node-b")
    wait_for("a held device is tainted", harness.taints, timeout=30)
    wait_for("the pod is bound", lambda: harness.node("work"), timeout=120)
    assert sorted(fabric.attached().values()) == ["holder"] * held + ["work"]
    failures = operator.events("failed to attach device")
    assert {record["reason"] for record in failures} == {"AttachedForOtherClaim"}


@pytest.mark.any_cluster
@pytest.mark.slow
def test_the_only_device_moves_to_another_node_once_it_is_detached(operator, fabric, harness):
    harness.slice(1, allowMultipleAllocations=True)
    harness.pod("holder", node="node-a")
    wait_for("the holder is bound", lambda: harness.node("holder"), timeout=60)
    harness.pod("work", node="node-b")
    (rule,) = wait_for("the device is tainted", harness.taints, timeout=30)
    assert rule["spec"]["taint"]["effect"] == "NoSchedule"
    wait_for("the claim is deallocated", lambda: not harness.devices("work"), timeout=60)
    assert fabric.attached() == {"fab-0": "holder"}
    harness.delete_pod("holder")
    wait_for("the taint ends", lambda: not harness.taints(), timeout=20)
    wait_for("the pod is bound", lambda: harness.node("work"), timeout=60)
    assert [item.node for item in fabric.attachments()] == ["node-b"]


def test_both_replicas_of_a_plain_deployment_get_a_shareable_device(
    cluster, operator, fabric, harness
):
    """The scheduler spreads them over the nodes, and gives both the first device."""
    harness.slice(2, allowMultipleAllocations=True)
    named, labels = {"metadata": {"name": "app"}}, {"app": "a"}
    claim = builders.claim("app", builders.request("r", DRIVER))
    templates = f"{GROUP}/namespaces/{harness.name}/resourceclaimtemplates"
    cluster.api("POST", templates, named | {"spec": {"spec": claim["spec"]}})
    pod = pod_spec("") | {"resourceClaims": [{"name": "x", "resourceClaimTemplateName": "app"}]}
    spec = {"replicas": 2, "selector": {"matchLabels": labels}}
    spec["template"] = {"metadata": {"labels": labels}, "spec": pod}
    apps = f"/apis/apps/v1/namespaces/{harness.name}"
    cluster.api("POST", f"{apps}/deployments", named | {"spec": spec})

    def nodes():
        items = cluster.api("GET", f"/api/v1/namespaces/{harness.name}/pods")["items"]
        return [item["spec"]["nodeName"] for item in items if "nodeName" in item["spec"]]

    try:
        wait_for("both are bound", lambda: len(nodes()) == 2, timeout=60)
        assert {item.node for item in fabric.attachments()} == set(nodes())
    finally:
        cluster.api("DELETE", f"{apps}/deployments/app")
        wait_for(
            "no pod is replaced", lambda: not cluster.api("GET", f"{apps}/replicasets")["items"], 60
        )


def test_a_device_that_is_not_attached_in_time_is_replaced(
    operator: Operator, fabric: FabricProcess, harness: AttachingHarness
) -> None:
    harness.slice(2)
    fabric.client.update_settings(stuck=["fab-0", "fab-1"])
    harness.pod("a")
    wait_for("the first device failed", harness.taints, timeout=60)
    fabric.client.update_settings(stuck=[])
    wait_for("the pod is bound", lambda: harness.node("a"), timeout=60)
    assert [r["reason"] for r in operator.events("failed to attach device")] == ["AttachTimedOut"]
    (device,) = harness.devices("a")
    wait_for("only one device is attached", lambda: len(fabric.attachments()) == 1)
    assert fabric.attached() == {device: "a"}


def test_the_operator_continues_after_a_timeout_of_the_scheduler(
    cluster: Cluster, fabric: FabricProcess, harness: AttachingHarness, tmp_path: Path
) -> None:
    """The operator's deadline is longer here."""
    log, late = tmp_path / "operator.log", "--attach-deadline=600"
    with attaching_processes.operator(cluster, log, {DRIVER: fabric}, late) as operator:
        operator.wait_ready()
        harness.slice(1)
        fabric.client.update_settings(linksDown=["fab-0"])
        harness.pod("a", node="node-a")
        first = wait_for("a device is allocated", lambda: allocated_at(harness, "a"), timeout=30)
        wait_for("it is not verified", lambda: harness.conditions("a")[READY][1] == "NotVerified")
        wait_for(
            "it is allocated again",
            lambda: allocated_at(harness, "a") not in ("", first),
            timeout=90,
        )
        fabric.client.update_settings(linksDown=[])
        wait_for("the pod is bound", lambda: harness.node("a"), timeout=60)
        wait_for("it is attached once", lambda: fabric.attached() == {"fab-0": "a"})


def allocated_at(harness: AttachingHarness, claim: str) -> str:
    allocation = harness.claim(claim).get("status", {}).get("allocation") or {}
    return str(allocation.get("allocationTimestamp") or "")


def test_a_device_is_detached_if_its_claim_is_deleted_early(
    operator: Operator, fabric: FabricProcess, harness: AttachingHarness
) -> None:
    harness.slice(1)
    fabric.client.update_settings(latency=8)
    harness.pod("a")
    wait_for("it is being attached", fabric.attachments, timeout=30)
    harness.delete_claim("a")
    harness.delete_pod("a")
    fabric.client.update_settings(latency=1)
    wait_for("nothing is attached", lambda: is_empty(fabric), timeout=40)
    wait_for("an event", lambda: "DeviceDetached" in harness.events("a"))
    assert "DeviceAttached" not in harness.events("a")
    with pytest.raises(ApiError):
        harness.claim("a")


def test_a_claim_can_have_devices_of_two_drivers(
    cluster: Cluster, fabric: FabricProcess, harness: AttachingHarness, tmp_path: Path
) -> None:
    role = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRole",
        "metadata": {"name": "other-driver"},
        "rules": [
            {
                "apiGroups": ["resource.k8s.io"],
                "resources": ["resourceclaims/driver"],
                "resourceNames": [OTHER],
                "verbs": ["arbitrary-node:patch"],
            }
        ],
    }
    cluster.kubectl("apply", "-f", "-", input=json.dumps(role))
    account = "--serviceaccount=dragoman-operator:dragoman-operator"
    cluster.kubectl("create", "clusterrolebinding", "other", "--clusterrole=other-driver", account)
    log = tmp_path / "operator.log"
    with FabricProcess(tmp_path / "other.log", "--latency=3") as other:
        both = {DRIVER: fabric, OTHER: other}
        with attaching_processes.operator(cluster, log, both) as operator:
            operator.wait_ready()
            harness.slice(1)
            harness.slice(1, OTHER)
            harness.pod("a", DRIVER, OTHER)
            harness.wait_allocated("a")
            wait_for("the pod is bound", lambda: harness.node("a"), timeout=60)
            for driver in both:
                assert harness.conditions("a", driver) == {READY: ("True", "Attached")}
            assert fabric.attached() == other.attached() == {"fab-0": "a"}
            harness.delete_pod("a")
            wait_for("both are detached", lambda: is_empty(fabric) and is_empty(other), timeout=40)
            assert not [r for r in operator.records() if r.get("level") == "error"]


@pytest.mark.parametrize("state", ["attaching", "ready", "failed", "detaching"])
def test_a_new_operator_continues_after_a_crash(
    cluster: Cluster, fabric: FabricProcess, harness: AttachingHarness, tmp_path: Path, state: str
) -> None:
    # One may refuse, and one may reach its deadline while no operator leads.
    harness.slice(3)
    fabric.client.update_settings(latency=5)
    if state == "failed":
        fabric.client.add_fault(operation="attach", kind="refuse", device="fab-0", count=100)
    with attaching_processes.operator(cluster, tmp_path / "first", {DRIVER: fabric}) as first:
        first.wait_ready()
        harness.pod("a")
        if state == "attaching":
            wait_for("it is being attached", fabric.attachments, timeout=30)
        elif state == "failed":
            wait_for("it failed", lambda: harness.taints() and harness.conditions("a"), timeout=30)
        else:
            wait_for("the pod is bound", lambda: harness.node("a"), timeout=40)
        if state == "detaching":
            harness.delete_pod("a")
            wait_for("it is being detached", lambda: detaching(fabric), timeout=30)
        first.kill()
    if state == "ready":
        harness.delete_pod("a")
    with attaching_processes.operator(cluster, tmp_path / "second", {DRIVER: fabric}) as second:
        second.wait_ready()
        if state in ("attaching", "failed"):
            wait_for("the pod is bound", lambda: harness.node("a"), timeout=60)
            # Another one than before the crash if the new operator was too late for the deadline.
            wait_for("one device is attached", lambda: [*fabric.attached().values()] == ["a"])
            assert len(fabric.attachments()) == 1
            harness.delete_pod("a")
        wait_for("nothing is attached", lambda: is_empty(fabric), timeout=40)


def detaching(fabric: FabricProcess) -> bool:
    return any(item.state == "detaching" for item in fabric.attachments())


def test_a_hundred_devices_are_attached_in_parallel(
    operator: Operator, fabric: FabricProcess, harness: AttachingHarness
) -> None:
    fabric.client.update_settings(devices=100)
    harness.slice(100)
    for index in range(100):
        harness.pod(f"p-{index}")
    wait_for(
        "all pods are bound",
        lambda: all(harness.node(f"p-{index}") for index in range(100)),
        timeout=120,
        interval=1.0,
    )
    items = fabric.attachments()
    assert len({item.device for item in items}) == len(items) == 100
    assert {item.device: item.tag["name"] for item in items} == {
        harness.devices(f"p-{index}")[0]: f"p-{index}" for index in range(100)
    }
    for index in range(100):
        harness.delete_pod(f"p-{index}")
    wait_for("all are detached", lambda: is_empty(fabric), timeout=60)
    counter = f'dra_operator_detached_total{{driver="{DRIVER}"}} 100'
    wait_for("the metric is updated", lambda: counter in operator.get("/metrics")[1])


def test_fields_of_others_in_the_status_are_kept(
    operator: Operator, fabric: FabricProcess, harness: AttachingHarness
) -> None:
    harness.slice(1)
    fabric.client.update_settings(latency=6)
    harness.pod("a")
    wait_for("a condition", lambda: harness.conditions("a").get(READY), timeout=30)
    other = {"type": "example.com/Seen", "status": "True", "reason": "Seen", "message": "hello"}
    other["lastTransitionTime"] = "2026-01-02T03:04:05Z"
    data = {"firmware": "1.2"}
    harness.apply("a", {"conditions": [other], "data": data}, manager="node-agent")
    wait_for("it is ready", lambda: harness.conditions("a").get(READY) == ("True", "Attached"))
    (entry,) = harness.claim("a")["status"]["devices"]
    assert [c for c in entry["conditions"] if c["type"] == "example.com/Seen"] == [other]
    assert entry["data"] == data
    later = {"firmware": "1.3"}
    harness.apply("a", {"conditions": [other], "data": later}, manager="node-agent")
    assert harness.conditions("a")[READY] == ("True", "Attached")
    fields = harness.claim("a")["metadata"]["managedFields"]
    (ours,) = [f for f in fields if f["manager"].startswith("dragoman-binding-")]
    assert (ours["operation"], ours["subresource"]) == ("Apply", "status")


def test_a_condition_conflict_ends_with_a_new_allocation_and_no_taint(
    operator: Operator, fabric: FabricProcess, harness: AttachingHarness
) -> None:
    harness.slice(2)
    fabric.client.update_settings(latency=6)
    harness.pod("a")
    wait_for("it is being attached", fabric.attachments, timeout=30)
    other = {"type": READY, "status": "Unknown", "reason": "Other", "message": ""}
    other["lastTransitionTime"] = "2026-01-02T03:04:05Z"
    harness.apply("a", {"conditions": [other]}, manager="other", force=True)
    wait_for("an Event", lambda: "DeviceConditionConflict" in harness.events("a"), timeout=30)
    assert harness.conditions("a")[READY] == ("Unknown", "Other")
    first = allocated_at(harness, "a")
    wait_for("the pod is bound", lambda: harness.node("a"), timeout=60)
    assert allocated_at(harness, "a") != first
    assert not harness.taints()
    assert fabric.attached() == {harness.devices("a")[0]: "a"}


def test_a_missing_permission_is_logged_once(
    cluster: Cluster, fabric: FabricProcess, harness: AttachingHarness, tmp_path: Path
) -> None:
    role = cluster.kubectl_json("get", "clusterrole", "dragoman-operator-attaching")
    less = [r for r in role["rules"] if "resourceclaims/driver" not in r["resources"]]
    with attaching_processes.operator(cluster, tmp_path / "log", {DRIVER: fabric}) as operator:
        operator.wait_ready()
        harness.slice(1)
        path = "/apis/rbac.authorization.k8s.io/v1/clusterroles/dragoman-operator-attaching"
        cluster.api("PATCH", path, {"rules": less})
        try:
            harness.pod("a")
            record = operator.wait_for("missing RBAC permission")
            assert "arbitrary-node:patch" in record["permission"]
            assert DRIVER in record["permission"]
        finally:
            cluster.api("PATCH", path, {"rules": role["rules"]})
        wait_for("the pod is bound", lambda: harness.node("a"), timeout=60)
        errors = [r for r in operator.records() if r.get("level") == "error"]
        assert len(errors) == 1


@pytest.mark.any_cluster
def test_a_changed_claim_is_not_written(cluster: Cluster, harness: AttachingHarness) -> None:
    harness.slice(2)
    harness.pod("a")
    wait_for("a device is allocated", lambda: harness.devices("a"), timeout=30)
    account = cluster.service_account_kubeconfig("dragoman-operator", "dragoman-operator")
    folder = f"{GROUP}/resourceclaims"
    claims = ClaimStatusClient(ApiClient.connect(account), lambda _: folder)
    uid = harness.claim("a")["metadata"]["uid"]
    reference = ClaimReference(harness.name, "a", uid)
    current = claims.read(reference)
    (target,) = binding.attach_targets(current.claim, {DriverName(DRIVER): frozenset()}).values()
    report = StatusReport(ReportedState.WAITING, "Soon", "in a moment")
    entries = binding.status_entries(target, report, (), dt.datetime.now(dt.UTC))
    claims.apply_conditions(target.device, current, entries)
    with pytest.raises(ApiConflict, match="has been modified"):
        claims.apply_conditions(target.device, current, entries)
    other = [replace(entry, device="fab-9") for entry in entries]
    with pytest.raises(ApiInvalid, match=r"status\.devices\[\d\]: .*allocated"):
        claims.apply_conditions(target.device, claims.read(reference), other)
    with pytest.raises(ApiNotFound, match="a new claim with the same name exists"):
        claims.read(ClaimReference(harness.name, "a", ClaimUID("another")))
    with pytest.raises(ApiNotFound):
        claims.read(ClaimReference(harness.name, "gone", uid))
    assert harness.conditions("a") == {READY: ("False", "Soon")}


@pytest.mark.parametrize("version", [on_version("1.36.3")])
def test_attaching_works_without_rules(
    make_control_plane: fixtures.Factory, fabric: FabricProcess, tmp_path: Path, version: str
) -> None:
    """Kubernetes 1.36 with defaults has binding conditions, but no DeviceTaintRules."""
    off = "resource.k8s.io/v1beta2=false,resource.k8s.io/v1alpha3=false"
    cluster = make_control_plane(
        version=version,
        gates="none",
        controllers="*,-node-lifecycle-controller",
        flags={"kube-apiserver": (f"--runtime-config={off}",)},
    )
    attaching_processes.install(cluster)
    harness = AttachingHarness(cluster)
    fabric.client.add_fault(operation="attach", kind="refuse", count=1)
    with attaching_processes.operator(cluster, tmp_path / "log", {DRIVER: fabric}) as operator:
        operator.wait_ready()
        harness.slice(1)
        harness.pod("a")
        wait_for("the pod is bound", lambda: harness.node("a"), timeout=60)
        assert harness.conditions("a") == {READY: ("True", "Attached")}
        (record,) = operator.events(
            "failed to taint device; delaying the next attach attempt instead"
        )
        assert "does not serve DeviceTaintRules" in record["reason"]
        harness.delete_pod("a")
        wait_for("the device is detached", lambda: is_empty(fabric), timeout=40)

"""Mode auto with the device taint eviction controller on and off.

Also with unserved resources and missing permissions. Each test runs its own operator.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import EvictionHarness, Operator
from dra_testing.plugins.suites import on_version
from testcluster import fixtures
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

BAD = {"key": "example.com/bad", "effect": "NoExecute"}
FLAGS = ("--no-leader-election", "--pool-share=1")
ROLE = "/apis/rbac.authorization.k8s.io/v1/clusterroles/dragoman-operator"


@contextlib.contextmanager
def a_cluster(pytestconfig: pytest.Config, **wanted: Any) -> Iterator[Cluster]:
    """Without a scheduler."""
    with fixtures.running(pytestconfig, without=("kube-scheduler",), **wanted) as made:
        operator_process.install(made)
        yield made


@pytest.fixture(scope="module")
def in_tree(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """1.37.2 with defaults: kube-controller-manager evicts."""
    with a_cluster(pytestconfig) as made:
        yield made


@pytest.fixture(scope="module", params=[on_version("1.36.3")])
def without_rules(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """1.36.3 with defaults: taints in slices, but no rules."""
    off = ",".join(f"resource.k8s.io/{version}=false" for version in ("v1beta2", "v1alpha3"))
    flags = {"kube-apiserver": (f"--runtime-config={off}",)}
    with a_cluster(request.config, version=request.param, gates="none", flags=flags) as made:
        yield made


@pytest.fixture(scope="module", params=[on_version("1.36.3")])
def ignoring_rules(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """1.36.3 that serves rules, although its evictor ignores them."""
    with a_cluster(request.config, version=request.param, gates="none") as made:
        yield made


@pytest.fixture(scope="module")
def evictor_off(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """1.37.2 without the device taint eviction controller."""
    with a_cluster(pytestconfig, controllers="*,-device-taint-eviction-controller") as made:
        yield made


@contextlib.contextmanager
def operating(
    cluster: Cluster, folder: Path, *arguments: str
) -> Iterator[tuple[Operator, EvictionHarness]]:
    harness = EvictionHarness(cluster, folder)
    try:
        with harness.operator(*FLAGS, *arguments) as operator:
            operator.wait_synced()
            yield operator, harness
            assert operator.stop() == 0
    finally:
        harness.close()


def rule_names(harness: EvictionHarness) -> list[str]:
    return [item["metadata"]["name"] for item in harness.cluster.api("GET", harness.rules)["items"]]


def test_auto_selects_observe_if_the_in_tree_evictor_runs(in_tree: Cluster, tmp_path: Path) -> None:
    with operating(in_tree, tmp_path, "--mode=auto") as (operator, harness):
        selected = operator.wait_for("mode selected", timeout=30)
        assert selected["mode"] == "observe"
        assert rule_names(harness) == [], "probe rules are deleted"
        harness.pod_with("dev-0", "a")
        harness.rule("r", device="dev-0")
        wait_for(
            "kube-controller-manager evicts it", lambda: harness.remaining() == set(), timeout=40
        )
        wait_for("it sets the condition", lambda: harness.condition("r"), timeout=40)
        status, text = operator.get("/metrics")
        assert status == 200
        assert "eviction_attempts_total" not in text
        assert "rule_condition_writes_total" not in text
        assert 'dra_operator_mode{mode="observe"} 1' in text
        assert 'dra_operator_probes_total{result="running"} 1' in text
        assert "auto: observe, because the device taint" in operator.get("/readyz")[1]
        writers = {
            entry["manager"] for entry in harness.read_rule("r")["metadata"]["managedFields"]
        }
        assert "device-taint-eviction-controller" in writers
        assert "dragoman-operator" not in writers
        assert harness.events("a") == []


def test_auto_selects_evict_after_two_probes_if_the_in_tree_evictor_is_off(
    evictor_off: Cluster, tmp_path: Path
) -> None:
    with operating(evictor_off, tmp_path, "--mode=auto") as (operator, harness):
        harness.pod_with("dev-0", "a")
        harness.rule("r", device="dev-0")
        # Each of two probes takes 30 s.
        operator.wait_for(
            "device taint eviction controller of kube-controller-manager not detected", timeout=60
        )
        assert harness.remaining() == {"a"}, "no pod is evicted while undecided"
        assert "auto: undecided" in operator.get("/readyz")[1]
        selected = operator.wait_for("mode selected", timeout=60)
        assert selected["mode"] == "evict"
        wait_for("the pod is evicted", lambda: harness.remaining() == set())
        assert rule_names(harness) == [f"{harness.name}-r"]
        wait_for(
            "the rule is completed",
            lambda: harness.condition("r").get("status") == "False",
            timeout=30,
        )


def test_without_rules_auto_selects_observe_and_evict_uses_slices(
    without_rules: Cluster, tmp_path: Path
) -> None:
    with operating(without_rules, tmp_path, "--mode=auto") as (operator, harness):
        selected = operator.wait_for("mode selected", timeout=30)
        assert (selected["mode"], selected["level"]) == ("observe", "warning")
        assert "does not serve devicetaintrules" in selected["reason"]
        assert "--mode=evict" in selected["hint"]
        assert operator.get("/readyz")[0] == 200
    with operating(without_rules, tmp_path, "--mode=evict") as (operator, harness):
        harness.claim("c", "dev-0")
        harness.pod("a", "c", grace=30)
        harness.slice("s", {"name": "dev-0", "taints": [BAD]})
        wait_for("the pod is terminating", lambda: harness.remaining() == set())
        assert not [r for r in operator.records() if r.get("level") == "error"]


def test_auto_selects_observe_if_the_in_tree_evictor_can_ignore_rules(
    ignoring_rules: Cluster, tmp_path: Path
) -> None:
    with operating(ignoring_rules, tmp_path, "--mode=auto") as (operator, harness):
        selected = operator.wait_for("mode selected", timeout=30)
        assert selected["mode"] == "observe"
        assert (
            "before Kubernetes 1.37 the controller may run but ignore DeviceTaintRules"
            in selected["reason"]
        )
        harness.rule("served", effect="None")
        harness.pod_with("dev-0", "a")
        harness.slice("s", {"name": "dev-0", "taints": [BAD]})
        wait_for(
            "kube-controller-manager evicts it", lambda: harness.remaining() == set(), timeout=40
        )
        assert "eviction_attempts_total" not in operator.get("/metrics")[1]
        assert harness.condition("served") == {}, "the evictor ignores rules"


@contextlib.contextmanager
def permissions(cluster: Cluster, *verbs: str) -> Iterator[None]:
    """Give the operator only these permissions for DeviceTaintRules."""
    rules = cluster.api("GET", ROLE)["rules"]
    set_permissions(cluster, *verbs)
    try:
        yield
    finally:
        cluster.api("PUT", ROLE, {**cluster.api("GET", ROLE), "rules": rules})


def set_permissions(cluster: Cluster, *verbs: str) -> None:
    resource = "devicetaintrules"
    role = cluster.api("GET", ROLE)
    rules = []
    for rule in role["rules"]:
        kept = [item for item in rule["resources"] if item != resource]
        if kept:
            rules.append({**rule, "resources": kept})
    rules.append({"apiGroups": ["resource.k8s.io"], "resources": [resource], "verbs": verbs})
    cluster.api("PUT", ROLE, {**role, "rules": rules})


def test_a_resource_is_watched_as_soon_as_the_permission_is_granted(
    in_tree: Cluster, tmp_path: Path
) -> None:
    with (
        permissions(in_tree, "get", "list"),
        operating(in_tree, tmp_path, "--mode=observe") as (operator, harness),
    ):
        (record,) = [r for r in operator.records() if "is not allowed to" in str(r)]
        assert record["level"] == "warning"
        assert "watch devicetaintrules" in str(record)
        text = operator.get("/metrics")[1]
        assert 'dra_operator_unwatched{resource="devicetaintrules"} 1' in text
        assert operator.get("/readyz")[0] == 200
        harness.claim("c", "dev-0")
        harness.pod("a", "c", grace=30)
        harness.slice("s", {"name": "dev-0", "taints": [BAD]})
        operator.wait_for("eviction scheduled")
        set_permissions(in_tree, "get", "list", "watch")
        operator.wait_for("resource available", timeout=60)
        watched = 'dra_operator_watch_up{resource="devicetaintrules"} 1'
        wait_for("it watches", lambda: watched in operator.get("/metrics")[1])
        harness.claim("d", "dev-1")
        harness.pod("b", "d", grace=30)
        harness.rule("r", device="dev-1")
        operator.wait_for("eviction scheduled", count=2)


def test_auto_selects_observe_without_permission_to_create_rules(
    in_tree: Cluster, tmp_path: Path
) -> None:
    with (
        permissions(in_tree, "get", "list", "watch"),
        operating(in_tree, tmp_path, "--mode=auto") as (operator, _),
    ):
        selected = operator.wait_for("mode selected", timeout=30)
        assert selected["mode"] == "observe"
        assert "the operator is not allowed to create a DeviceTaintRule" in selected["reason"]


def test_the_operator_may_write_only_its_own_rules(in_tree: Cluster, tmp_path: Path) -> None:
    harness = EvictionHarness(in_tree, tmp_path)
    account = harness.kubeconfig()
    one = {"driver": "none.example.com", "pool": "p", "device": "d"}

    def create(name: str, effect: str, selector: dict[str, str] = one) -> str:
        body = builders.taint_rule(name, selector, builders.taint("example.com/x", effect))
        arguments = ("create", "--dry-run=server", "-f", "-")
        text = json.dumps(body)
        return in_tree.kubectl(*arguments, input=text, check=False, kubeconfig=account)

    wait_for("the policy is in force", lambda: "only its own" in create("other", "None"))
    assert "created" in create("dragoman-probe-x", "None")
    assert "created" in create("dragoman-attach-failed-x", "NoSchedule")
    assert "may not create a rule with effect NoExecute" in create("dragoman-x", "NoExecute")
    assert "must select one device" in create(
        "dragoman-attach-failed-x", "NoSchedule", {"driver": "x"}
    )
    assert "created" in create("dragoman-probe-x", "None", {"driver": "x"})
    harness.rule("other", effect="None")
    deletion = ("delete", "devicetaintrule", f"{harness.name}-other")
    printed = in_tree.kubectl(*deletion, check=False, kubeconfig=account)
    assert "the operator may write only its own rules" in printed
    harness.close()


def test_a_pod_without_a_driver_is_reported(in_tree: Cluster, tmp_path: Path) -> None:
    arguments = ("--mode=observe", "--report-pending-after=3")
    with operating(in_tree, tmp_path, *arguments) as (operator, harness):
        harness.slice("s", {"name": "dev-0"})
        for name, device in (("pending", "dev-0"), ("running", "dev-0")):
            harness.pod_with(device, name)
        path = f"/api/v1/namespaces/{harness.name}/pods/pending/status"
        begun = dt.datetime.now(dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        status = {"phase": "Pending", "startTime": begun}
        harness.cluster.api("PATCH", path, {"status": status}, patch="strategic")
        slices = f"{operator_process.GROUP}/resourceslices/{harness.name}-s"
        harness.cluster.api("DELETE", slices)
        reported = [("Warning", "DeviceDriverMissing")]
        wait_for("an Event", lambda: harness.events("pending") == reported)
        assert harness.events("running") == []
        assert "dra_operator_pods_without_driver 1" in operator.get("/metrics")[1]


def test_a_pod_that_its_devices_keep_pending_is_explained(in_tree: Cluster, tmp_path: Path) -> None:
    arguments = ("--mode=observe", "--explain-pending-after=1")
    with operating(in_tree, tmp_path, *arguments) as (_, harness):
        harness.slice("s", {"name": "dev-0", "capacity": {"memory": {"value": "40Gi"}}})
        node = f"/api/v1/nodes/{operator_process.NODE}/status"
        in_tree.api("PATCH", node, {"status": {"allocatable": {"pods": "9"}}}, patch="strategic")
        device_class = {"metadata": {"name": harness.name}, "spec": {}}
        in_tree.api("POST", f"{operator_process.GROUP}/deviceclasses", device_class)
        for name, memory in (("fits", "40Gi"), ("large", "80Gi")):  # explained in this order
            capacity = {"requests": {"memory": memory}}
            request = builders.request("r", harness.name, capacity=capacity)
            harness.create(builders.claim(name, request))
            spec = {
                "automountServiceAccountToken": False,
                "containers": [{"name": "c", "image": "none"}],
                "resourceClaims": [{"name": "x", "resourceClaimName": name}],
                "tolerations": [{"operator": "Exists"}],
            }
            pods = f"/api/v1/namespaces/{harness.name}/pods"
            in_tree.api("POST", pods, {"metadata": {"name": name}, "spec": spec})
        notes = wait_for("an Event", lambda: harness.notes("large", "DevicesUnavailable"))
        assert notes[0].split("; ") == [
            f"request r of claim large (class {harness.name}): the only device does not fit",
            "1 of 1: memory 40Gi, requested 80Gi",
            "no gain with memory: 40Gi: still 0 of 1 replica would run",
            f"pod {harness.name}/fits waits, too, and comes first",
        ]
        assert harness.events("fits") == []

"""Evictions on a control plane without the device taint eviction controller.

There is no kubelet: a pod with a grace period of zero is gone as soon as it is deleted.
"""

from __future__ import annotations

import datetime as dt
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_testing.objects import builders
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import DRIVER, EvictionHarness, Operator
from dra_testing.plugins.suites import on_version
from testcluster import fixtures
from testcluster.cluster import Cluster
from testcluster.polling import slowdown, wait_for

pytestmark = pytest.mark.control_plane

EXISTS = {"key": "example.com/bad", "operator": "Exists", "effect": "NoExecute"}
EVICTED = ("Normal", "DeviceTaintEviction")
BLOCKED = ("Warning", "DeviceTaintEvictionBlocked")
CANCELLED = ("Normal", "DeviceTaintEvictionCancelled")


@pytest.fixture(scope="module", params=["1.37.2", on_version("1.36.3")])
def cluster(request: pytest.FixtureRequest, pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """1.36 serves rules as v1beta2."""
    wanted: dict[str, Any] = {
        "version": request.param,
        "controllers": "*,-device-taint-eviction-controller",
        "without": ("kube-scheduler",),
    }
    with fixtures.running(pytestconfig, **wanted) as made:
        operator_process.install(made)
        yield made


@pytest.fixture(scope="module")
def operator(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Operator]:
    """Shared by all tests of the module."""
    log = tmp_path_factory.mktemp("operator") / "log"
    with Operator(cluster, log, "--mode=evict", "--pool-share=1") as made:
        made.wait_ready()
        yield made
        assert made.stop() == 0
        assert not [r for r in made.records() if r.get("level") == "error"]
        assert not [r for r in made.records() if r.get("raw")]


@pytest.fixture
def harness(cluster: Cluster, tmp_path: Path) -> Iterator[EvictionHarness]:
    made = EvictionHarness(cluster, tmp_path)
    yield made
    made.close()


def scheduled(operator: Operator, harness: EvictionHarness, pod: str) -> dict[str, Any]:
    """The last log record about scheduling the eviction of a pod."""
    records = operator.events("eviction scheduled")
    return [r for r in records if r["pod"] == f"{harness.name}/{pod}"][-1]


@pytest.mark.slow(keep=1)
@pytest.mark.any_cluster
def test_a_rule_on_a_device_evicts_its_pods_and_no_others(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("hit", "dev-0")
    harness.claim("other", "dev-1")
    harness.claim("tolerant", "dev-0", tolerations=[EXISTS])
    harness.pod("victim", "hit")
    harness.pod("sharing", "hit")
    harness.pod("neighbour", "other")
    harness.pod("tolerating", "tolerant")
    harness.rule("r", device="dev-0")
    wait_for("both pods are evicted", lambda: harness.remaining() == {"neighbour", "tolerating"})
    wait_for("an Event", lambda: harness.events("victim") == [EVICTED])
    reason = scheduled(operator, harness, "victim")["reason"]
    assert reason == (
        f"example.com/bad=yes:NoExecute of DeviceTaintRule {harness.name}-r on "
        f"evict.example.com/{harness.name}/dev-0 (claim hit) is not tolerated"
    )
    assert harness.remaining() == {"neighbour", "tolerating"}


def test_an_evicted_pod_has_the_condition_disruption_target(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("c", "dev-0")
    uid = harness.pod("slow", "c", grace=30)
    harness.rule("r", device="dev-0")
    wait_for("the pod is terminating", lambda: harness.remaining() == set())
    pod = harness.pods()["slow"]
    assert pod["metadata"]["uid"] == uid
    conditions = {c["type"]: c for c in pod["status"]["conditions"]}
    assert conditions["DisruptionTarget"]["status"] == "True"
    wait_for("an Event", lambda: harness.events("slow") == [EVICTED])


@pytest.mark.any_cluster
@pytest.mark.slow(keep=1)
def test_a_taint_in_a_slice_evicts_with_effect_no_execute_only(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("c", "dev-0")
    harness.claim("d", "dev-1")
    harness.pod("a", "c")
    harness.pod("b", "d")
    plain = [{"name": "dev-0"}, {"name": "dev-1"}]
    harness.slice("s", *plain)
    taint = {"key": "example.com/slice", "effect": "NoExecute"}
    soft = {"key": "example.com/slice", "effect": "NoSchedule"}
    harness.slice("s", {**plain[0], "taints": [taint]}, {**plain[1], "taints": [soft]})
    wait_for("the pod is evicted", lambda: harness.remaining() == {"b"})


def test_a_rule_with_effect_none_or_for_another_pool_evicts_no_pods(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.pod_with("dev-0", "a")
    harness.rule("preview", effect="None")
    harness.rule("elsewhere", pool="another")
    harness.pod_with("dev-9", "b")
    harness.rule("real", device="dev-9")
    wait_for("the last rule has worked", lambda: harness.remaining() == {"a"})


def test_a_toleration_delays_or_prevents_the_eviction(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("short", "dev-0", tolerations=[{**EXISTS, "tolerationSeconds": 6}])
    harness.claim("long", "dev-0", tolerations=[{**EXISTS, "tolerationSeconds": 6}, EXISTS])
    harness.pod("short", "short")
    harness.pod("long", "long")
    harness.rule("r", device="dev-0")
    wait_for("the eviction is scheduled", lambda: scheduled(operator, harness, "short"))
    assert harness.remaining() == {"short", "long"}
    wait_for("the pod is evicted", lambda: harness.remaining() == {"long"})
    added = harness.read_rule("r")["spec"]["taint"]["timeAdded"]
    at = dt.datetime.fromisoformat(scheduled(operator, harness, "short")["due"])
    assert at == dt.datetime.fromisoformat(added) + dt.timedelta(seconds=6)
    (done,) = wait_for(
        "the eviction is logged",
        lambda: [r for r in operator.events("pod evicted") if r["pod"] == f"{harness.name}/short"],
    )
    assert 0.0 <= done["delay_seconds"] < 1.0 * slowdown()


def test_deleting_a_rule_in_time_cancels_the_eviction(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("c", "dev-0", tolerations=[{**EXISTS, "tolerationSeconds": 8}])
    harness.claim("d", "dev-1", tolerations=[{**EXISTS, "tolerationSeconds": 9}])
    harness.pod("kept", "c")
    harness.pod("clock", "d")
    harness.rule("r", device="dev-0")
    wait_for("the eviction is scheduled", lambda: scheduled(operator, harness, "kept"))
    harness.rule("later", device="dev-1")
    harness.delete_rule("r")
    wait_for("an Event", lambda: harness.events("kept") == [CANCELLED])
    (cancelled,) = [r for r in operator.events("eviction cancelled") if r["pod"].endswith("/kept")]
    at = dt.datetime.fromisoformat(scheduled(operator, harness, "kept")["due"])
    assert dt.datetime.fromisoformat(cancelled["timestamp"]) < at, (
        "immediately after the rule was deleted"
    )
    wait_for("the other pod is evicted", lambda: harness.remaining() == {"kept"})


@pytest.mark.any_cluster
def test_a_budget_can_block_an_eviction(operator: Operator, harness: EvictionHarness) -> None:
    harness.claim("c", "dev-0")
    harness.pod("guarded", "c", app="web")
    harness.budget(1, app="web")
    wait_for("the budget allows nothing", lambda: harness.allowed_disruptions() == 0)
    harness.rule("r", device="dev-0")
    wait_for("an Event", lambda: harness.events("guarded") == [BLOCKED])
    assert harness.remaining() == {"guarded"}
    harness.budget(0, app="web")
    # Retry-After of the server is 10 s.
    wait_for("the pod is evicted", lambda: harness.remaining() == set(), timeout=30)
    wait_for("an Event", lambda: sorted(harness.events("guarded")) == sorted([BLOCKED, EVICTED]))


def test_a_pod_with_two_budgets_is_reported(operator: Operator, harness: EvictionHarness) -> None:
    """The Eviction API answers 500, even if both budgets allow the eviction."""
    harness.claim("c", "dev-0")
    harness.pod("guarded", "c", app="web")
    for name in ("b", "second"):
        harness.budget(0, name, app="web")
    wait_for("the budget allows it", lambda: harness.allowed_disruptions() == 1)
    harness.rule("r", device="dev-0")
    (note,) = wait_for("an Event", lambda: harness.notes("guarded", BLOCKED[1]))
    assert "more than one PodDisruptionBudget" in note
    assert harness.remaining() == {"guarded"}
    budgets = f"/apis/policy/v1/namespaces/{harness.name}/poddisruptionbudgets"
    harness.cluster.api("DELETE", f"{budgets}/second")
    wait_for("the pod is evicted", lambda: harness.remaining() == set())


def test_an_eviction_stays_scheduled_during_an_outage(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.pod_with("dev-0", "a", tolerations=[{**EXISTS, "tolerationSeconds": 6}])
    harness.rule("r", device="dev-0")
    wait_for("the eviction is scheduled", lambda: scheduled(operator, harness, "a"))
    harness.cluster.stop_component("kube-apiserver", kill=True)
    assert operator.get("/healthz")[0] == 200
    harness.cluster.start_component("kube-apiserver")
    wait_for("the pod is evicted", lambda: harness.remaining() == set(), timeout=30)
    harness.pod_with("dev-1", "b")
    harness.rule("after", device="dev-1")
    wait_for("the watches work again", lambda: harness.remaining() == set(), timeout=30)
    # Each watch has its own backoff, and the evictions did not need that of the slices.
    wait_for("all watches work", lambda: "watches are healthy" in operator.get("/readyz")[1], 60)


def test_the_operator_writes_nothing_but_conditions_to_objects(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.pod_with("dev-0", "a")
    harness.slice("s", {"name": "dev-0"})
    harness.rule("r", effect="None")
    harness.pod_with("dev-1", "b")
    harness.rule("real", device="dev-1")
    wait_for("the operator has received all events", lambda: harness.remaining() == {"a"})
    paths = [
        f"/api/v1/namespaces/{harness.name}/pods/a",
        f"{operator_process.GROUP}/namespaces/{harness.name}/resourceclaims/a",
        f"{operator_process.GROUP}/resourceslices/{harness.name}-s",
        f"{harness.rules}/{harness.name}-r",
    ]
    for path in paths:
        metadata = harness.cluster.api("GET", path)["metadata"]
        assert "annotations" not in metadata
        ours = {"resource.kubernetes.io/delete-protection"}
        assert set(metadata.get("finalizers", [])) <= ours
        ours = {"dragoman-operator"} if path.startswith(harness.rules) else set()
        fields = [entry for entry in metadata["managedFields"] if entry["manager"] not in ours]
        writers = {entry["manager"] for entry in fields}
        assert not [writer for writer in writers if "dragoman" in writer or "kopf" in writer]
        assert all(
            e["subresource"] == "status" for e in metadata["managedFields"] if e not in fields
        )


def test_probes_and_metrics_show_the_state(operator: Operator) -> None:
    assert operator.get("/healthz")[0] == 200
    status, body = operator.get("/readyz")
    assert status == 200, body
    assert "this instance" in body
    # The operator updates this metric once a second, and can be ready before that.
    for plural in ("pods", "resourceclaims", "resourceslices", "devicetaintrules"):
        sample = f'dra_operator_watch_up{{resource="{plural}"}} 1'
        wait_for(sample, lambda sample=sample: sample in operator.get("/metrics")[1])
    text = operator.get("/metrics")[1]
    assert "dra_operator_leading 1" in text
    assert 'dra_operator_eviction_attempts_total{result="evicted"}' in text


def test_a_second_instance_and_mode_observe_evict_no_pods(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("c", "dev-0")
    harness.pod("a", "c", app="web")
    harness.budget(1, app="web")
    wait_for("the budget allows nothing", lambda: harness.allowed_disruptions() == 0)
    with (
        harness.operator("--mode=evict") as second,
        harness.operator("--mode=observe", "--no-leader-election") as observer,
    ):
        for other in (second, observer):
            other.wait_synced()
        harness.rule("r", device="dev-0")
        would = observer.wait_for("eviction skipped in mode observe")
        assert would["pod"] == f"{harness.name}/a"
        second.wait_for("eviction scheduled")
        wait_for("the first instance has tried", lambda: harness.events("a") == [BLOCKED])
        observed = 'dra_operator_evictions{state="observed"} 1'
        wait_for("the metric is updated", lambda: observed in observer.get("/metrics")[1])
        assert "attempts_total" not in observer.get("/metrics")[1]
        assert "attempts_total" not in second.get("/metrics")[1]
        assert "another instance" in second.get("/readyz")[1]
        assert second.stop() == 0
        assert observer.stop() == 0


# -- selectors and tolerations
@pytest.mark.parametrize(
    ("selector", "gone"),
    [
        ({"device": "dev-0"}, {"zero"}),
        ({}, {"zero", "one"}),
        ({"pool": None}, {"zero", "one"}),
        ({"driver": None, "device": "dev-1"}, {"one"}),
        ({"driver": "other.example.com"}, set()),
    ],
    ids=["device", "pool", "driver", "pool and device of any driver", "another driver"],
)
def test_selectors(
    operator: Operator, harness: EvictionHarness, selector: dict[str, Any], gone: set[str]
) -> None:
    for name, device in (("zero", "dev-0"), ("one", "dev-1"), ("clock", "dev-2")):
        other = {"pool": f"{harness.name}-other"} if name == "clock" else {}
        harness.claim(name, device, **other)
        harness.pod(name, name)
    harness.rule("r", **selector)
    harness.rule("last", pool=f"{harness.name}-other")
    wait_for("those are gone", lambda: harness.remaining() == {"zero", "one"} - gone)
    assert harness.remaining() == {"zero", "one"} - gone


def test_a_pod_in_a_terminating_namespace_is_not_an_error(
    operator: Operator, harness: EvictionHarness
) -> None:
    """The API server accepts no Eviction in a terminating namespace."""
    harness.pod_with("dev-0", "a")
    path = f"/api/v1/namespaces/{harness.name}/pods/a"
    keep = {"metadata": {"finalizers": ["example.com/keep"]}}
    namespace = f"/api/v1/namespaces/{harness.name}"
    harness.cluster.api("PATCH", path, keep)
    harness.cluster.stop_component("kube-controller-manager")
    try:
        harness.cluster.api("DELETE", namespace)
        harness.rule("r", device="dev-0")
        wait_for("an attempt", lambda: _not_found(operator, f"{harness.name}/a"))
        assert "deletionTimestamp" not in harness.cluster.api("GET", path)["metadata"]
    finally:
        harness.cluster.start_component("kube-controller-manager")
    harness.cluster.api("PATCH", path, {"metadata": {"finalizers": None}})
    wait_for("the pod is deleted with its namespace", lambda: harness.remaining() == set())


def _not_found(operator: Operator, pod: str) -> bool:
    return any(r["pod"] == pod for r in operator.events("pod not found"))


SOON = {"tolerationSeconds": 1}
TOLERATIONS: dict[str, tuple[list[dict[str, Any]], bool]] = {
    "none": ([], False),
    "exists": ([EXISTS], True),
    "every-key": ([{"operator": "Exists"}], True),
    "equal": ([{"key": "example.com/bad", "value": "yes", "effect": "NoExecute"}], True),
    "other-value": ([{"key": "example.com/bad", "value": "no", "effect": "NoExecute"}], False),
    "other-key": ([{**EXISTS, "key": "example.com/good"}], False),
    "no-schedule": ([{**EXISTS, "effect": "NoSchedule"}], False),
    "empty-effect": ([{"key": "example.com/bad", "operator": "Exists"}], True),
    "a-second": ([{**EXISTS, **SOON}], False),
    "negative": ([{**EXISTS, "tolerationSeconds": -5}], False),
    "two-limits": ([{**EXISTS, "tolerationSeconds": 3600}, {**EXISTS, **SOON}], False),
    "one-unlimited": ([{**EXISTS, **SOON}, EXISTS], True),
}


def test_tolerations(operator: Operator, harness: EvictionHarness) -> None:
    for name, (tolerations, _) in TOLERATIONS.items():
        harness.claim(name, "dev-0", **({"tolerations": tolerations} if tolerations else {}))
        harness.pod(name, name)
    harness.rule("r", device="dev-0")
    kept = {name for name, (_, tolerated) in TOLERATIONS.items() if tolerated}
    wait_for("the others are gone", lambda: harness.remaining() == kept)
    assert harness.remaining() == kept


@pytest.mark.any_cluster
@pytest.mark.slow(keep=1)
def test_a_rule_that_is_too_wide_is_held_until_it_is_confirmed(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("c", "dev-0")
    pods = {f"p{number}" for number in range(12)}
    for name in sorted(pods):
        harness.pod(name, "c")
    harness.wait_received()
    harness.rule("wide")
    wait_for("it is held", lambda: harness.condition("wide")["reason"] == "Held")
    wide = f"{harness.name}-wide"
    held = ("Warning", "DeviceTaintEvictionHeld")
    wait_for("an Event", lambda: harness.events(wide, "default") == [held])
    assert harness.remaining() == pods
    note = {"metadata": {"annotations": {"dragoman/confirmed": "true"}}}
    harness.cluster.api("PATCH", f"{harness.rules}/{wide}", note)
    wait_for("all are gone", lambda: harness.remaining() == set())


@pytest.mark.slow
@pytest.mark.any_cluster
def test_the_pods_of_a_held_rule_are_evicted_because_of_other_taints(
    operator: Operator, harness: EvictionHarness
) -> None:
    devices = [{"name": f"dev-{number}"} for number in range(12)]
    harness.slice("s", *devices)
    for number in range(12):
        harness.claim(f"c{number}", f"dev-{number}")
        harness.pod(f"p{number}", f"c{number}")
    harness.wait_received()
    harness.rule("wide")
    wait_for("it is held", lambda: harness.condition("wide")["reason"] == "Held")
    taint = {"key": "example.com/broken", "effect": "NoExecute"}
    harness.slice("s", *({**d, "taints": [taint]} if d["name"] == "dev-3" else d for d in devices))
    harness.rule("narrow", device="dev-5")
    left = {f"p{number}" for number in range(12)} - {"p3", "p5"}
    wait_for("both are evicted", lambda: harness.remaining() == left)
    wait_for("an Event", lambda: EVICTED in harness.events("p3"))
    assert harness.condition("wide")["reason"] == "Held"


@pytest.mark.slow
@pytest.mark.any_cluster
def test_a_pod_of_two_held_rules_is_evicted_when_it_no_longer_tolerates_a_third(
    operator: Operator, harness: EvictionHarness
) -> None:
    """The third rule is older, and its eviction is due later than those of the held rules."""
    harness.claim("c", "dev-0")
    pods = {f"p{number}" for number in range(11)}
    for name in sorted(pods):
        harness.pod(name, "c")
    toleration = {"key": "example.com/other", "operator": "Exists", "tolerationSeconds": 8}
    harness.pod_with("dev-1", "tolerant", tolerations=[toleration])
    harness.wait_received()
    selector = {"driver": DRIVER, "pool": harness.name, "device": "dev-1"}
    harness.create_rule("narrow", selector, builders.taint(toleration["key"]))
    harness.rule("wide")
    harness.rule("wider", pool=None)
    wait_for("the pod is evicted", lambda: harness.remaining() == pods, timeout=30)
    (note,) = wait_for("an Event", lambda: harness.notes("tolerant", EVICTED[1]))
    assert f"{harness.name}-narrow" in note
    wait_for(
        "both are held",
        lambda: {harness.condition(name)["reason"] for name in ("wide", "wider")} == {"Held"},
    )


# -- slices, extended resources, shared claims
def test_removing_a_taint_from_a_slice_in_time_cancels_the_eviction(
    operator: Operator, harness: EvictionHarness
) -> None:
    taint = {"key": "example.com/bad", "effect": "NoExecute"}
    harness.pod_with("dev-0", "a", tolerations=[{**EXISTS, "tolerationSeconds": 8}])
    harness.slice("s", {"name": "dev-0", "taints": [taint]})
    wait_for("the eviction is scheduled", lambda: scheduled(operator, harness, "a"))
    harness.slice("s", {"name": "dev-0"})
    wait_for("an Event", lambda: harness.events("a") == [CANCELLED])
    assert harness.remaining() == {"a"}


def test_the_pod_of_an_extended_resource_is_evicted(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("c", "dev-0")
    harness.claim("d", "dev-1")
    harness.pod("hit", "c", extended=True)
    harness.pod("other", "d", extended=True)
    harness.rule("r", device="dev-0")
    wait_for("the pod is evicted", lambda: harness.remaining() == {"other"})
    wait_for("an Event", lambda: harness.events("hit") == [EVICTED])


def test_a_shared_claim_is_deallocated_after_its_last_pod(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("c", "dev-0")
    for name in ("a", "b", "d"):
        harness.pod(name, "c")
    harness.rule("r", device="dev-0")
    wait_for("all three are gone", lambda: harness.remaining() == set())
    wait_for(
        "the claim is deallocated",
        lambda: "allocation" not in harness.read_claim("c").get("status", {}),
    )

    def seen() -> bool:
        records = operator.events("claim deallocated")
        return any(record["claim"] == f"{harness.name}/c" for record in records)

    wait_for("the operator has noticed", seen)


# -- conditions of rules
def test_kubectl_can_wait_for_the_condition_of_a_rule(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.claim("c", "dev-0")
    harness.pod("slow", "c", grace=30)
    harness.rule("r", device="dev-0")
    wait_for("it is in progress", lambda: harness.condition("r")["status"] == "True")
    begun = harness.condition("r")
    assert begun["reason"] == "PodsPendingEviction"
    assert begun["message"].startswith("1 pod in 1 namespace pending eviction")
    assert begun["observedGeneration"] == 1
    wait_for("the pod is terminating", lambda: harness.remaining() == set())
    path = f"/api/v1/namespaces/{harness.name}/pods/slow"
    harness.cluster.api("DELETE", path, {"gracePeriodSeconds": 0})
    printed = harness.cluster.kubectl(
        "wait",
        "--for=condition=EvictionInProgress=false",
        f"devicetaintrule/{harness.name}-r",
        "--timeout=20s",
    )
    assert "condition met" in printed
    done = harness.condition("r")
    assert (done["status"], done["reason"]) == ("False", "Completed")
    assert done["message"] == "1 pod evicted, none pending."


def test_effect_none_gives_a_preview(operator: Operator, harness: EvictionHarness) -> None:
    harness.slice("s", {"name": "dev-0"}, {"name": "dev-1"}, {"name": "dev-2"})
    harness.claim("c", "dev-0")
    harness.claim("d", "dev-1", tolerations=[EXISTS])
    for name, claim in (("a", "c"), ("b", "c"), ("e", "d")):
        harness.pod(name, claim)
    harness.wait_received()  # previews are updated once a minute
    harness.rule("preview", effect="None")
    found = wait_for("a condition", lambda: harness.condition("preview"))
    assert (found["status"], found["reason"]) == ("False", "NoEffect")
    assert found["message"] == (
        "3 published devices and 2 allocated devices selected; effect NoExecute would evict "
        "2 pods in 1 namespace."
    )
    assert harness.remaining() == {"a", "b", "e"}


def test_a_condition_of_another_field_manager_is_kept(
    operator: Operator, harness: EvictionHarness
) -> None:
    other = {
        "type": "EvictionInProgress",
        "status": "True",
        "reason": "Other",
        "message": "written by another field manager",
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    }
    harness.rule("r", device="dev-9", effect="NoSchedule")
    path = f"{harness.rules}/{harness.name}-r"
    wait_for(
        "the operator has set its condition",
        lambda: harness.condition("r")["reason"] == "OtherEffect",
    )
    harness.cluster.api("PATCH", f"{path}/status", {"status": {"conditions": [other]}})
    harness.cluster.api("PATCH", path, {"spec": {"taint": {"effect": "NoExecute"}}})

    def skipped() -> bool:
        records = operator.events("rule status not updated")
        return any(record["rule"] == f"{harness.name}-r" for record in records)

    wait_for("the operator has noticed", skipped)
    assert harness.condition("r")["reason"] == "Other"


def test_a_paused_leader_is_replaced_and_evicts_no_pods_afterwards(
    operator: Operator, harness: EvictionHarness
) -> None:
    harness.pod_with("dev-0", "a")
    with harness.operator("--mode=evict", "--pool-share=1") as second:
        second.wait_synced()
        operator.signal(signal.SIGSTOP)
        try:
            harness.rule("r", device="dev-0")
            second.wait_for("became leader", timeout=30)
            wait_for("the pod is evicted", lambda: harness.remaining() == set())
        finally:
            operator.signal(signal.SIGCONT)
        wait_for(
            "the first instance has noticed",
            lambda: "another instance" in operator.get("/readyz")[1],
        )
        harness.pod_with("dev-1", "b")
        harness.rule("later", device="dev-1")
        wait_for("the second instance continues", lambda: harness.remaining() == set())
        done = {r["pod"] for r in operator.events("pod evicted")}
        assert not done & {f"{harness.name}/a", f"{harness.name}/b"}
        assert second.stop() == 0
    wait_for(
        "the first instance leads again", lambda: "this instance" in operator.get("/readyz")[1]
    )

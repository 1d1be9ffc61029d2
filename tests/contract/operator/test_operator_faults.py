"""The operator with faults and unusual objects, without the device taint eviction controller.

Each test runs its own operator. Objects with extreme values must affect no other object.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import os
import random
import shutil
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from dra_core import wire
from dra_core.control.temporary_taints import TemporaryTaint, taint_rule
from dra_core.model.devices import DeviceId
from dra_core.names import DeviceName, DriverName, PoolName
from dra_operator.attaching.api_clients import TaintRuleClient
from dra_operator.eviction.rule_client import ProbeRuleClient
from dra_service.kube.client import ApiClient
from dra_testing.api.fault_proxy import FaultProxy, Rule
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import DRIVER, NAMESPACE, EvictionHarness, Operator
from dra_testing.plugins.soak import FACTOR
from dra_testing.programs.limited_user import User
from testcluster import fixtures
from testcluster.cluster import Cluster
from testcluster.errors import ApiError
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS, TEST_DATA

pytestmark = pytest.mark.control_plane

#: Evicts one pod of a small pool at a time; without the limit all at once.
LIMITED = ("--mode=evict", "--no-leader-election")
UNLIMITED = (*LIMITED, "--pool-share=1")
TAINT = {"key": "example.com/bad", "effect": "NoExecute"}
TOLERATION = {"key": "example.com/bad", "operator": "Exists", "effect": "NoExecute"}
#: Seconds without an API server: a minute in long runs.
SOAK = FACTOR > 1
OUTAGE = 60.0 if SOAK else 8.0
FAULTS: dict[str, dict[str, Any]] = {
    "500": {"status": 500},
    "403": {"status": 403},
    "410": {"status": 410},
    "cut": {"cut": True},
}
#: The server returns these as 10000-01-01T00:59:59Z and 0000-12-31T23:00:00Z.
YEAR_10000, YEAR_0 = "9999-12-31T23:59:59-01:00", "0001-01-01T00:00:00+01:00"


@pytest.fixture(scope="module")
def cluster(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    with fixtures.running(
        pytestconfig, controllers="*,-device-taint-eviction-controller", without=("kube-scheduler",)
    ) as made:
        operator_process.install(made)
        yield made


@pytest.fixture
def harness(cluster: Cluster, tmp_path: Path) -> Iterator[EvictionHarness]:
    made = EvictionHarness(cluster, tmp_path)
    yield made
    made.close()


def path_of(harness: EvictionHarness, pod: str) -> str:
    return f"/api/v1/namespaces/{harness.name}/pods/{pod}"


def test_a_new_operator_continues_after_a_crash(harness: EvictionHarness) -> None:
    harness.claim("c", "dev-0")
    harness.claim("other", "dev-1")
    pods = {f"p{number}" for number in range(8)}
    for name in sorted(pods):
        harness.pod(name, "c")
    harness.pod("other", "other")
    slow = (*UNLIMITED, "--pods-per-second=1")
    with harness.operator(*slow) as first:
        first.wait_synced()
        harness.rule("r", device="dev-0")
        first.wait_for("pod evicted")
        wait_for("the condition is True", lambda: harness.condition("r")["status"] == "True")
        first.kill()
    assert harness.remaining() & pods, "some pods are not evicted yet"
    with harness.operator(*UNLIMITED):
        wait_for("the rest is evicted", lambda: harness.remaining() == {"other"}, timeout=30)
        done = partial(is_completed, harness, "r")
        wait_for("the condition is False", done, timeout=30)


def is_completed(harness: EvictionHarness, rule: str) -> bool:
    condition = harness.condition(rule)
    return (condition["status"], condition["reason"]) == ("False", "Completed")


def test_an_eviction_needs_no_new_thread(harness: EvictionHarness, short_path: Path) -> None:
    """The limit of processes of the pod or node (pids.max) is reached when the rule is created."""
    account = short_path / "account"
    shutil.copy(harness.kubeconfig(), account)
    user = User(short_path, account)
    harness.pod_with("dev-0", "p")
    with harness.operator(*UNLIMITED, account=account, prefix=user.prefix) as operator:
        operator.wait_synced()
        user.limit(operator.pid, nproc=1)
        harness.rule("r", device="dev-0")
        wait_for("the pod is evicted", lambda: not harness.remaining())


def set_finalizers(harness: EvictionHarness, pod: str, *names: str) -> None:
    patch = {"metadata": {"finalizers": list(names)}}
    harness.cluster.api("PATCH", path_of(harness, pod), patch)


def test_a_pod_that_does_not_terminate_delays_others_for_a_limited_time(
    harness: EvictionHarness,
) -> None:
    harness.claim("c", "dev-0")
    pods = {f"p{number}" for number in range(7)}
    for name in pods:
        harness.pod(name, "c")
        set_finalizers(harness, name, "example.com/keep")
    with harness.operator(*LIMITED) as operator:
        harness.rule("r", device="dev-0")
        operator.wait_for("pod evicted", timeout=30)
        (first,) = pods - harness.remaining()
        for name in pods - {first}:
            set_finalizers(harness, name)
        wait_for("the others are gone", lambda: set(harness.pods()) == {first}, timeout=60)
        (note,) = wait_for("an Event", lambda: harness.notes(first, "DeviceTaintEvictionStuck"))
        assert f"pod {harness.name}/{first} has not terminated" in note
        assert "finalizers example.com/keep" in note
        assert operator.stop() == 0
    set_finalizers(harness, first)


def test_pods_that_terminate_for_other_reasons_do_not_delay_an_eviction(
    harness: EvictionHarness,
) -> None:
    """Without a kubelet they never terminate."""
    harness.claim("c", "dev-0")
    terminating = {f"p{number}" for number in range(10)}
    for name in terminating:
        harness.pod(name, "c", grace=600)
        harness.cluster.api("DELETE", path_of(harness, name))
    harness.pod("tainted", "c")
    with harness.operator(*LIMITED) as operator:
        operator.wait_synced()
        harness.rule("r", device="dev-0")
        wait_for("the pod is evicted", lambda: set(harness.pods()) == terminating)
        assert operator.stop() == 0


def test_an_eviction_that_a_policy_denies_is_reported_on_the_pod(harness: EvictionHarness) -> None:
    harness.pod_with("dev-0", "kept")
    deny_evictions(harness)
    with harness.operator(*LIMITED):
        harness.rule("r", device="dev-0")
        (note,) = wait_for(
            "an Event", lambda: harness.notes("kept", "DeviceTaintEvictionBlocked"), timeout=40
        )
        assert "no evictions on Fridays" in note
        assert harness.remaining() == {"kept"}


def test_the_operator_says_that_it_may_not_delete_pods(harness: EvictionHarness) -> None:
    harness.claim("c", "dev-0")
    harness.pod("guarded", "c", app="web")
    harness.budget(1, app="web")
    wait_for("the budget allows nothing", lambda: harness.allowed_disruptions() == 0)
    harness.rule("r", device="dev-0")
    file = MANIFESTS / "components/operator-deleting/rbac.yaml"
    with harness.operator(*LIMITED, "--delete-after=0") as operator:
        assert "operator-deleting" in operator.wait_for("--delete-after has no effect")["reason"]
        assert "delete pods" in operator.conditions()["MissingPermissions"][1]
        assert "operator-deleting" in operator.wait_for("failed to evict pod")["error"]
        assert harness.remaining() == {"guarded"}
        harness.cluster.apply(file)
        try:
            wait_for("the pod is deleted", lambda: not harness.remaining(), timeout=30)
        finally:
            harness.cluster.kubectl("delete", "-f", str(file))


def deny_evictions(harness: EvictionHarness) -> None:
    """Create an admission policy for the namespace, and wait until it is in force."""
    namespace = {"matchLabels": {"kubernetes.io/metadata.name": harness.name}}
    rule = {
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "operations": ["CREATE"],
        "resources": ["pods/eviction"],
    }
    policy = {
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": namespace},
        "validations": [{"expression": "false", "message": "no evictions on Fridays"}],
    }
    binding = {"policyName": harness.name, "validationActions": ["Deny"]}
    group = "/apis/admissionregistration.k8s.io/v1"
    for plural, spec in (
        ("validatingadmissionpolicies", policy),
        ("validatingadmissionpolicybindings", binding),
    ):
        body = {"metadata": {"name": harness.name}, "spec": spec}
        harness.cluster.api("POST", f"{group}/{plural}", body)
    eviction = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": "kept"},
        "deleteOptions": {"dryRun": ["All"]},
    }

    def denied() -> bool:
        path = f"{path_of(harness, 'kept')}/eviction?dryRun=All"
        try:
            harness.cluster.api("POST", path, eviction)
        except ApiError as error:
            return "Fridays" in str(error)
        return False

    wait_for("the policy is in force", denied)


def wait_held(harness: EvictionHarness, rule: str) -> None:
    wait_for("the rule is held", lambda: harness.condition(rule)["reason"] == "Held", timeout=30)


def test_a_rule_stays_held_when_other_pods_start_and_when_the_operator_restarts(
    harness: EvictionHarness,
) -> None:
    harness.claim("c", "dev-0")
    pods = {f"p{number}" for number in range(11)}
    for name in sorted(pods):
        harness.pod(name, "c")

    def evict_another(name: str) -> None:
        """Returns after some seconds, when the pods of a rule that is not held would be gone."""
        pool = {"pool": f"{harness.name}-{name}"}
        harness.claim(name, "dev-0", **pool, tolerations=[{**TOLERATION, "tolerationSeconds": 4}])
        harness.pod(name, name)
        harness.rule(name, **pool)
        wait_for(f"{name} is evicted", lambda: name not in harness.remaining())

    with harness.operator(*UNLIMITED) as first:
        harness.rule("wide")
        wait_held(harness, "wide")
        harness.claim("other", "dev-0", pool=f"{harness.name}-other")
        others = {f"o{number}" for number in range(12)}
        for name in sorted(others):
            harness.pod(name, "other")
        evict_another("early")
        assert harness.remaining() == pods | others
        first.kill()
    with harness.operator(*UNLIMITED) as second:
        second.wait_synced()
        evict_another("late")
        assert harness.remaining() == pods | others
        confirmed = {"metadata": {"annotations": {"dragoman/confirmed": "true"}}}
        harness.cluster.api("PATCH", f"{harness.rules}/{harness.name}-wide", confirmed)
        wait_for("all of its pods are evicted", lambda: harness.remaining() == others)


@pytest.mark.slow
@pytest.mark.any_cluster
@pytest.mark.parametrize("restart", [False, True])
def test_a_confirmation_is_for_one_spec(harness: EvictionHarness, restart: bool) -> None:
    def change(patch: dict[str, Any]) -> None:
        harness.cluster.api("PATCH", f"{harness.rules}/{harness.name}-r", patch)

    harness.pod_with("dev-0", "first")
    harness.claim("c", "dev-1")
    pods = {f"p{number}" for number in range(11)}
    for name in sorted(pods):
        harness.pod(name, "c")
    harness.rule("r", device="dev-0")
    change({"metadata": {"annotations": {"dragoman/confirmed": "true"}}})
    with contextlib.ExitStack() as stack:
        stack.enter_context(harness.operator(*UNLIMITED))
        wait_for("its pod is evicted", lambda: harness.remaining() == pods, timeout=60)
        if restart:
            stack.close()
        change({"spec": {"deviceSelector": {"device": None}}})
        if restart:
            stack.enter_context(harness.operator(*UNLIMITED))
        wait_held(harness, "r")
        assert harness.remaining() == pods
        assert 'dragoman/confirmed: "2"' in harness.condition("r")["message"]
        change({"metadata": {"annotations": {"dragoman/confirmed": "2"}}})
        wait_for("all of its pods are evicted", lambda: not harness.remaining())


def test_a_rule_stays_held_after_its_pods_have_terminated_and_the_operator_has_restarted(
    harness: EvictionHarness,
) -> None:
    harness.claim("c", "dev-0")
    pods = {f"p{number}" for number in range(11)}
    for name in sorted(pods):
        harness.pod(name, "c")
    with harness.operator(*UNLIMITED):
        harness.rule("wide")
        wait_held(harness, "wide")
        for name in pods:
            harness.cluster.api("DELETE", path_of(harness, name))
        wait_for(
            "no pod is left", lambda: harness.condition("wide")["status"] == "False", timeout=30
        )
    harness.pod_with("dev-0", "new")
    harness.pod_with("dev-1", "tainted")
    with harness.operator(*UNLIMITED):
        harness.rule("narrow", device="dev-1")
        wait_for("its pod is evicted", lambda: "tainted" not in harness.remaining(), timeout=30)
        wait_for(
            "it is counted", lambda: "1 pod" in harness.condition("wide")["message"], timeout=30
        )
        assert harness.remaining() == {"new"}
        assert harness.condition("wide")["reason"] == "Held"


@pytest.mark.soak
def test_the_operator_continues_after_an_outage_of_the_api_server(harness: EvictionHarness) -> None:
    """Evictions that were due during the outage start right after it."""
    harness.pod_with("dev-0", "a", tolerations=[{**TOLERATION, "tolerationSeconds": 3}])
    with harness.operator(*UNLIMITED) as operator:
        operator.wait_synced()
        harness.rule("r", device="dev-0")
        operator.wait_for("eviction scheduled")
        harness.cluster.stop_component("kube-apiserver", kill=True)
        try:
            end = time.monotonic() + OUTAGE
            wait_for("the outage is over", lambda: time.monotonic() > end, timeout=OUTAGE + 5)
            assert operator.process.poll() is None
        finally:
            harness.cluster.start_component("kube-apiserver")
        wait_for("the pod is evicted", lambda: harness.remaining() == set(), timeout=40)
        # It reserves claims for the tests, and would wait up to a minute before it reconnects.
        harness.cluster.stop_component("kube-controller-manager")
        harness.cluster.start_component("kube-controller-manager")
        wait_for("it is healthy", lambda: operator.get("/healthz")[0] == 200, timeout=40)
        harness.pod_with("dev-1", "b")
        harness.rule("after", device="dev-1")
        wait_for("the watches work again", lambda: harness.remaining() == set(), timeout=40)
        assert operator.stop() == 0


def test_a_revoked_token_is_noticed_and_a_new_one_is_read(harness: EvictionHarness) -> None:
    account = revocable_kubeconfig(harness, "bound-1")
    with harness.operator(*UNLIMITED, account=account) as operator:
        operator.wait_synced()
        path = f"/api/v1/namespaces/{NAMESPACE}/pods/bound-1"
        harness.cluster.api("DELETE", path, {"gracePeriodSeconds": 0})
        operator.wait_for("credentials rejected by the API server", timeout=60)
        assert operator.process.poll() is None
        revocable_kubeconfig(harness, "bound-2")
        wait_for("it is ready", lambda: operator.get("/readyz")[0] == 200, timeout=90)
        harness.pod_with("dev-0", "a")
        harness.rule("r", device="dev-0")
        wait_for("it evicts", lambda: operator.events("pod evicted"), timeout=90)


def revocable_kubeconfig(harness: EvictionHarness, pod: str) -> Path:
    """Its token is in a file, and valid as long as the pod exists."""
    container = {
        "name": "c",
        "image": "none",
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    spec = {
        "serviceAccountName": "dragoman-operator",
        "containers": [container],
        "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
        "nodeSelector": {"nowhere": "true"},
    }
    metadata = {"name": pod, "namespace": NAMESPACE}
    path = f"/api/v1/namespaces/{NAMESPACE}/pods"
    harness.cluster.api("POST", path, {"metadata": metadata, "spec": spec})
    token = harness.folder / "token"
    content = harness.cluster.service_account_token(NAMESPACE, "dragoman-operator", pod=pod)
    token.with_suffix(".new").write_text(content)
    token.with_suffix(".new").replace(token)
    kubeconfig = yaml.safe_load(harness.kubeconfig().read_text())
    kubeconfig["users"][0]["user"] = {"tokenFile": str(token)}
    file = token.with_suffix(".kubeconfig")
    file.write_text(yaml.safe_dump(kubeconfig))
    return file


@contextlib.contextmanager
def proxied(harness: EvictionHarness, *arguments: str) -> Iterator[tuple[FaultProxy, Operator]]:
    """A synced operator behind a proxy that can inject faults."""
    proxy = FaultProxy(harness.kubeconfig(), harness.folder)
    try:
        with harness.operator(*UNLIMITED, *arguments, account=proxy.kubeconfig) as operator:
            operator.wait_synced()
            yield proxy, operator
    finally:
        proxy.close()


def is_used(rule: Rule, times: int) -> bool:
    return rule.used > times


@pytest.mark.soak
def test_the_operator_recovers_from_refusals_errors_and_broken_watches(
    harness: EvictionHarness,
) -> None:
    """Each fault affects all requests for some seconds. Long runs inject all faults."""
    rng = random.Random(os.environ["DRAGOMAN_SEED"])
    others = list(FAULTS) if SOAK else rng.sample(list(FAULTS), 1)
    faults = {"401": {"status": 401}} | {name: FAULTS[name] for name in others}
    with proxied(harness) as (proxy, operator):
        for name, action in faults.items():
            wait_for("it watches", proxy.cut_watches, timeout=60)
            rule = proxy.add(lambda _: True, **action)
            proxy.cut_watches()
            # More often than once for each watch.
            wait_for(f"{name} has occurred", partial(is_used, rule, 5), timeout=60)
            proxy.clear()
            harness.claim(name, f"dev-{name}")
            harness.pod(f"pod-{name}", name)
            harness.rule(name, device=f"dev-{name}")
            wait_for(f"it evicts after {name}", lambda: harness.remaining() == set(), timeout=90)
        wait_for("it is healthy", lambda: operator.get("/healthz")[0] == 200, timeout=90)
        assert operator.stop() == 0


@pytest.mark.slow
@pytest.mark.any_cluster
def test_probes_say_that_the_api_server_is_unavailable(harness: EvictionHarness) -> None:
    """A restart would not help, so /healthz succeeds."""
    with proxied(harness) as (proxy, operator):
        wait_for("it is ready", lambda: operator.get("/readyz")[0] == 200)
        proxy.add(lambda _: True, cut=True)
        proxy.cut_watches()
        wait_for("it is not ready", lambda: operator.get("/readyz")[0] == 503, timeout=40)
        healthy, text = operator.conditions("/healthz")["WatchesHealthy"]
        assert (healthy, "not watched" in text, "pods" in text) == (True, True, True), text
        assert 'dra_operator_watch_up{resource="pods"} 0' in operator.get("/metrics")[1]
        proxy.clear()
        wait_for("it is ready again", lambda: operator.get("/readyz")[0] == 200, timeout=60)


def test_the_operator_stops_without_waiting_for_connections(harness: EvictionHarness) -> None:
    """The proxy never confirms the end of a TLS connection."""
    with proxied(harness) as (_, operator):
        assert operator.stop(timeout=20) == 0
        assert not [r for r in operator.records() if r.get("raw")]


def test_the_lease_is_released_after_a_renewal_without_an_answer(harness: EvictionHarness) -> None:
    """Otherwise the next instance waits for 15 seconds."""
    with proxied(harness, "--leader-election") as (proxy, operator):
        operator.wait_for("became leader", timeout=30)
        proxy.add(lambda call: call.method == "PUT" and "/leases/" in call.path, times=1, cut=True)
        operator.wait_for("failed to renew lease")
        assert operator.stop() == 0
        (path,) = {call.path for call in proxy.calls if "/leases/" in call.path}
    assert not harness.cluster.api("GET", path)["spec"].get("holderIdentity")


def test_a_stalled_watch_makes_the_operator_unhealthy(harness: EvictionHarness) -> None:
    with proxied(harness, "--resync-interval=1") as (proxy, operator):
        harness.pod_with("dev-1", "a")
        harness.rule("r", device="dev-1")
        wait_for("events arrive", lambda: harness.remaining() == set())
        proxy.add(lambda call: call.watch, silent=True)
        assert proxy.cut_watches() > 0
        harness.claim("c", "dev-0")
        assert operator.get("/healthz")[0] == 200

        def stalled() -> bool:
            status, text = operator.get("/healthz")
            return status == 503 and "not watched for more than" in text

        wait_for("it is unhealthy", stalled, timeout=100)


# -- unusual objects


def tainted_at(time_added: str) -> Callable[[EvictionHarness], None]:
    """Create a rule for dev-0."""

    def create(harness: EvictionHarness) -> None:
        selector = {"driver": DRIVER, "pool": harness.name, "device": "dev-0"}
        harness.create_rule("unusual", selector, {**TAINT, "timeAdded": time_added})

    return create


def slice_tainted_in_9999(harness: EvictionHarness) -> None:
    taint = {**TAINT, "timeAdded": "9999-12-31T23:59:59Z"}
    harness.slice("s", {"name": "dev-0", "taints": [taint]}, {"name": "dev-1"})


def condition_from_year_0(harness: EvictionHarness) -> None:
    harness.rule("unusual", device="dev-9")
    condition = {
        "type": "EvictionInProgress",
        "status": "True",
        "reason": "Other",
        "message": "written by another field manager",
        "lastTransitionTime": YEAR_0,
    }
    path = f"{harness.rules}/{harness.name}-unusual/status"
    harness.cluster.api("PATCH", path, {"status": {"conditions": [condition]}})


def pod_that_starts_in_9999(harness: EvictionHarness) -> None:
    status = {"phase": "Pending", "startTime": "9999-12-31T23:59:59Z"}
    path = f"{path_of(harness, 'unusual')}/status"
    harness.cluster.api("PATCH", path, {"status": status}, patch="strategic")


def lease_with_the_highest_counter(harness: EvictionHarness) -> None:
    """leaseTransitions is an int32."""
    path = f"/apis/coordination.k8s.io/v1/namespaces/{NAMESPACE}/leases"
    name = "dragoman-operator"
    spec = {"holderIdentity": "", "leaseTransitions": 2**31 - 1}
    try:
        harness.cluster.api("PATCH", f"{path}/{name}", {"spec": spec})
    except ApiError:
        harness.cluster.api("POST", path, {"metadata": {"name": name}, "spec": spec})


UNUSUAL: dict[str, Callable[[EvictionHarness], None]] = {
    "rule from 9999": tainted_at("9999-12-31T23:59:59Z"),
    "rule from year 10000": tainted_at(YEAR_10000),
    "slice": slice_tainted_in_9999,
    "condition": condition_from_year_0,
    "pod": pod_that_starts_in_9999,
    "lease": lease_with_the_highest_counter,
}


@contextlib.contextmanager
def leading(harness: EvictionHarness, account: Path | None = None) -> Iterator[Operator]:
    """An operator with leader election that must log no errors."""
    flags = ("--mode=evict", "--pool-share=1")
    with harness.operator(*flags, account=account) as operator:
        yield operator
        assert operator.stop() == 0
        records = operator.records()
        assert not [r for r in records if r.get("level") == "error" or r.get("raw")]


@pytest.mark.parametrize("unusual", UNUSUAL)
def test_an_unusual_object_affects_no_other(harness: EvictionHarness, unusual: str) -> None:
    tolerations = [{"key": "example.com/bad", "operator": "Exists", "tolerationSeconds": 60}]
    for name, device in (("unusual", "dev-0"), ("other", "dev-1")):
        harness.pod_with(device, name, tolerations=tolerations)
    UNUSUAL[unusual](harness)
    with leading(harness) as operator:
        operator.wait_ready()
        taint = {"key": "example.com/other", "effect": "NoExecute"}
        selector = {"driver": DRIVER, "pool": harness.name, "device": "dev-1"}
        harness.create_rule("r", selector, taint)
        wait_for("the other pod is evicted", lambda: harness.remaining() == {"unusual"})
        wait_for("its rule is completed", partial(is_completed, harness, "r"), timeout=30)
        whole_pool = {"spec": {"deviceSelector": {"device": None}}}
        harness.cluster.api("PATCH", f"{harness.rules}/{harness.name}-r", whole_pool)
        wait_for("the unusual pod is evicted, too", lambda: not harness.remaining())
        assert operator.get("/healthz")[0] == 200


def test_a_rule_from_before_the_year_1_evicts(harness: EvictionHarness) -> None:
    tolerations = [{"key": "example.com/bad", "operator": "Exists", "tolerationSeconds": 60}]
    harness.pod_with("dev-0", "a", tolerations=tolerations)
    tainted_at(YEAR_0)(harness)
    with leading(harness):
        wait_for("the pod is evicted", lambda: harness.remaining() == set(), timeout=60)


def test_an_operator_without_attachers_deletes_expired_taints(harness: EvictionHarness) -> None:
    device = DeviceId(DriverName("gone.example.com"), PoolName("p"), DeviceName("dev-0"))
    taint = TemporaryTaint(device, dt.datetime.now(dt.UTC) - dt.timedelta(hours=1))
    harness.cluster.api("POST", harness.rules, wire.write(taint_rule(taint)))
    harness.pod_with("dev-0", "a")
    harness.rule("r", device="dev-0")

    def rules() -> set[str]:
        return {
            item["metadata"]["name"] for item in harness.cluster.api("GET", harness.rules)["items"]
        }

    with leading(harness):
        wait_for("the rule is deleted", lambda: taint.name not in rules(), timeout=30)
        wait_for("the pod is evicted", lambda: harness.remaining() == set())


@pytest.mark.any_cluster
@pytest.mark.slow
def test_an_expired_taint_of_1037c30_is_deleted(harness: EvictionHarness) -> None:
    file = TEST_DATA / "releases/1037c30/operator/hold-rule.json"
    stored = json.loads(file.read_text())
    name = stored["metadata"]["name"]
    harness.cluster.api("POST", harness.rules, stored | {"metadata": {"name": name}})
    with leading(harness) as operator:
        assert operator.wait_for("expired taint deleted", timeout=40)["rule"] == name
    assert harness.cluster.client.call("GET", f"{harness.rules}/{name}").code == 404


@pytest.mark.any_cluster
def test_uninstalling_removes_the_rules_that_the_operator_had_no_time_to_delete(
    harness: EvictionHarness,
) -> None:
    def owners() -> list[list[str]]:
        rules = [rule["metadata"] for rule in harness.cluster.api("GET", harness.rules)["items"]]
        own = (rule for rule in rules if rule["name"].startswith("dragoman-"))
        return [[owner["uid"] for owner in rule.get("ownerReferences", ())] for rule in own]

    admission = MANIFESTS / "components/operator/admission.yaml"
    policy = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies/"
    policy += "dragoman-operator-own-rules"
    api = ApiClient.connect(harness.kubeconfig())
    device = DeviceId(DriverName("gone.example.com"), PoolName("p"), DeviceName("dev-0"))
    taint = TemporaryTaint(device, dt.datetime.now(dt.UTC) + dt.timedelta(minutes=15))
    assert TaintRuleClient(api, lambda _: harness.rules).create(taint)
    ProbeRuleClient(api, lambda _: harness.rules).create()
    assert owners() == [[harness.cluster.api("GET", policy)["metadata"]["uid"]]] * 2
    harness.cluster.api("DELETE", policy)
    try:
        wait_for("no rule is left", lambda: not owners(), timeout=60)
    finally:
        harness.cluster.apply(admission)  # for the tests that share this cluster


def test_a_pod_keeps_the_finalizer_of_another_kopf_operator(harness: EvictionHarness) -> None:
    """By default kopf removes its own finalizer from objects without handlers that need it."""
    harness.pod_with("dev-0", "a")
    finalizer = "kopf.zalando.org/KopfFinalizerMarker"
    set_finalizers(harness, "a", finalizer)
    try:
        with leading(harness, harness.cluster.kubeconfig) as operator:
            operator.wait_ready()
            harness.rule("r", device="dev-0")
            wait_for("the pod is evicted", lambda: harness.remaining() == set())
            assert harness.pods()["a"]["metadata"]["finalizers"] == [finalizer]
    finally:
        set_finalizers(harness, "a")


@pytest.mark.soak
def test_the_operator_stays_healthy_with_a_slow_api_server(harness: EvictionHarness) -> None:
    """Each request takes 12 seconds in long runs. The operator then needs 8 minutes to start."""
    harness.pod_with("dev-0", "a")
    harness.rule("r", device="dev-0")
    proxy = FaultProxy(harness.kubeconfig(), harness.folder)
    proxy.add(lambda _: True, seconds=12.0 if SOAK else 0.1)
    with (
        contextlib.closing(proxy),
        harness.operator(*UNLIMITED, account=proxy.kubeconfig) as operator,
    ):
        operator.wait_for("operator starting")

        def has_evicted() -> bool:
            status, body = operator.get("/healthz")
            if status != 200:
                pytest.fail(f"/healthz: {body}")  # wait_for would retry a failed assertion
            return not harness.remaining()

        wait_for("the pod is evicted", has_evicted, timeout=800 if SOAK else 60, interval=0.5)

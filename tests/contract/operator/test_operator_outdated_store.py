"""The operator while its watches are open, and do not tell the truth."""

import contextlib
import json
import shutil
import threading

import pytest

from dra_core.repair import repair_policy
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES
from dra_testing.operator.faulty_operator import (
    BUSY,
    LONG,
    error_event,
    list_of,
    watch_of,
)
from dra_testing.operator.operator_process import DRIVER
from dra_testing.programs.metric_values import scraped
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

REPAIRS = "/api/v1/namespaces/dragoman-repair"


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_drain_is_not_done_while_a_silent_watch_hides_its_pod(harness):
    harness.silence(CLAIMS)
    harness.start()
    harness.pod_with("dev-0", "train")
    harness.drain("dev-0")
    harness.wait_status("dev-0", f"the API server says that claim {harness.name}/train has")
    assert "Done" not in harness.reported_phases()
    harness.process.wait_for("watch has missed changes, listing again", timeout=LONG)
    harness.wait_status("dev-0", "Done")
    assert not harness.pods()


@pytest.mark.any_cluster
def test_a_drain_is_not_done_while_a_device_of_its_pool_is_in_use_and_unknown(harness):
    harness.silence(CLAIMS)
    harness.silence(SLICES)
    harness.start()
    harness.slice("s", {"name": "dev-0"}, {"name": "new"})
    harness.pod_with("new", "train")
    harness.drain("all", devices=[{"pool": harness.name}])
    harness.wait_status("all", f"claim {harness.name}/train has {DRIVER}/{harness.name}/new")
    assert "Done" not in harness.reported_phases()


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_drain_is_not_done_while_a_silent_watch_hides_that_its_rule_is_gone(harness):
    harness.proxy.add(
        watch_of(RULES), times=1, rewrite=lambda line: b"\n" if b'"DELETED"' in line else line
    )
    harness.pod_with("dev-0", "train")
    harness.drain("dev-0", evict=False)
    harness.start()
    harness.wait_status("dev-0", "Cordoned")
    harness.cluster.api("DELETE", harness.rules)
    harness.delete_claim("train", "train")
    assert harness.wait_status("dev-0", "has no DeviceTaintRule")["phase"] == "Pending"
    harness.wait_status("dev-0", "Done")
    assert len(harness.cluster.api("GET", harness.rules)["items"]) == 1


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_drain_waits_while_claims_cannot_be_read(harness):
    harness.silence(CLAIMS)
    harness.start()
    harness.proxy.add(list_of(CLAIMS), **BUSY)
    harness.pod_with("dev-0", "train")
    harness.drain("dev-0")
    status = harness.wait_status("dev-0", "waiting for the API server to confirm")
    assert "429" in status["message"]
    assert "Done" not in harness.reported_phases()
    harness.proxy.clear()
    harness.proxy.cut_watches()
    harness.wait_status("dev-0", "Done")
    assert not harness.pods()


@pytest.mark.any_cluster
@pytest.mark.slow
def test_no_reset_starts_under_a_claim_that_came_after_the_drain(harness):
    """The drain is rightly Done. Then a claim that tolerates its taint gets the card."""
    api = harness.cluster.api
    spec = {"schedulerName": "none", "containers": [{"name": "c", "image": "none"}]}
    api(
        "POST", f"{REPAIRS}/podtemplates", {"metadata": {"name": "fix"}, "template": {"spec": spec}}
    )
    released = harness.silence(CLAIMS)
    harness.proxy.add(
        lambda call: call.method == "PATCH" and '"phase": "Done"' in json.dumps(call.sent),
        times=1,
        act=lambda _: harness.pod_with("dev-0", "train", tolerations=[{"operator": "Exists"}]),
    )
    harness.start("--repair-namespace=dragoman-repair")
    taint = {"key": "example.com/broken", "effect": "NoSchedule"}
    harness.slice("s", {"name": "dev-0", "taints": [taint]})
    policy = {
        "when": {"taints": [{"key": taint["key"]}], "for": "0s"},
        "repair": {"template": "fix"},
    }
    api(
        "POST",
        repair_policy.PATH,
        {**repair_policy.KIND, "metadata": {"name": "p"}, "spec": policy},
    )

    def waits():
        status = api("GET", f"{repair_policy.PATH}/p")["status"]
        assert "the API server says that claim" in status["message"], status
        return True

    wait_for("the repair says why it waits", waits, LONG)
    assert not api("GET", f"{REPAIRS}/pods")["items"]
    harness.delete_claim("train", "train")
    released.set()
    wait_for("the reset starts", lambda: api("GET", f"{REPAIRS}/pods")["items"], LONG)


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_resource_whose_right_comes_later_is_not_synced_before_its_list(harness):
    harness.pod_with("dev-0", "train")
    harness.drain("dev-0", evict=False)
    denial = harness.proxy.add(
        lambda call: call.path.endswith("/selfsubjectaccessreviews"),
        rewrite=lambda _: b'{"status": {"allowed": false}}',
    )
    may_list = threading.Event()
    harness.proxy.add(list_of(CLAIMS), act=lambda _: may_list.wait(LONG))
    harness.start(wait=False)
    harness.process.wait_for("resource not watched", timeout=LONG)
    denial.times = 0
    wait_for("the others are watched", lambda: harness.proxy.watches() == 4, LONG)
    assert not harness.process.conditions()["CacheSynced"][0]
    assert not harness.process.events("caches synced")
    may_list.set()
    harness.wait_status("dev-0", "Cordoned")
    assert "Done" not in harness.reported_phases()


@pytest.mark.any_cluster
@pytest.mark.slow
def test_the_late_events_of_a_deleted_claim_do_not_hide_its_namesake(harness):
    pods = [f"old-{number}" for number in range(6)]
    backlog = []

    def all_at_once(line):
        backlog.append(line)
        return b"".join(backlog) if b'"last"' in line else b"\n"

    harness.proxy.add(watch_of(CLAIMS), times=1, rewrite=all_at_once)
    harness.start()
    harness.claim("shared", "dev-0")
    for pod in pods:
        harness.pod(pod, "shared")
    harness.delete_claim("shared", *pods)
    harness.claim("shared", "dev-1")
    harness.pod("last", "shared")
    harness.rule("r", device="dev-1")
    harness.wait_evicted("last")


@pytest.mark.any_cluster
@pytest.mark.slow
def test_the_list_after_an_expired_watch_removes_what_was_deleted(harness):
    def expire_at_deletion(line):
        return error_event(410) if b'"DELETED"' in line else line

    def claims():
        return harness.cluster.api("GET", f"/apis/resource.k8s.io/v1/{CLAIMS}")["items"]

    wait_for("the claims of other tests are gone: they would count", lambda: not claims(), LONG)
    harness.pod_with("dev-0", "train")
    harness.drain("dev-0", evict=False)
    released = harness.silence(CLAIMS, then=lambda _: error_event(410))
    harness.proxy.add(watch_of(RULES), times=1, rewrite=expire_at_deletion)
    harness.proxy.add(lambda call: "limit=500" in call.query, **BUSY)  # the pages of a resync
    harness.start()
    harness.wait_status("dev-0", "Cordoned")
    harness.delete_claim("train", "train")
    harness.cluster.api("DELETE", harness.rules)
    released.set()
    harness.wait_status("dev-0", "Done")
    assert len(harness.cluster.api("GET", harness.rules)["items"]) == 1
    assert f'missed_deletions_total{{resource="{CLAIMS}"}} 1' in harness.process.get("/metrics")[1]


def says(harness, rule, status, text=""):
    def probe():
        condition = harness.condition(rule)
        assert (condition["status"], text in condition["message"]) == (status, True), condition
        return True

    return wait_for(f"the condition of {rule} is {status}", probe, LONG)


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_rule_is_in_progress_until_its_pod_has_terminated(harness):
    """Also for another instance, and for a rule that comes after the eviction."""
    harness.claim("c", "dev-0")
    harness.pod("slow", "c", grace=600)
    harness.start()
    harness.rule("first")
    harness.wait_evicted("slow")
    says(harness, "first", "True")
    harness.process.stop()
    harness.start()
    harness.rule("second")
    says(harness, "second", "True", "terminating: 1")
    says(harness, "first", "True", "terminating: 1")
    writes = harness.calls(lambda call: call.write and call.path.endswith("/status"))
    assert {call.sent["status"]["conditions"][0]["status"] for call in writes} == {"True"}
    harness.cluster.api("DELETE", f"/api/v1/namespaces/{harness.name}/pods?gracePeriodSeconds=0")
    says(harness, "first", "False")
    says(harness, "second", "False")


@pytest.mark.any_cluster
@pytest.mark.slow
@pytest.mark.parametrize(
    ("plural", "fault"), [(CLAIMS, "refused"), (PODS, "refused"), (CLAIMS, "silent")]
)
def test_a_rule_is_not_finished_by_a_store_that_lacks_its_pod(harness, plural, fault):
    def reads_of_the_rule():
        return harness.calls(lambda call: call.path.endswith(f"/{harness.name}-r"))

    if fault == "silent":
        harness.silence(plural)
    harness.start()
    if fault == "refused":
        wait_for("all are watched", lambda: harness.proxy.watches() == 5, LONG)
        harness.proxy.add(lambda call: call.path.endswith(f"/{plural}"), status=503)
        harness.proxy.cut_watches()
        wait_for("it knows", lambda: not scraped(harness.process)[f"watch_up/{plural}"], LONG)
    harness.claim("c", "dev-0")
    harness.pod("train", "c", grace=600)
    harness.rule("r")
    wait_for("it has looked twice", lambda: len(reads_of_the_rule()) > 1, LONG)
    assert harness.condition("r").get("status") != "False"
    harness.proxy.clear()
    says(harness, "r", "True")


def test_the_operator_goes_on_after_a_restore_of_etcd(harness, tmp_path):
    cluster = harness.cluster
    data = cluster.record.layout.run / "etcd"
    components = "etcd", "kube-apiserver", "kube-controller-manager"

    @contextlib.contextmanager
    def stopped():
        for component in reversed(components):
            cluster.stop_component(component, kill=component != "etcd")
        yield
        for component in components:
            cluster.start_component(component)

    harness.pod_with("dev-0", "tainted")
    harness.pod_with("dev-1", "drained")
    with stopped():
        shutil.copytree(data, tmp_path / "backup")
    for number in range(500):
        labels = {"metadata": {"labels": {"revision": str(number)}}}
        cluster.api("PATCH", f"/api/v1/namespaces/{harness.name}", labels)
    harness.delete_claim("drained", "drained")
    harness.start("--resync-interval=86400")
    with stopped():
        shutil.rmtree(data)
        shutil.move(tmp_path / "backup", data)
    harness.rule("r", device="dev-0")
    harness.drain("dev-1")
    harness.wait_evicted("tainted")
    harness.wait_status("dev-1", "Done")
    assert not harness.pods()
    assert harness.process.events(
        "resourceVersion of the API server has gone backwards, listing again"
    )

"""The operator while its writes hang, are refused by webhooks, or are answered late."""

import json
import time

import pytest

from dra_core.control.maintenance import PATH
from dra_testing.api import webhooks
from dra_testing.operator.faulty_operator import LONG, is_eviction
from dra_testing.operator.operator_process import DRIVER, GROUP
from dra_testing.programs.metric_values import scraped
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

ATTACHER = f"--attacher={DRIVER}=delay"
LEASE = "/apis/coordination.k8s.io/v1/namespaces/dragoman-operator/leases/dragoman-operator"


def evictions_in(harness):
    return lambda call: is_eviction(call) and f"/namespaces/{harness.name}/" in call.path


def drain_pool(harness, **spec):
    harness.drain("all", devices=[{"pool": harness.name}], **spec)


def test_pods_go_although_a_webhook_is_down_for_its_whole_timeout(harness):
    def hang(_):
        harness.released.wait(LONG)
        return {"allowed": False}

    harness.pod_with("dev-0", "tainted")
    harness.pod_with("dev-1", "drained")
    harness.pod_with("dev-2", "drained-too")
    with webhooks.on_evictions(harness, hang, failurePolicy="Ignore", timeoutSeconds=30):
        harness.start()
        harness.rule("r", device="dev-0")
        harness.drain("two", devices=[{"device": "dev-1"}, {"device": "dev-2"}])
        harness.wait_status("two", "an admission webhook may be slow")
        wait_for("all pods are evicted", lambda: not harness.remaining(), LONG)
        harness.released.set()
    assert [call.took > 29 for call in harness.calls(is_eviction)] == [True] * 3


def test_a_drain_makes_a_webhook_move_its_workloads(harness):
    """As that of KubeVirt, it refuses until a real eviction has made it move the workload."""
    moved = set()

    def review(request):
        if request["name"] in moved:
            return {"allowed": True}
        if not request["dryRun"]:
            moved.add(request["name"])
        return {"allowed": False, "status": {"code": 429, "message": "being moved"}}

    harness.pod_with("dev-0", "single")
    harness.claim("shared", "dev-1")
    harness.pod("first", "shared")
    harness.pod("second", "shared")
    with webhooks.on_evictions(harness, review):
        harness.start()
        drain_pool(harness)
        harness.wait_status("all", "being moved")
        harness.wait_status("all", "Done")
    assert moved == {"single", "first", "second"}


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_drain_sends_the_real_eviction_that_a_webhook_waits_for(harness):
    def is_refused(call):
        earlier = harness.calls(lambda other: other.path == call.path and other is not call)
        return is_eviction(call) and all(other.dry_run for other in earlier)

    harness.proxy.add(is_refused, status=429)
    harness.pod_with("dev-0", "single")
    harness.claim("shared", "dev-1")
    harness.pod("first", "shared")
    harness.pod("second", "shared")
    harness.start()
    drain_pool(harness)
    harness.wait_status("all", "Done")
    assert not harness.calls(lambda call: call.dry_run and "/single/" in call.path)


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_pod_that_its_budget_refuses_leaves_the_status_still(harness):
    harness.claim("c", "dev-0")
    harness.pod("kept", "c", app="a")
    harness.budget(1, app="a")
    harness.start()
    harness.drain("dev-0")
    wait_for("two dry runs", lambda: len(harness.calls(lambda call: call.dry_run)) > 1, LONG)
    status = harness.wait_status("dev-0", "disruption budget")
    assert (status["evicting"], status["evicted"]) == ([], False)
    assert len(harness.calls(lambda call: call.write and is_eviction(call))) == 1
    harness.budget(0, app="a")
    assert harness.wait_status("dev-0", "Done")["evicted"]


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_namespace_whose_evictions_hang_delays_neither_a_drain_nor_its_status(harness):
    """It has more pods than may terminate at a time, and they come first."""
    other = harness.neighbour()
    for number in range(4):
        harness.pod_with(f"dev-{number}", f"held-{number}")
    for number in (8, 9):
        other.pod_with(f"dev-{number}", f"quick-{number}", pool=harness.name)
    held = harness.hold(evictions_in(harness), status=500)
    harness.start()
    drain_pool(harness, maxTerminating=2)
    wait_for("the other pods are evicted", lambda: not other.remaining(), LONG)
    harness.wait_status("all", "an admission webhook may be slow")
    asked = {"metadata": {"annotations": {"dragoman.internal/asked": "again"}}}
    harness.cluster.api("PATCH", f"{PATH}/{harness.name}-all", asked)
    harness.wait_status("all", "'answered': 'again'")
    wait_for("it gets both places", lambda: held.used == 2, LONG)
    assert len(harness.status("all")["evicting"]) == 2
    assert all(call.took is None for call in harness.calls(evictions_in(harness)))
    assert "timed out" not in str(harness.status("all"))

    harness.released.set()
    wait_for(
        "a refused pod keeps no other waiting, and the status has its error",
        lambda: str(harness.status("all")["details"]).count("500: by the fault proxy") == 4,
        LONG,
    )


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_dry_run_reports_although_evictions_hang(harness):
    other = harness.neighbour()
    harness.pod_with("dev-0", "held")
    other.pod_with("dev-1", "quick", pool=harness.name)
    harness.hold(evictions_in(harness))
    harness.start()
    drain_pool(harness, dryRun=True)
    assert "held: waiting for the answer" in str(harness.wait_status("all", "quick: would be evi"))
    harness.released.set()
    harness.wait_status("all", "held: would be evicted")


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_namespace_whose_evictions_hang_leaves_threads_to_others(harness):
    other = harness.neighbour()
    harness.claim("c", "dev-0")
    for number in range(20):
        harness.pod(f"held-{number}", "c")
    other.pod_with("dev-0", "quick")
    held = harness.hold(evictions_in(harness))
    harness.start("--hold-share=1", "--pods-per-second=1000")
    harness.rule("r")
    wait_for("all shared threads wait", lambda: held.used == 16, LONG)
    other.rule("r")
    wait_for("the other pod is evicted", lambda: not other.remaining(), LONG)
    assert held.used == 16
    assert not harness.process.events("failed to evict pod")
    wait_for(
        "the wait is measured", lambda: scraped(harness.process)["eviction_overdue_seconds"] > 0
    )
    harness.released.set()
    wait_for("all are evicted", lambda: not harness.remaining(), LONG)
    wait_for(
        "nothing is overdue", lambda: scraped(harness.process)["eviction_overdue_seconds"] == 0
    )


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_namespace_whose_evictions_hang_gives_up_the_share_of_its_pool(harness):
    """One pod may go at a time, and the younger ones come first."""
    other = harness.neighbour()
    other.pod_with("dev-9", "quick", pool=harness.name)
    created = other.pods()["quick"]["metadata"]["creationTimestamp"]
    wait_for("the next second", lambda: time.strftime("%FT%TZ", time.gmtime()) > created)
    for number in range(3):
        harness.pod_with(f"dev-{number}", f"held-{number}")
    harness.proxy.add(evictions_in(harness), seconds=2, status=500)
    harness.start("--pool-share=0")
    harness.rule("r")
    wait_for("the other pod is evicted", lambda: not other.remaining(), LONG)
    first_two = harness.calls(is_eviction)[:2]
    assert any(map(evictions_in(other), first_two))


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_namespace_whose_claims_hang_leaves_threads_to_others(harness):
    other = harness.neighbour()
    for number in range(17):
        harness.claim_to_attach(f"held-{number}", f"dev-{number}")
    held = harness.hold(lambda call: call.write and f"/{harness.name}/resourceclaims/" in call.path)
    harness.start(ATTACHER)
    wait_for("all shared threads wait", lambda: held.used == 16, LONG)
    other.claim_to_attach("quick", "dev-0")
    assert harness.process.wait_for("device attached", timeout=LONG)["claim"].endswith("/quick")
    assert held.used == 16
    harness.released.set()
    harness.process.wait_for("device attached", 18, timeout=LONG)


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_write_that_hangs_does_not_keep_the_lease(harness):
    harness.pod_with("dev-0", "held")
    held = harness.hold(is_eviction)
    harness.start("--leader-election")
    harness.rule("r")
    wait_for("the eviction hangs", lambda: held.used, LONG)
    harness.process.process.terminate()
    wait_for(
        "it is released", lambda: not harness.cluster.api("GET", LEASE)["spec"]["holderIdentity"]
    )
    harness.released.set()
    assert harness.process.process.wait(LONG) == 0


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_late_answer_attaches_no_device_for_a_deleted_claim(harness):
    def late(answer):
        harness.delete_claim("gone")
        wait_for("the watch has told it", lambda: harness.attachments("detaching"), LONG)
        return answer

    harness.proxy.add(
        lambda call: call.write and '"reason": "Attached"' in json.dumps(call.sent), rewrite=late
    )
    harness.start(ATTACHER)
    harness.claim_to_attach("gone", "dev-0")
    assert harness.process.wait_for("device detached", timeout=LONG)["claim"].endswith("/gone")
    wait_for("it is forgotten", lambda: not harness.attachments("detaching"))
    assert not harness.attachments("ready")


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_late_read_before_a_detach_brings_back_no_deleted_claim(harness):
    """The claim is allocated again just before the read, and is gone when the answer comes."""
    path = f"{GROUP}/namespaces/{harness.name}/resourceclaims/c"
    answers = []

    def allocate(_):
        harness.cluster.api("PATCH", f"{path}/status", {"status": {"allocation": allocation}})
        wait_for("the watch has told it", lambda: harness.attachments("pending"), LONG)

    def late(answer):
        harness.delete_claim("c")
        wait_for("the watch has told it", lambda: harness.attachments("detaching"), LONG)
        answers.append(answer)
        return answer

    harness.start(ATTACHER)
    harness.claim_to_attach("c", "dev-0")
    harness.process.wait_for("device attached", timeout=LONG)
    allocation = harness.read_claim("c")["status"]["allocation"]
    harness.proxy.add(lambda call: call.path == path, times=1, act=allocate, rewrite=late)
    harness.cluster.api(
        "PATCH", f"{path}/status", {"status": {"allocation": None, "devices": None}}
    )
    wait_for("the read is answered", lambda: answers, LONG)
    wait_for("the step has ended", lambda: not harness.attachments("detaching"), LONG)
    assert not harness.attachments("pending") + harness.attachments("ready")
    assert len(harness.process.events("attachment started")) == 1


@pytest.mark.any_cluster
@pytest.mark.slow
def test_an_allocation_that_is_withdrawn_again_and_again_names_the_flag(harness):
    harness.start(ATTACHER, f"--attacher-option={DRIVER}:seconds=600")
    harness.claim_to_attach("c", "dev-0")
    allocation = harness.read_claim("c")["status"]["allocation"]
    path = f"{GROUP}/namespaces/{harness.name}/resourceclaims/c/status"
    for number in (1, 2):
        harness.process.wait_for("attachment started", number, timeout=LONG)
        assert not harness.process.events("allocation withdrawn repeatedly")
        harness.cluster.api("PATCH", path, {"status": {"allocation": None, "devices": None}})
        harness.process.wait_for("device detached", number, timeout=LONG)
        harness.cluster.api("PATCH", path, {"status": {"allocation": allocation}})
    (note,) = harness.notes("c", "DeviceAllocationWithdrawn")
    assert "--attach-deadline (540 s)" in note
    assert len(harness.process.events("allocation withdrawn repeatedly")) == 1


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_request_for_the_lease_without_an_answer_is_repeated_in_time(harness):
    harness.start("--leader-election")
    harness.process.wait_for("became leader", timeout=LONG)
    harness.hold(lambda call: call.path == LEASE, times=1)
    harness.process.wait_for("failed to renew lease", timeout=LONG)

    def unanswered_and_next():
        calls = harness.calls(lambda call: call.path == LEASE)
        number = [call.took for call in calls].index(None)
        return calls[number], calls[number + 1]

    first, second = wait_for("it asks again", unanswered_and_next)
    assert second.at - first.at < 8, "the leader relies on a renewal for 10 s, and has paused for 2"


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_standby_counts_the_duration_of_the_lease_from_the_answer(harness):
    """The other instance renews the Lease for the last time while the read is under way."""
    renewed_at = []

    def renew():
        lease = harness.cluster.api("GET", LEASE)
        lease["spec"] |= {"holderIdentity": "other", "leaseTransitions": len(harness.proxy.calls)}
        harness.cluster.api("PUT", LEASE, lease)

    def wait_and_renew(_):
        harness.released.wait(4)
        renewed_at.append(time.monotonic())
        renew()

    leases, _, name = LEASE.rpartition("/")
    harness.cluster.client.call("POST", leases, {"metadata": {"name": name}, "spec": {}})
    renew()
    harness.proxy.add(lambda call: call.path == LEASE, times=1, act=wait_and_renew)
    harness.start("--leader-election")
    harness.process.wait_for("became leader", timeout=LONG)
    taken = harness.calls(lambda call: call.path == LEASE and call.write)[0]
    assert taken.at - renewed_at[0] >= 15


@pytest.mark.any_cluster
@pytest.mark.slow
def test_a_device_that_returns_while_an_eviction_hangs_loses_no_further_pod(harness):
    harness.claim("shared", "dev-0")
    harness.pod("first", "shared")
    harness.pod("second", "shared")

    def is_real(call):
        return is_eviction(call) and not call.dry_run

    harness.hold(is_real)
    harness.start()
    items = [{"pool": harness.name, "device": name} for name in ("dev-0", "dev-1")]
    harness.drain("two", devices=items)
    wait_for("an eviction hangs", lambda: harness.calls(is_real), LONG)
    harness.cluster.api("PATCH", f"{PATH}/{harness.name}-two", {"spec": {"devices": items[1:]}})
    assert harness.wait_status("two", "Done")["evicting"] == []
    harness.released.set()
    harness.wait_evicted("first")
    harness.pod_with("dev-2", "later")
    harness.drain("dev-2")
    harness.wait_evicted("later")
    assert list(harness.remaining()) == ["second"]

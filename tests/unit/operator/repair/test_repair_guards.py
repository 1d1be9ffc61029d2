"""Repairs beside a scheduler that ignores device taints, and on the nodes of Karpenter."""

import pytest

from dra_core.repair.repair_pods import REPAIR_LABEL
from dra_core.wire.pods import has_ended
from dra_testing.repair.fleet_simulation import DAY, HOUR
from dra_testing.repair.neighbour_simulation import NeighbourSimulation
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR

#: Without a pause, whose gate would close the node too.
PLAIN = {"pauseClients": False, "restartDriver": True}


class Cluster(NeighbourSimulation):
    def clients_on(self, node):
        """Only a policy with a pause has cards that its clients keep open."""
        return super().clients_on(node) if self.policy["spec"]["pauseClients"] else []


def beside_batch(**options):
    """The second card has a pod of the batch scheduler, which the simulation forbids to evict."""
    cluster = Cluster(**PLAIN | options)
    cluster.reset_seconds = 10
    cluster.batch_schedule(cluster.cards[1])
    cluster.run(1)
    return cluster


def fail(cluster):
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    return cluster


def restart_with(cluster, **settings):
    cluster.settings = (cluster.settings() | settings).copy
    cluster.restart()


def message(cluster):
    return cluster.repair().get("message", "")


def until_closed(cluster):
    cluster.until(lambda: cluster.sleepers() == ["guard"])
    return cluster


def until_reset(cluster):
    cluster.until(lambda: cluster.resets)
    return cluster


def postponed(cluster):
    """The test pod is deleted, so the repair waits for a retry."""
    cluster.test_seconds = 5
    cluster.until(lambda: cluster.live("test"))
    cluster.delete_pod(cluster.live("test")[0]["metadata"]["name"])
    cluster.until(lambda: "retryAt" in cluster.repair())
    cluster.run(3)
    return cluster


@pytest.mark.parametrize("has_pause", [False, True], ids=["no pause", "pause"])
def test_no_pod_gets_the_card_from_its_reset_until_its_return(has_pause):
    cluster = until_reset(fail(beside_batch(pauseClients=has_pause)))
    while cluster.drains:
        assert cluster.batch_schedule(cluster.cards[0]) is None, cluster.repair()
        assert cluster.seconds < 200
        cluster.run(1)
    cluster.run_until_outcomes("Returned")
    assert cluster.jobs == {}
    assert cluster.evictions == []
    assert cluster.batch_schedule(cluster.cards[0])


def test_beside_kube_scheduler_alone_the_node_stays_open():
    cluster = Cluster(**PLAIN)
    cluster.schedule(cluster.cards[1])
    fail(cluster).run_until_outcomes("Returned")
    assert [body["metadata"]["name"].split("-")[-2] for body in pods_made(cluster)] == [
        "fix",
        "test",
    ]


def pods_made(cluster):
    return [body for body in cluster.created if body.get("kind") == "Pod"]


CLAIMS = {"resourceClaims": [{"name": "gpu", "resourceClaimName": "gpu"}]}
SIGNS = {
    "a bound device pod": (CLAIMS | {"schedulerName": "batch", "nodeName": "other"}, ["guard"]),
    "a pending device pod": (CLAIMS | {"schedulerName": "typo"}, []),
    "a bound pod without devices": ({"schedulerName": "batch", "nodeName": "other"}, []),
    "GKE's name for kube-scheduler": (
        CLAIMS | {"schedulerName": "gke.io/optimize-utilization-scheduler", "nodeName": "other"},
        [],
    ),
}


@pytest.mark.parametrize(("spec", "sleepers"), SIGNS.values(), ids=SIGNS)
def test_only_a_bound_device_pod_is_a_sign_of_its_scheduler(spec, sleepers):
    cluster = Cluster(**PLAIN)
    metadata = {"name": "sign", "namespace": "default", "uid": "sign"}
    cluster.other_pods.append({"metadata": metadata, "spec": spec})
    assert until_reset(fail(cluster)).sleepers() == sleepers


def test_the_node_stays_open_while_a_budget_waits_for_a_replacement():
    cluster = beside_batch()
    user = cluster.batch_schedule(cluster.cards[0])
    cluster.budget_open = False
    fail(cluster).run(30)
    assert not cluster.is_closed()
    cluster.budget_open = True
    assert until_reset(cluster).is_closed()
    assert cluster.evictions == [user]


def test_a_pod_that_slips_in_reopens_the_node_and_holds_up_the_reset():
    cluster = until_closed(fail(beside_batch()))
    cluster.budget_open = False
    late = cluster.bind(cluster.cards[0])
    cluster.run(20)
    assert not cluster.is_closed()
    assert cluster.resets == []
    del cluster.pods_on[late]
    assert until_reset(cluster).is_closed()
    cluster.run_until_outcomes("Returned")


def test_the_reset_waits_until_the_scheduler_has_seen_the_guard():
    cluster = beside_batch()
    cluster.refused_roles.add("guard")
    fail(cluster).run(30)
    assert cluster.resets == []
    assert "exceeded quota; mend that, or run kubectl cordon node" in message(cluster)
    cluster.refused_roles.clear()
    until_closed(cluster).run(2)
    assert cluster.live("repair") == []
    cluster.run_until_outcomes("Returned")


def test_a_guard_that_the_kubelet_has_rejected_is_replaced():
    cluster = until_closed(fail(beside_batch()))
    cluster.live("guard")[0]["status"] = {"phase": "Failed", "reason": "OutOfpods"}
    cluster.run(30)
    assert cluster.resets == []
    assert "it failed: OutOfpods" in message(cluster)
    cluster.run_until_outcomes("Returned")


@pytest.mark.parametrize("was_queued", [False, True], ids=["new pods", "an old queue"])
def test_a_scheduler_that_keeps_refilling_the_card_is_named_and_a_cordon_helps(was_queued):
    cluster = beside_batch()
    card = cluster.cards[0]
    cluster.batch_schedule(card)
    cluster.budget_open = False
    fail(cluster).run(20)
    assert "refilling" not in message(cluster)
    cluster.pods_on = {name: use for name, use in cluster.pods_on.items() if use[2] is not card}
    refill = cluster.batch_schedule(card, was_queued=was_queued)
    cluster.run(3)
    assert f"batch keeps refilling the card, now with pod default/{refill}" in message(cluster)
    assert "run kubectl cordon node, and delete that pod" in message(cluster)
    cluster.cordoned.add("node")
    del cluster.pods_on[refill]
    assert until_reset(cluster).sleepers() == ["guard"]
    cluster.run_until_outcomes("Returned")


def cordoned_after_a_timeout():
    cluster = until_closed(fail(beside_batch(waitTimeout="1m")))
    cluster.run(2)
    refill = cluster.bind(cluster.cards[0])
    cluster.until(lambda: "retryAt" in cluster.repair())
    assert "Retries wait for the uncordon" in message(cluster)
    cluster.cordoned.add("node")
    del cluster.pods_on[refill]
    cluster.wait(HOUR)
    return cluster


def test_the_retry_of_a_refilled_card_waits_for_the_uncordon():
    cluster = cordoned_after_a_timeout()
    assert cluster.resets == []
    cluster.cordoned.clear()
    assert until_reset(cluster).is_closed()


def test_a_repair_by_hand_needs_no_uncordon():
    cluster = cordoned_after_a_timeout()
    assert f"run: dra repair start {cluster.cards[0].uuid}" in message(cluster)
    cluster.request(cluster.cards[0])
    cluster.until(lambda: not cluster.drains)
    assert cluster.resets == [cluster.cards[0]]


PASSING = {
    "a DaemonSet": {"pod-template-generation": "1"},
    "a repair's pod": {REPAIR_LABEL: "repair-1"},
    "the chart's operator": {"app.kubernetes.io/part-of": "dragoman"},
    "Kustomize's operator of 0.12.0": {"app.kubernetes.io/name": "dragoman-operator"},
}


@pytest.mark.parametrize("labels", PASSING.values(), ids=PASSING)
def test_the_guard_lets_pass(labels):
    cluster = until_closed(fail(beside_batch()))
    assert not cluster.is_closed(labels=labels)


def test_the_guard_lets_an_operator_with_other_labels_pass():
    labels = {"app.kubernetes.io/name": "gpus-operator", "app.kubernetes.io/part-of": "platform"}
    cluster = beside_batch()
    cluster.other_pods.append({"metadata": {"name": "me", "uid": "me", "labels": labels}})
    restart_with(cluster, operator_pod=("system", "me"))
    until_closed(fail(cluster))
    assert not cluster.is_closed(labels=labels)
    assert cluster.is_closed(labels=labels | {"app.kubernetes.io/name": "train"})


PRIORITY_CLASSES = {
    "the operator's": ("dragoman-operator", "dragoman-operator"),
    "one for which the kubelet kills pods": ("system-node-critical", "dragoman-operator"),
    "one that does not exist": ("missing", None),
}


@pytest.mark.parametrize(("setting", "expected"), PRIORITY_CLASSES.values(), ids=PRIORITY_CLASSES)
def test_the_priority_class_of_the_guard(setting, expected):
    cluster = beside_batch()
    restart_with(cluster, pause_priority_class=setting)
    (guard,) = until_reset(fail(cluster)).live("guard")
    assert guard["spec"].get("priorityClassName") == expected


@pytest.mark.parametrize("has_pause", [False, True], ids=["no pause", "pause"])
def test_on_a_cordoned_node_a_refused_guard_does_not_hold_up_the_reset(has_pause):
    cluster = beside_batch(pauseClients=has_pause)
    cluster.cordoned.add("node")
    cluster.refused_roles.add("guard")
    fail(cluster).run_until_outcomes("Returned")


def test_a_quota_refuses_neither_the_guard_nor_the_pods_of_a_pause():
    cluster = beside_batch(pauseClients=True)
    cluster.has_quota = True
    assert until_reset(fail(cluster)).sleepers() == ["guard"]
    cluster.run_until_outcomes("Returned")


def test_on_a_cordoned_node_the_guard_stands_only_for_the_reset():
    cluster = beside_batch()
    cluster.test_seconds = 20
    cluster.cordoned.add("node")
    fail(cluster).until(lambda: cluster.live("repair"))
    assert cluster.sleepers() == ["guard"]
    cluster.until(lambda: cluster.live("test"))
    assert cluster.sleepers() == []
    cluster.cordoned.clear()
    cluster.run(4)
    assert cluster.sleepers() == ["guard"]


@pytest.mark.parametrize("karpenter", [(), ("node",)], ids=["batch", "batch and Karpenter"])
def test_no_pod_stays_for_a_reboot_and_the_test_after_it_is_guarded(karpenter):
    cluster = beside_batch(karpenter=karpenter, pauseClients=True)
    cluster.wedged.add(cluster.cards[0])
    fail(cluster).run_until_outcomes("Failed NeedsReboot")
    assert cluster.sleepers() == []
    cluster.boot("node")
    cluster.restart()  # and no pod of the batch scheduler is left
    cluster.until(lambda: cluster.live("test"))
    assert cluster.sleepers() == ["guard"]
    cluster.run_until_outcomes("Returned")


def test_a_repair_that_has_failed_for_good_opens_its_node():
    cluster = beside_batch(karpenter=["node"])
    cluster.dead.add(cluster.cards[0])
    until_closed(fail(cluster)).run_until_outcomes("Failed NeedsReplacement")
    assert cluster.sleepers() == []


SUSPENSIONS = {
    "deleted": lambda cluster: cluster.delete_policy(),
    "a dry run": lambda cluster: cluster.change(dryRun=True),
    "refused": lambda cluster: cluster.change(misspelt=True),
}


@pytest.mark.parametrize("suspend", SUSPENSIONS.values(), ids=SUSPENSIONS)
def test_a_suspended_policy_opens_the_node_once_its_reset_has_ended(suspend):
    cluster = beside_batch(karpenter=["node"])
    cluster.reset_seconds = 40
    suspend(until_reset(fail(cluster)))
    cluster.run(30)
    assert cluster.sleepers() == ["guard"]
    cluster.run(30)
    assert cluster.sleepers() == []


def test_a_policy_that_is_recreated_keeps_the_guard_of_its_reset():
    cluster = until_reset(fail(beside_batch()))
    cluster.recreate_policy()
    cluster.run_until_outcomes("Returned")
    assert sum(body["metadata"]["name"].endswith("-guard") for body in pods_made(cluster)) == 1


def test_an_operator_that_starts_after_the_drain_still_closes_the_node():
    cluster = Cluster(**PLAIN)
    cluster.batch_schedule(cluster.cards[0])
    fail(cluster).until(lambda: cluster.rules)
    cluster.pods_on.clear()
    cluster.sync()
    cluster.restart()
    assert until_reset(cluster).is_closed()


def test_the_node_is_open_while_an_admin_has_the_card():
    cluster = until_closed(fail(beside_batch()))
    cluster.admin_drain("ticket", cluster.cards[0])
    cluster.run(10)
    assert not cluster.is_closed()


def test_the_node_is_closed_for_a_retry_but_not_for_one_that_is_held_back():
    cluster = postponed(fail(beside_batch()))
    assert cluster.is_closed()
    cluster.crashing.add(("node", "plugin"))
    del cluster.clients["node", "plugin"]["status"]["conditions"]
    cluster.run(130)
    assert "retryAt" in cluster.repair()
    assert not cluster.is_closed()


def test_the_guard_ends_by_itself_without_an_operator():
    cluster = until_closed(fail(beside_batch()))
    cluster.is_operator_up = False
    cluster.wait(DAY)
    assert all(map(has_ended, cluster.jobs.values()))


def test_karpenter_finds_a_protected_pod_from_the_drain_to_the_return():
    cluster = Cluster(karpenter=["node"], **PLAIN)
    cluster.schedule(cluster.cards[0])
    fail(cluster).until(lambda: cluster.evictions)
    postponed(cluster).run_until_outcomes("Returned")
    (keeper,) = [body for body in pods_made(cluster) if "-keeper" in body["metadata"]["name"]]
    assert keeper["metadata"]["annotations"]["karpenter.sh/do-not-disrupt"] == "true"
    assert keeper is pods_made(cluster)[0]
    assert "deletionTimestamp" not in keeper["metadata"]
    assert "affinity" not in keeper["spec"]
    assert cluster.jobs == {}


def test_a_keeper_gives_way_to_the_guard_once_the_card_is_empty():
    cluster = beside_batch(karpenter=["node"])
    cluster.batch_schedule(cluster.cards[0])
    cluster.budget_open = False
    fail(cluster).run(20)
    assert cluster.sleepers() == ["keeper"]
    cluster.budget_open = True
    assert until_reset(cluster).sleepers() == ["guard"]


def test_a_rejected_keeper_is_reported_and_holds_up_nothing():
    cluster = Cluster(karpenter=["node"], **PLAIN)
    cluster.refused_roles.add("keeper")
    until_reset(fail(cluster))
    assert any(text.endswith("-keeper: exceeded quota") for text in cluster.status["details"])
    cluster.run_until_outcomes("Returned")

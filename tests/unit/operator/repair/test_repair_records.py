"""DeviceRepairs: the history, Failed cards, replacements, requests, and a cluster with a past."""

from unittest.mock import Mock

import pytest

from dra_core.errors import ApiForbidden
from dra_core.repair import device_repair
from dra_testing.repair.card_simulation import XID
from dra_testing.repair.fleet_simulation import FleetSimulation
from dra_testing.repair.repair_simulation import copied
from dra_testing.repair.xids import (
    DOUBLE_BIT_ECC_ERROR,
    FALLEN_OFF_THE_BUS,
    PREEMPTIVE_CLEANUP,
    ROW_REMAPPING_FAILURE,
)

pytestmark = pytest.mark.slow

DAY = 86400
PHASES = ["Draining", "Repairing", "Restarting", "Testing", "Recovering", "Returning"]


def in_phase(phase, **spec):
    cluster = FleetSimulation(**spec)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP)
    cluster.until(lambda: cluster.drains and cluster.outcomes() == [phase])
    return cluster


def with_dead_card(cards=2, **spec):
    cluster = FleetSimulation(cards, **spec)
    cluster.dead.add(cluster.cards[0])
    cluster.report_xid(cluster.cards[0], ROW_REMAPPING_FAILURE)
    cluster.run_until_outcomes("Failed NeedsReplacement")
    return cluster


def conditions(record):
    return {item["type"] for item in record.status["conditions"] if item["status"] == "True"}


def notes(cluster, reason):
    return [call.args[3] for call in cluster.events.record.call_args_list if call.args[2] == reason]


def test_the_record_says_which_card_failed_which_jobs_it_hit_and_what_the_pods_said():
    cluster = FleetSimulation()
    card = cluster.cards[0]
    cluster.pod_metadata = {
        "ownerReferences": [{"kind": "Job", "name": "train", "controller": True}]
    }
    pod = cluster.schedule(card)
    cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR)
    words = "x" * 2000 + "\n\x1b[31mGPU is lost\0\n"
    cluster.until(lambda: cluster.resets[1:], lambda _: (255, words))
    cluster.run_until_outcomes("Returned")
    cluster.seconds += DAY
    cluster.run(2)

    (record,) = cluster.history()
    assert not cluster.status["repairs"]
    assert record.fault == f"taint {XID}=48:NoSchedule"
    assert record.data["metadata"]["labels"] == {
        "dragoman.internal/repair-policy": "p",
        "dragoman.internal/node": "node",
        "dragoman.internal/card": card.uuid,
        "dragoman.internal/state": "Closed",
        "dragoman.internal/outcome": "Returned",
    }
    assert conditions(record) == {"Finished", "Returned"}
    assert record.status["evictedPods"] == [
        {"namespace": "default", "name": pod, "uid": pod, "owner": "Job/train"}
    ]
    (first,), second = (attempt["pods"] for attempt in record.status["attempts"])
    assert (first["exitCode"], first["message"][-17:]) == (255, "x [31mGPU is lost")
    assert [item["result"] for item in second] == ["Succeeded", "Succeeded"]
    assert card.uuid in notes(cluster, "RepairSucceeded")[0]
    assert 'repair_duration_seconds_count{result="returned"} 1.0' in cluster.metrics.text()


def test_a_record_that_cannot_be_written_stops_no_repair():
    cluster = FleetSimulation()
    cluster.create_device_repair = Mock(side_effect=ApiForbidden("a webhook says no"))
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run(5)
    assert "cannot be written: a webhook says no" in cluster.status["details"][0]
    cluster.until(lambda: cluster.ends() == {0: "Returned"})


def test_old_records_go_but_none_of_a_card_that_is_out():
    cluster = FleetSimulation(relapseWindow="0s")
    for count, card in enumerate(cluster.cards, 1):
        cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR)
        cluster.run_until_outcomes(*["Returned"] * count)
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.run_until_outcomes("Returned", "Returned", "Failed NeedsReboot")
    for days, left in ((89, [0, 1, 0]), (2, [0, 0])):
        cluster.seconds += days * DAY
        cluster.run(1)
        assert [r.uuid for r in cluster.history()] == [cluster.cards[at].uuid for at in left]


def test_beyond_their_limit_the_oldest_records_go():
    cluster = FleetSimulation()
    settings = cluster.settings()
    cluster.settings = lambda: settings | {"history_limit": 1}
    cluster.restart()
    for card in cluster.cards:
        name = cluster.request(card, testOnly=True)
        cluster.run(25)
    cluster.skip(80)
    assert [*cluster.records] == [name]


def test_a_repair_that_begins_does_not_read_the_whole_history():
    cluster = FleetSimulation()
    cluster.run(2)
    cluster.device_repairs = Mock(wraps=cluster.device_repairs)
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.run_until_outcomes("Failed NeedsReboot")
    cluster.skip(80)
    selectors = {call.args[0] for call in cluster.device_repairs.call_args_list}
    assert device_repair.NOT_CLOSED in selectors
    assert device_repair.STATE_LABEL not in selectors


# -- a Failed card has a future


@pytest.mark.parametrize(("allowed", "is_repaired"), [(None, False), (1, True), ("5%", True)])
def test_a_dead_card_stops_no_other_repair_within_max_failed(allowed, is_repaired):
    cluster = with_dead_card(maxUnavailable=1, maxFailed=allowed)
    cluster.report_xid(cluster.cards[1], DOUBLE_BIT_ECC_ERROR)
    cluster.run(45)
    assert cluster.outcomes()[1:] == ["Returned"] * is_repaired
    assert cluster.status["phase"] == ("Watching" if is_repaired else "Braking")


@pytest.mark.parametrize("is_new_machine", [False, True])
def test_a_replacement_has_its_own_record_and_is_held_until_it_is_tested(is_new_machine):
    cluster = with_dead_card(maxFailed=0)
    old = cluster.cards[0]
    if is_new_machine:
        cluster.delete_node("node")
        cluster.run(8)
        cluster.nodes.add("node")
    cluster.reboot("node")
    new = cluster.replace(old)
    while new.uuid not in cluster.tests:
        assert not cluster.schedule(new)
        cluster.run(1)
        assert cluster.seconds < 200
    cluster.run_until_outcomes("Failed NeedsReplacement", "Returned")
    first, second = cluster.history()
    assert (first.uuid, second.uuid, second.fault) == (old.uuid, new.uuid, f"replaces {old.uuid}")
    assert conditions(first) == {"Finished"}
    assert (cluster.resets, cluster.drains, cluster.status["latched"]) == ([old], {}, [])
    cluster.report_xid(new, DOUBLE_BIT_ECC_ERROR)
    cluster.run_until_outcomes("Failed NeedsReplacement", "Returned", "Returned")


def test_a_failed_card_is_held_until_its_successor_has_tainted_it():
    cluster = with_dead_card()
    cluster._create_rule = Mock(side_effect=ApiForbidden("no"))
    cluster.restart()
    cluster.replace(cluster.cards[0])
    cluster.run(15)
    assert (cluster.outcomes()[1], cluster.tainted_devices()) == ("Draining", {"gpu-0"})


def test_the_replacement_of_a_latched_card_does_not_inherit_its_fault():
    cluster = FleetSimulation(maxUnavailable=0)
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.run(5)
    cluster.replace(cluster.cards[0])
    cluster.change(maxUnavailable=1)
    cluster.run_until_outcomes("Returned")
    assert (cluster.history()[0].is_fault, cluster.resets, cluster.drains) == (False, [], {})


@pytest.mark.parametrize("seconds", [2, 12, 40])
def test_a_dead_card_that_is_put_back_stays_out(seconds):
    cluster = with_dead_card()
    old = cluster.cards[0]
    cluster.broken.clear()  # it would pass its test
    cluster.replace(old)
    cluster.run(seconds)
    cluster.cards[0] = old
    cluster.run(40)
    assert (cluster.outcomes()[-1], cluster.tainted_devices()) == (
        "Failed NeedsReplacement",
        {"gpu-0"},
    )


def test_a_broken_card_on_another_node_is_reported_and_no_more():
    cluster = with_dead_card(1, nodes=("a", "b"))
    dead, other = cluster.cards
    other.uuid = dead.uuid
    cluster.run(5)
    (note,) = notes(cluster, "RepairCardMoved")
    assert f"{dead.uuid} has failed on node a" in note
    assert "node b publishes it" in note
    cluster.replace(dead)
    cluster.run_until_outcomes("Failed NeedsReplacement", "Returned")
    assert cluster.status["details"] == [note]
    assert not cluster.drains
    cluster.change(repeatedFaults={"count": 2, "days": 1})
    cluster.report_xid(other, DOUBLE_BIT_ECC_ERROR)
    cluster.run_until_outcomes("Failed NeedsReplacement", "Returned", "Returned")
    assert not cluster.status["details"]


def test_only_the_faults_within_the_days_count():
    cluster = FleetSimulation(repeatedFaults={"count": 2, "days": 7})
    for days, outcome in ((0, "Returned"), (8, "Returned"), (6, "Failed RepeatedFaults")):
        cluster.seconds += days * DAY
        cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
        cluster.run_until_outcomes(*cluster.outcomes(), outcome)


def test_a_sticky_fault_that_two_policies_repair_counts_once():
    cluster = in_phase("Draining")
    card = cluster.cards[0]
    latched = copied(cluster.policy["status"]["latched"])
    cluster.run_until_outcomes("Returned")
    # The second policy has kept the same fault, and has waited for the card.
    cluster.history()[0].spec["policy"] = "first"
    cluster.policy["status"] = {"latched": latched}
    cluster.change(repeatedFaults={"count": 2, "days": 7})
    cluster.restart()
    cluster.run_until_outcomes("Returned", "Returned")
    cluster.change(repeatedFaults={"count": 3, "days": 7})
    for outcome in ("Returned", "Failed RepeatedFaults"):
        cluster.seconds += 2 * DAY
        cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR)
        cluster.run_until_outcomes(*cluster.outcomes(), outcome)


# -- a cluster with a past


@pytest.mark.parametrize("phase", PHASES)
def test_a_repair_pauses_without_its_policy_and_goes_on_under_a_new_one(phase):
    cluster = in_phase(phase)
    cluster.delete_policy()
    cluster.run(10)
    assert conditions(cluster.history()[0]) == {"OutOfService", "Paused"}
    cluster.recreate_policy()
    cluster.restart()
    cluster.run_until_outcomes("Returned")
    assert (len(cluster.resets), len(cluster.tested), cluster.drains) == (1, 1, {})


def test_no_pod_is_evicted_without_the_policy():
    cluster = FleetSimulation()
    cluster.schedule(cluster.cards[0])
    cluster.budget_open = False
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run(10)
    cluster.delete_policy()
    cluster.budget_open = True
    cluster.run(20)
    assert not cluster.evictions


@pytest.mark.parametrize("has_copy", [True, False], ids=["new cordon", "earlier release"])
def test_a_recreated_policy_has_the_failed_cards_and_the_latches(has_copy):
    cluster = with_dead_card(maxFailed=0)
    cluster.report_xid(cluster.cards[1], DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP)
    cluster.run(5)
    if not has_copy:
        del cluster.drains[cluster.cordons()[0]]["metadata"]["annotations"]
    cluster.recreate_policy()
    cluster.restart()
    cluster.run(2)
    assert (cluster.status["failed"], cluster.status["waiting"]) == (1, 1)
    cluster.change(maxFailed=1)
    cluster.run_until_outcomes("Failed NeedsReplacement", "Returned")
    assert (cluster.history()[1].fault, cluster.cordons()) == (f"taint {XID}=48:NoSchedule", [])


def test_a_recreated_policy_knows_a_relapse_and_a_fault_from_the_gap():
    cluster = in_phase("Returning")
    cluster.run_until_outcomes("Returned")
    cluster.delete_policy()
    cluster.run(2)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP)
    cluster.recreate_policy()
    cluster.run_until_outcomes("Returned", "Failed Relapse")


@pytest.mark.parametrize("is_tested_first", [False, True])
def test_the_status_advises_a_reset_for_a_card_that_has_had_none_since_its_fault(is_tested_first):
    cluster = in_phase("Returning")
    card = cluster.cards[0]
    cluster.run_until_outcomes("Returned")
    cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP)
    cluster.run_until_outcomes("Returned", "Failed Relapse")
    if is_tested_first:
        cluster.request(card, testOnly=True)
        cluster.run_until_outcomes("Returned", "Failed Relapse", "Failed Relapse")
    assert cluster.history()[-1].status["message"].endswith(f"run: dra repair start {card.uuid}")
    cluster.request(card)
    cluster.until(lambda: cluster.outcomes()[-1] == "Returned")


def test_deleting_a_record_returns_no_card_and_it_is_rebuilt():
    cluster = with_dead_card()
    (before,) = cluster.history()
    cluster.records.clear()
    cluster.run_until_outcomes("Failed NeedsReplacement")
    (after,) = cluster.history()
    assert (after.spec, after.status["attempts"]) == (before.spec, before.status["attempts"])
    assert cluster.tainted_devices() == {"gpu-0"}


def test_after_a_restore_nothing_finished_runs_again_and_the_rules_are_adopted():
    cluster = with_dead_card()
    cluster.request(cluster.cards[1])
    cluster.run_until_outcomes("Failed NeedsReplacement", "Returned")
    cluster.schedule(cluster.cards[1])
    cluster.restore()
    for _ in range(10):
        cluster.run(1)
        assert cluster.tainted_devices() == {"gpu-0"}
    assert (cluster.status["failed"], cluster.jobs, cluster.evictions) == (1, {}, [])
    cluster.drains.clear()
    cluster.run(8)
    assert (cluster.rules, cluster.status["failed"]) == ({}, 0)


@pytest.mark.parametrize("trigger", ["fault", "request"])
@pytest.mark.parametrize("has_maintenance", [True, False])
def test_a_restored_open_repair_goes_on_only_with_its_maintenance(trigger, has_maintenance):
    cluster = FleetSimulation()
    card = cluster.cards[0]
    cluster.schedule(card)
    cluster.budget_open = False
    if trigger == "fault":
        cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP)
    else:
        cluster.request(card)
    cluster.run(10)
    if not has_maintenance:
        cluster.drains.clear()
        cluster.rules.clear()
    cluster.restore()
    cluster.budget_open = True
    cluster.run_until_outcomes("Returned" if has_maintenance else "Cancelled MaintenanceDeleted")
    assert len(cluster.evictions) == has_maintenance


def test_a_rule_that_is_restored_without_its_maintenance_stops_no_repair():
    cluster = FleetSimulation()
    cluster.request(cluster.cards[0])
    cluster.run(5)
    assert cluster.tainted_devices() == {"gpu-0"}
    cluster.drains.clear()
    cluster.restore()
    cluster.run_until_outcomes("Cancelled MaintenanceDeleted")
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run_until_outcomes("Cancelled MaintenanceDeleted", "Returned")


@pytest.mark.parametrize("old", ["1", "true"])
def test_a_restored_confirmation_does_not_confirm_the_next_mass_fault(old):
    cluster = FleetSimulation(3, massFaultShare="50%")
    cluster.confirm(old)
    for card in cluster.cards:
        cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR)
    cluster.run(10)
    assert (cluster.status["phase"], cluster.status["massFault"]["number"]) == ("Held", 2)


@pytest.mark.parametrize("is_repaired", [False, True])
def test_a_standby_latches_what_it_saw_unless_the_leader_has_dealt_with_it(is_repaired):
    cluster = FleetSimulation()
    cluster.is_leading = False
    cluster.run(1)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP)
    if is_repaired:
        standby = cluster.controller, cluster.store, cluster._stored
        cluster.is_leading = True
        cluster.restart()
        cluster.request(cluster.cards[0])
        cluster.run_until_outcomes("Returned")
        cluster.controller, cluster.store, cluster._stored = standby
    cluster.is_leading = True
    cluster.run(2)
    assert len(cluster.status.get("latched", ())) == (not is_repaired)


#: What the last release without DeviceRepairs stores of a repair.
RELEASED_KEYS = """
driver pool device node devices fault fromPods phase since message attempt hopeless
tested maintenance maintenanceUID podUID pendingReason holds uuid failedAt waitingSince run retests
void unhealthy revocable calledOff nodeSeen nodeDeletedAt driverPodUID repairedAt"""


def as_released(cluster):
    for item in cluster.status["repairs"]:
        for key in item.keys() - set(RELEASED_KEYS.split()):
            del item[key]
    for pod in cluster.jobs.values():
        pod["metadata"] |= {"labels": {"dragoman.internal/repair-policy": "p"}, "annotations": {}}
    cluster.restart()


@pytest.mark.parametrize("seconds", range(1, 29, 2))
def test_a_repair_of_the_last_release_is_adopted_with_no_pod_run_twice(seconds):
    cluster = FleetSimulation(pauseClients=False)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP)
    cluster.run(seconds, lambda _: "Succeeded")
    cluster.records.clear()
    as_released(cluster)
    cluster.until(lambda: cluster.outcomes() == ["Returned"], lambda _: "Succeeded")
    assert (len(cluster.resets), len(cluster.stopped), len(cluster.tested)) == (1, 1, 1)
    assert not cluster.violations


def test_an_entry_without_a_start_time_gets_the_verdict_of_its_record_and_the_broken_uuid():
    cluster = with_dead_card()
    new = cluster.replace(cluster.cards[0])
    cluster.repair()["uuid"] = new.uuid
    as_released(cluster)
    cluster.run_until_outcomes("Failed NeedsReplacement", "Returned")


# -- requests


@pytest.mark.parametrize("dry_run", [False, True])
def test_a_test_alone_returns_a_failed_card_that_was_mended(dry_run):
    cluster = FleetSimulation(maxFailed=0)
    card = cluster.cards[0]
    cluster.report_xid(card, FALLEN_OFF_THE_BUS, PREEMPTIVE_CLEANUP)
    cluster.run_until_outcomes("Failed NeedsReboot")
    cluster.change(dryRun=dry_run)
    cluster.request(card, testOnly=True, ignoreDryRun=dry_run)
    cluster.run_until_outcomes("Failed NeedsReboot", "Failed NeedsReboot")
    cluster.broken.clear()
    cluster.request(card, testOnly=True, ignoreDryRun=dry_run)
    cluster.run_until_outcomes("Failed NeedsReboot", "Failed NeedsReboot", "Returned")
    assert (cluster.resets, cluster.drains, cluster.nodes_needing_reboot()) == ([], {}, [])


def test_a_template_that_was_just_deleted_stops_the_drain():
    cluster = FleetSimulation()
    cluster.templates = ()
    cluster.request(cluster.cards[0])
    cluster.run(15)
    assert (cluster.status["phase"], cluster.drains) == ("Refused", {})
    assert "waits: no new repair starts" in cluster.status["details"][0]


def test_the_advice_after_a_failed_reset_does_not_skip_the_reset():
    cluster = FleetSimulation(pauseClients=False)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run_until_outcomes("Failed RepairFailed")
    assert f"run: dra repair start {cluster.cards[0].uuid}; " in cluster.repair()["message"]


def test_a_failed_test_by_hand_does_not_lift_a_verdict():
    cluster = with_dead_card()
    cluster.request(cluster.cards[0], testOnly=True)
    cluster.run_until_outcomes("Failed NeedsReplacement", "Failed NeedsReplacement")
    cluster.reboot("node")
    cluster.run(20)
    assert cluster.tainted_devices() == {"gpu-0"}


def test_a_request_waits_for_the_brake_and_the_budget_and_causes_no_relapse():
    cluster = FleetSimulation(maxUnavailable=0)
    card = cluster.cards[0]
    cluster.schedule(card)
    cluster.request(card)
    cluster.run_until_outcomes("Pending")
    assert cluster.history()[0].status["message"] == "held back by maxUnavailable"
    cluster.budget_open = False
    cluster.change(maxUnavailable=1)
    cluster.run_until_outcomes("Draining")
    cluster.budget_open = True
    cluster.run_until_outcomes("Returned")
    cluster.report_xid(card, DOUBLE_BIT_ECC_ERROR)
    cluster.run_until_outcomes("Returned", "Returned")


@pytest.mark.parametrize(
    ("policy", "spec", "text"),
    [
        ({"dryRun": True}, {}, "the policy is a dry run; to run"),
        ({"dryRun": True}, {"ignoreDryRun": True}, "evicts nobody; claim default/pod-"),
        ({"devices": [{"device": "gpu-1"}]}, {}, "the policy does not select the card"),
        ({"test": None, "retestAfterReboot": None}, {"testOnly": True}, "has no spec.test"),
        ({}, {"testonly": True}, "spec.testonly is not a known field"),
    ],
)
def test_a_request_is_refused(policy, spec, text):
    cluster = FleetSimulation(**policy)
    cluster.schedule(cluster.cards[0])
    cluster.request(cluster.cards[0], **spec)
    cluster.run_until_outcomes("Refused")
    assert text in cluster.history()[0].status["message"]
    assert not cluster.created


@pytest.mark.parametrize("text", ["n" * 200, "a:b/c", "…", "-a-"])
def test_any_name_gives_a_valid_label(text):
    value = device_repair.label_value(text)
    assert len(value) <= 63
    assert (value[0] + value[-1]).isalnum()
    assert value.isascii()

"""DeviceRepairs: the history, Failed cards, replacements, requests, and a cluster with a past."""

from unittest.mock import Mock

import pytest

from dra_core.errors import ApiForbidden
from dra_core.repair import device_repair
from dra_testing.repair.card_simulation import XID
from dra_testing.repair.fleet_simulation import FleetWorld

pytestmark = pytest.mark.variation

DAY = 86400
PHASES = ["Draining", "Repairing", "Restarting", "Testing", "Recovering", "Returning"]


def in_phase(phase, **spec):
    world = FleetWorld(**spec)
    world.xid(world.cards[0], 48, 45)
    world.until(lambda: world.drains and world.outcomes() == [phase])
    return world


def with_dead_card(cards=2, **spec):
    world = FleetWorld(cards, **spec)
    world.dead.add(world.cards[0])
    world.xid(world.cards[0], 64)
    world.settle("Failed NeedsReplacement")
    return world


def conditions(record):
    return {item["type"] for item in record.status["conditions"] if item["status"] == "True"}


def notes(world, reason):
    return [call.args[3] for call in world.events.record.call_args_list if call.args[2] == reason]


def test_the_record_says_which_card_failed_which_jobs_it_hit_and_what_the_pods_said():
    world = FleetWorld()
    card = world.cards[0]
    world.pod_metadata = {"ownerReferences": [{"kind": "Job", "name": "train", "controller": True}]}
    pod = world.schedule(card)
    world.xid(card, 48)
    words = "x" * 2000 + "\n\x1b[31mGPU is lost\0\n"
    world.until(lambda: world.resets[1:], lambda _: (255, words))
    world.settle("Returned")
    world.seconds += DAY
    world.run(2)

    (record,) = world.history()
    assert not world.status["repairs"]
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
    assert card.uuid in notes(world, "RepairSucceeded")[0]
    assert 'repair_duration_seconds_count{result="returned"} 1.0' in world.metrics.text()


def test_a_record_that_cannot_be_written_stops_no_repair():
    world = FleetWorld()
    world.create_device_repair = Mock(side_effect=ApiForbidden("a webhook says no"))
    world.xid(world.cards[0], 48)
    world.run(5)
    assert "cannot be written: a webhook says no" in world.status["details"][0]
    world.until(lambda: world.ends() == {0: "Returned"})


def test_old_records_go_but_none_of_a_card_that_is_out():
    world = FleetWorld(relapseWindow="0s")
    for count, card in enumerate(world.cards, 1):
        world.xid(card, 48)
        world.settle(*["Returned"] * count)
    world.xid(world.cards[0], 79)
    world.settle("Returned", "Returned", "Failed NeedsReboot")
    for days, left in ((89, [0, 1, 0]), (2, [0, 0])):
        world.seconds += days * DAY
        world.run(1)
        assert [r.uuid for r in world.history()] == [world.cards[at].uuid for at in left]


def test_beyond_their_limit_the_oldest_records_go():
    world = FleetWorld()
    settings = world.settings()
    world.settings = lambda: settings | {"history_limit": 1}
    world.restart()
    for card in world.cards:
        name = world.request(card, testOnly=True)
        world.run(25)
    world.skip(80)
    assert [*world.records] == [name]


def test_a_repair_that_begins_does_not_read_the_whole_history():
    world = FleetWorld()
    world.run(2)
    world.device_repairs = Mock(wraps=world.device_repairs)
    world.xid(world.cards[0], 79)
    world.settle("Failed NeedsReboot")
    world.skip(80)
    selectors = {call.args[0] for call in world.device_repairs.call_args_list}
    assert device_repair.NOT_CLOSED in selectors
    assert device_repair.STATE_LABEL not in selectors


# -- a Failed card has a future


@pytest.mark.parametrize(("allowed", "is_repaired"), [(None, False), (1, True), ("5%", True)])
def test_a_dead_card_stops_no_other_repair_within_max_failed(allowed, is_repaired):
    world = with_dead_card(maxUnavailable=1, maxFailed=allowed)
    world.xid(world.cards[1], 48)
    world.run(45)
    assert world.outcomes()[1:] == ["Returned"] * is_repaired
    assert world.status["phase"] == ("Watching" if is_repaired else "Braking")


@pytest.mark.parametrize("is_new_machine", [False, True])
def test_a_replacement_has_its_own_record_and_is_held_until_it_is_tested(is_new_machine):
    world = with_dead_card(maxFailed=0)
    old = world.cards[0]
    if is_new_machine:
        world.delete_node("node")
        world.run(8)
        world.nodes.add("node")
    world.reboot("node")
    new = world.replace(old)
    while new.uuid not in world.tests:
        assert not world.schedule(new)
        world.run(1)
        assert world.seconds < 200
    world.settle("Failed NeedsReplacement", "Returned")
    first, second = world.history()
    assert (first.uuid, second.uuid, second.fault) == (old.uuid, new.uuid, f"replaces {old.uuid}")
    assert conditions(first) == {"Finished"}
    assert (world.resets, world.drains, world.status["latched"]) == ([old], {}, [])
    world.xid(new, 48)
    world.settle("Failed NeedsReplacement", "Returned", "Returned")


def test_a_failed_card_is_held_until_its_successor_has_tainted_it():
    world = with_dead_card()
    world._create_rule = Mock(side_effect=ApiForbidden("no"))
    world.restart()
    world.replace(world.cards[0])
    world.run(15)
    assert (world.outcomes()[1], world.held()) == ("Draining", {"gpu-0"})


def test_the_replacement_of_a_latched_card_does_not_inherit_its_fault():
    world = FleetWorld(maxUnavailable=0)
    world.xid(world.cards[0], 79)
    world.run(5)
    world.replace(world.cards[0])
    world.change(maxUnavailable=1)
    world.settle("Returned")
    assert (world.history()[0].is_fault, world.resets, world.drains) == (False, [], {})


@pytest.mark.parametrize("seconds", [2, 12, 40])
def test_a_dead_card_that_is_put_back_stays_out(seconds):
    world = with_dead_card()
    old = world.cards[0]
    world.broken.clear()  # it would pass its test
    world.replace(old)
    world.run(seconds)
    world.cards[0] = old
    world.run(40)
    assert (world.outcomes()[-1], world.held()) == ("Failed NeedsReplacement", {"gpu-0"})


def test_a_broken_card_on_another_node_is_reported_and_no_more():
    world = with_dead_card(1, nodes=("a", "b"))
    dead, other = world.cards
    other.uuid = dead.uuid
    world.run(5)
    (note,) = notes(world, "RepairCardMoved")
    assert f"{dead.uuid} has failed on node a" in note
    assert "node b publishes it" in note
    world.replace(dead)
    world.settle("Failed NeedsReplacement", "Returned")
    assert world.status["details"] == [note]
    assert not world.drains
    world.change(repeatedFaults={"count": 2, "days": 1})
    world.xid(other, 48)
    world.settle("Failed NeedsReplacement", "Returned", "Returned")
    assert not world.status["details"]


def test_only_the_faults_within_the_days_count():
    world = FleetWorld(repeatedFaults={"count": 2, "days": 7})
    for days, outcome in ((0, "Returned"), (8, "Returned"), (6, "Failed RepeatedFaults")):
        world.seconds += days * DAY
        world.xid(world.cards[0], 48)
        world.settle(*world.outcomes(), outcome)


# -- a cluster with a past


@pytest.mark.parametrize("phase", PHASES)
def test_a_repair_pauses_without_its_policy_and_goes_on_under_a_new_one(phase):
    world = in_phase(phase)
    world.delete_policy()
    world.run(10)
    assert conditions(world.history()[0]) == {"OutOfService", "Paused"}
    world.recreate_policy()
    world.restart()
    world.settle("Returned")
    assert (len(world.resets), len(world.tested), world.drains) == (1, 1, {})


def test_no_pod_is_evicted_without_the_policy():
    world = FleetWorld()
    world.schedule(world.cards[0])
    world.budget_open = False
    world.xid(world.cards[0], 48)
    world.run(10)
    world.delete_policy()
    world.budget_open = True
    world.run(20)
    assert not world.evictions


@pytest.mark.parametrize("has_copy", [True, False], ids=["new cordon", "earlier release"])
def test_a_recreated_policy_has_the_failed_cards_and_the_latches(has_copy):
    world = with_dead_card(maxFailed=0)
    world.xid(world.cards[1], 48, 45)
    world.run(5)
    if not has_copy:
        del world.drains[world.cordons()[0]]["metadata"]["annotations"]
    world.recreate_policy()
    world.restart()
    world.run(2)
    assert (world.status["failed"], world.status["waiting"]) == (1, 1)
    world.change(maxFailed=1)
    world.settle("Failed NeedsReplacement", "Returned")
    assert (world.history()[1].fault, world.cordons()) == (f"taint {XID}=48:NoSchedule", [])


def test_a_recreated_policy_knows_a_relapse_and_a_fault_from_the_gap():
    world = in_phase("Returning")
    world.settle("Returned")
    world.delete_policy()
    world.run(2)
    world.xid(world.cards[0], 48, 45)
    world.recreate_policy()
    world.settle("Returned", "Failed Relapse")


@pytest.mark.parametrize("is_tested_first", [False, True])
def test_the_status_advises_a_reset_for_a_card_that_has_had_none_since_its_fault(is_tested_first):
    world = in_phase("Returning")
    card = world.cards[0]
    world.settle("Returned")
    world.xid(card, 48, 45)
    world.settle("Returned", "Failed Relapse")
    if is_tested_first:
        world.request(card, testOnly=True)
        world.settle("Returned", "Failed Relapse", "Failed Relapse")
    assert world.history()[-1].status["message"].endswith(f"run: dra repair start {card.uuid}")
    world.request(card)
    world.until(lambda: world.outcomes()[-1] == "Returned")


def test_deleting_a_record_returns_no_card_and_it_is_rebuilt():
    world = with_dead_card()
    (before,) = world.history()
    world.records.clear()
    world.settle("Failed NeedsReplacement")
    (after,) = world.history()
    assert (after.spec, after.status["attempts"]) == (before.spec, before.status["attempts"])
    assert world.held() == {"gpu-0"}


def test_after_a_restore_nothing_finished_runs_again_and_the_rules_are_adopted():
    world = with_dead_card()
    world.request(world.cards[1])
    world.settle("Failed NeedsReplacement", "Returned")
    world.schedule(world.cards[1])
    world.restore()
    for _ in range(10):
        world.run(1)
        assert world.held() == {"gpu-0"}
    assert (world.status["failed"], world.jobs, world.evictions) == (1, {}, [])
    world.drains.clear()
    world.run(8)
    assert (world.rules, world.status["failed"]) == ({}, 0)


@pytest.mark.parametrize("trigger", ["fault", "request"])
@pytest.mark.parametrize("has_maintenance", [True, False])
def test_a_restored_open_repair_goes_on_only_with_its_maintenance(trigger, has_maintenance):
    world = FleetWorld()
    card = world.cards[0]
    world.schedule(card)
    world.budget_open = False
    world.xid(card, 48, 45) if trigger == "fault" else world.request(card)
    world.run(10)
    if not has_maintenance:
        world.drains.clear()
        world.rules.clear()
    world.restore()
    world.budget_open = True
    world.settle("Returned" if has_maintenance else "Cancelled MaintenanceDeleted")
    assert len(world.evictions) == has_maintenance


def test_a_rule_that_is_restored_without_its_maintenance_stops_no_repair():
    world = FleetWorld()
    world.request(world.cards[0])
    world.run(5)
    assert world.held() == {"gpu-0"}
    world.drains.clear()
    world.restore()
    world.settle("Cancelled MaintenanceDeleted")
    world.xid(world.cards[0], 48)
    world.settle("Cancelled MaintenanceDeleted", "Returned")


@pytest.mark.parametrize("old", ["1", "true"])
def test_a_restored_confirmation_does_not_confirm_the_next_mass_fault(old):
    world = FleetWorld(3, massFaultShare="50%")
    world.confirm(old)
    for card in world.cards:
        world.xid(card, 48)
    world.run(10)
    assert (world.status["phase"], world.status["massFault"]["number"]) == ("Held", 2)


@pytest.mark.parametrize("is_repaired", [False, True])
def test_a_standby_latches_what_it_saw_unless_the_leader_has_dealt_with_it(is_repaired):
    world = FleetWorld()
    world.is_leading = False
    world.run(1)
    world.xid(world.cards[0], 48, 45)
    if is_repaired:
        standby = world.controller, world.store, world._stored
        world.is_leading = True
        world.restart()
        world.request(world.cards[0])
        world.settle("Returned")
        world.controller, world.store, world._stored = standby
    world.is_leading = True
    world.run(2)
    assert len(world.status.get("latched", ())) == (not is_repaired)


#: What the last release without DeviceRepairs stores of a repair.
RELEASED_KEYS = """
driver pool device node devices fault fromPods phase since message attempt hopeless
tested maintenance maintenanceUID podUID pendingReason holds uuid failedAt waitingSince run retests
void unhealthy revocable calledOff nodeSeen nodeDeletedAt driverPodUID repairedAt"""


def as_released(world):
    for item in world.status["repairs"]:
        for key in item.keys() - set(RELEASED_KEYS.split()):
            del item[key]
    for pod in world.jobs.values():
        pod["metadata"] |= {"labels": {"dragoman.internal/repair-policy": "p"}, "annotations": {}}
    world.restart()


@pytest.mark.parametrize("seconds", range(1, 29, 2))
def test_a_repair_of_the_last_release_is_adopted_with_no_pod_run_twice(seconds):
    world = FleetWorld(pauseClients=False)
    world.xid(world.cards[0], 48, 45)
    world.run(seconds, lambda _: "Succeeded")
    world.records.clear()
    as_released(world)
    world.until(lambda: world.outcomes() == ["Returned"], lambda _: "Succeeded")
    assert (len(world.resets), len(world.stopped), len(world.tested)) == (1, 1, 1)
    assert not world.violations


def test_a_verdict_survives_a_rollback_and_the_broken_uuid_is_taken_back():
    world = with_dead_card()
    new = world.replace(world.cards[0])
    world.repair()["uuid"] = new.uuid
    as_released(world)
    world.settle("Failed NeedsReplacement", "Returned")


# -- requests


@pytest.mark.parametrize("dry_run", [False, True])
def test_a_test_alone_returns_a_failed_card_that_was_mended(dry_run):
    world = FleetWorld(maxFailed=0)
    card = world.cards[0]
    world.xid(card, 79, 45)
    world.settle("Failed NeedsReboot")
    world.change(dryRun=dry_run)
    world.request(card, testOnly=True, ignoreDryRun=dry_run)
    world.settle("Failed NeedsReboot", "Failed NeedsReboot")
    world.broken.clear()
    world.request(card, testOnly=True, ignoreDryRun=dry_run)
    world.settle("Failed NeedsReboot", "Failed NeedsReboot", "Returned")
    assert (world.resets, world.drains, world.asking()) == ([], {}, [])


def test_a_template_that_was_just_deleted_stops_the_drain():
    world = FleetWorld()
    world.templates = ()
    world.request(world.cards[0])
    world.run(15)
    assert (world.status["phase"], world.drains) == ("Refused", {})
    assert "waits: no new repair starts" in world.status["details"][0]


def test_the_advice_after_a_failed_reset_does_not_skip_the_reset():
    world = FleetWorld(pauseClients=False)
    world.xid(world.cards[0], 48)
    world.settle("Failed RepairFailed")
    assert f"run: dra repair start {world.cards[0].uuid}; " in world.repair()["message"]


def test_a_failed_test_by_hand_does_not_lift_a_verdict():
    world = with_dead_card()
    world.request(world.cards[0], testOnly=True)
    world.settle("Failed NeedsReplacement", "Failed NeedsReplacement")
    world.reboot("node")
    world.run(20)
    assert world.held() == {"gpu-0"}


def test_a_request_waits_for_the_brake_and_the_budget_and_causes_no_relapse():
    world = FleetWorld(maxUnavailable=0)
    card = world.cards[0]
    world.schedule(card)
    world.request(card)
    world.settle("Pending")
    assert world.history()[0].status["message"] == "held back by maxUnavailable"
    world.budget_open = False
    world.change(maxUnavailable=1)
    world.settle("Draining")
    world.budget_open = True
    world.settle("Returned")
    world.xid(card, 48)
    world.settle("Returned", "Returned")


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
    world = FleetWorld(**policy)
    world.schedule(world.cards[0])
    world.request(world.cards[0], **spec)
    world.settle("Refused")
    assert text in world.history()[0].status["message"]
    assert not world.created


@pytest.mark.parametrize("text", ["n" * 200, "a:b/c", "…", "-a-"])
def test_any_name_gives_a_valid_label(text):
    value = device_repair.label_value(text)
    assert len(value) <= 63
    assert (value[0] + value[-1]).isalnum()
    assert value.isascii()

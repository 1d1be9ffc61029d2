"""A reboot belongs to a node: it counts once, and condemns no sound card."""

import pytest

from dra_core.repair import repair_steps
from dra_core.repair.repair_policy import Policy
from dra_core.repair.repair_states import Remedy
from dra_testing.repair.alert_simulation import MonitoredWorld
from dra_testing.repair.fleet_simulation import DAY, HOUR, FleetWorld


def lose(world, card):
    world.xid(card, 79)
    world.wait(60)


def boot(world, seconds=300):
    world.boot("node")
    world.wait(seconds)


@pytest.mark.parametrize(
    ("times", "gap", "reason"), [(2, 300, "Relapse"), (3, DAY, "RepeatedFaults")]
)
@pytest.mark.variation(keep=1)
def test_only_the_lost_card_has_a_history(times, gap, reason):
    world = MonitoredWorld()
    lost = world.cards[1]
    for _ in range(times):
        lose(world, lost)
        assert world.asking() == ["node"]
        boot(world, gap)
    assert world.awaited() == {lost: "vendor"}
    assert world.held() == {"gpu-1"}
    assert f"Failed {reason}" in world.outcomes()
    assert {record.uuid for record in world.history() if record.is_fault} == {lost.uuid}
    assert (world.resets, world.violations) == ([], [])

    lose(world, lost)
    assert not world.asking(), "a card that is lost after each boot starts no loop"
    assert list(world.awaited().values()) == ["person", "vendor", "person"]


@pytest.mark.variation
def test_a_node_that_loses_one_card_after_the_other_calls_a_person():
    world = MonitoredWorld()
    for card in world.cards[:2]:
        lose(world, card)
        boot(world, 2 * HOUR)
    lose(world, world.cards[2])
    assert len(world.reboot_requests) == 2
    assert set(world.awaited().values()) == {"person"}
    assert "the node has needed 3 reboots in 30 days" in world.status["message"]
    boot(world)
    assert not world.held()


@pytest.mark.variation
def test_a_card_that_is_lost_again_in_its_test_takes_no_neighbour_to_the_vendor():
    world = MonitoredWorld(maxFailed=8)
    lose(world, world.cards[0])
    world.boot("node")
    world.until(lambda: world.tested)
    world.xid(world.cards[0], 79)
    world.wait(2 * HOUR)
    assert list(world.awaited().values()) == ["vendor", "person", "person"]
    assert len(world.reboot_requests) == 1


@pytest.mark.parametrize("max_nodes", [None, 1])
@pytest.mark.variation
def test_a_node_that_waits_for_its_reboot_stops_no_other_repair(max_nodes):
    world = MonitoredWorld(nodes=("a", "b"), max_rebooting_nodes=max_nodes)
    lose(world, world.cards[0])
    assert list(world.awaited().values()) == ["reboot" if max_nodes else "person"] * 3
    world.xid(world.cards[3], 48)
    world.wait(600)
    assert (world.resets, world.outcomes()[-1]) == ([world.cards[3]], "Returned")


@pytest.mark.variation
def test_many_such_nodes_stop_further_drains():
    world = MonitoredWorld(nodes=("a", "b", "c"), maxUnavailable=1, maxFailed=1)
    spared = world.schedule(world.cards[7])
    for card in world.cards[::3]:
        lose(world, card)
    assert (world.status["phase"], world.status["failed"]) == ("Braking", 6)
    assert spared in world.pods_on


@pytest.mark.parametrize("gap", [0, 600], ids=["at once", "one after the other"])
@pytest.mark.variation(keep=1)
def test_shares_count_cards_and_only_one_node_exceeds_them(gap):
    """Of 20 cards, the shares allow 2 and 4."""
    world = MonitoredWorld(4, nodes=tuple("abcde"), maxUnavailable="10%", maxFailed="20%")
    for card in world.cards[::4]:
        world.xid(card, 79)
        world.wait(gap)
    world.wait(120)
    assert sorted(item["node"] for item in world.status["repairs"]) == list("aaaabbbbc")
    assert "allows 2 cards out of service, and counts 2; 9 are out" in world.status["message"]
    assert "maxFailed sets aside 4 of 9 Failed cards" in world.status["message"]


@pytest.mark.variation
def test_nodes_whose_flags_come_late_do_not_all_exceed_a_share():
    world = MonitoredWorld(4, nodes=tuple("abcde"), maxUnavailable="15%", maxFailed=0)
    for card in world.cards[:12:4]:
        world.xid(card, 79)
    world.flagged.clear()
    world.wait(60)
    world.flagged |= set("abc")
    world.wait(60)
    assert sorted(item["node"] for item in world.status["repairs"]) == list("aaaabc")


@pytest.mark.parametrize("limit", [1, "10%"])
@pytest.mark.variation(keep=1)
def test_a_dry_run_names_all_cards_that_would_be_drained_at_once(limit):
    world = MonitoredWorld(nodes=("a", "b"), dryRun=True, maxUnavailable=limit)
    lose(world, world.cards[0])
    lose(world, world.cards[3])
    named = {text.partition(":")[0] for text in world.status["details"] if "would be" in text}
    assert len(named) == 3
    world.change(dryRun=False)
    world.until(lambda: world.status["repairs"])
    assert {"{driver}/{pool}/{device}".format(**r) for r in world.status["repairs"]} == named


@pytest.mark.parametrize("brake", [{"dryRun": True}, {"maxUnavailable": 0}])
@pytest.mark.variation(keep=1)
def test_a_card_that_only_shared_the_flag_of_an_earlier_boot_keeps_its_pod(brake):
    world = MonitoredWorld(4, **brake)
    lost, faulty, *sound = world.cards
    world.xid(faulty, 48)
    world.wait(30)
    lose(world, lost)
    boot(world, HOUR)
    pods = [world.schedule(card) for card in sound]
    world.change(dryRun=False, maxUnavailable=1)
    world.wait(HOUR)
    assert {record.uuid for record in world.history()} == {lost.uuid, faulty.uuid}
    assert all(pod in world.pods_on for pod in pods)
    assert (world.held(), world.status["latched"], world.reboot_requests) == (set(), [], [])


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.variation
def test_with_no_room_at_all_only_an_open_request_for_a_reboot_stands(is_open):
    world = MonitoredWorld()
    world.schedule(world.cards[0])
    world.budget_open = is_open
    world.xid(world.cards[0], 79)
    world.wait(60)
    world.change(maxUnavailable=0)
    world.budget_open = True
    world.wait(600)
    assert world.asking() == ["node"] * is_open
    assert set(world.awaited().values()) == {"reboot" if is_open else "person"}
    world.change(maxUnavailable=1)
    world.until(world.asking)


def test_a_card_that_had_failed_its_test_gets_one_after_a_boot():
    world = MonitoredWorld(1)
    (card,) = world.cards

    def job(name):
        return "Failed" if world.tested.get(name) is card else world.works(name)

    def tests():
        return list(world.tested.values()).count(card)

    world.xid(card, 48)
    world.wait(HOUR, job)
    assert world.outcomes() == ["Failed TestFailed"]
    # Also if a lost neighbour has given it another reason meanwhile.
    policy = Policy.read(world.policy)
    flagged = repair_steps.escalate(policy.repairs[0], Remedy.REBOOT, "the flag", world.now())
    booted = repair_steps.after_boot(flagged, policy.spec, "another boot", world.now())
    assert booted.attempt.retests == repair_steps.RETESTS_AFTER_BOOT
    before = tests()
    world.boot("node")
    world.wait(HOUR, job)
    assert (tests() - before, world.awaited()) == (1, {card: "person"})


@pytest.mark.parametrize(("nodes", "phase"), [("a", "Watching"), ("abc", "Held")])
def test_one_node_is_no_mass_fault_and_most_nodes_are(nodes, phase):
    world = MonitoredWorld(nodes=tuple(nodes), massFaultShare="50%")
    for card in world.cards[::3]:
        world.xid(card, 79)
    world.wait(60)
    assert world.status["phase"] == phase
    assert world.asking() == ([] if phase == "Held" else ["a"])


@pytest.mark.parametrize("spec", [{"maxUnavailable": 0}, {"dryRun": True}])
@pytest.mark.variation
def test_a_policy_that_may_evict_nobody_asks_for_no_reboot(spec):
    world = MonitoredWorld(**spec)
    for card in world.cards:
        world.schedule(card)
    lose(world, world.cards[0])
    assert (world.evictions, world.conditions) == ([], {})


@pytest.mark.variation
def test_no_reboot_is_asked_for_while_a_budget_blocks_a_drain_on_the_node():
    world = MonitoredWorld()
    world.schedule(world.cards[0])
    world.budget_open = False
    lose(world, world.cards[0])
    assert "not asked to reboot before gpu-0 is drained" in str(world.status["details"])
    assert set(world.awaited().values()) == {"reboot"}
    world.wait(HOUR)
    assert set(world.awaited().values()) == {"person"}
    assert not world.conditions
    world.budget_open = True
    world.until(world.asking)
    assert world.cards[0].uuid in world.conditions["node"]["message"]


@pytest.mark.variation
def test_a_repair_that_waits_beside_a_condemned_lost_card_asks_for_one_reboot():
    world = FleetWorld(maxFailed=2)
    dead, faulty = world.cards
    world.dead.add(dead)
    world.xid(dead, 48)
    world.wait(120)
    lose(world, dead)
    assert not world.asking()
    world.xid(faulty, 48)
    world.until(world.asking)
    world.boot("node")
    world.broken.add(faulty)
    world.until(lambda: world.live("test"))
    world.xid(dead, 79)
    world.wait(HOUR)
    assert len(world.reboot_requests) == 1
    assert world.metric("repairs_failed", waits_for="person") == 1


@pytest.mark.parametrize(
    ("client", "pause"), [("exporter", True), ("plugin", True), ("plugin", False)]
)
@pytest.mark.variation
def test_a_client_that_cannot_be_killed_asks_for_a_reboot(client, pause):
    world = FleetWorld(pauseClients=pause)
    world.unkillable.add(("node", client))
    world.xid(world.cards[0], 119)
    world.wait(HOUR, job=lambda _: "Succeeded")
    assert (world.outcomes(), world.asking()) == (["Failed NeedsReboot"], ["node"])
    boot(world)
    assert world.outcomes() == ["Returned"]


@pytest.mark.variation
def test_a_client_that_only_a_finalizer_keeps_asks_for_none():
    world = FleetWorld()
    world.stop_seconds = DAY
    world.xid(world.cards[0], 48)
    world.wait(HOUR)
    assert not world.conditions


@pytest.mark.parametrize("limit", [0, 1], ids=["only latched", "in repair"])
@pytest.mark.variation
def test_a_card_that_is_missing_after_the_boot_goes_to_the_vendor(limit):
    world = MonitoredWorld(maxUnavailable=limit)
    lost = world.cards[2]
    lose(world, lost)
    lost.published = False
    boot(world)
    world.change(maxUnavailable=1)
    world.wait(2 * HOUR)
    assert (world.awaited(), world.held(), world.resets) == ({lost: "vendor"}, set(), [])


@pytest.mark.variation
def test_a_test_that_fails_just_after_the_boot_is_repeated():
    world = MonitoredWorld()
    world.cuda_seconds = 150
    lose(world, world.cards[0])
    boot(world, HOUR)
    assert (world.outcomes(), world.violations) == (["Returned"] * 3, [])
    assert world.metric("repairs_finished_total", result="failed") == 0


@pytest.mark.variation
def test_a_test_that_keeps_failing_after_the_boot_calls_a_person():
    world = MonitoredWorld(1)
    world.cuda_seconds = DAY
    lose(world, world.cards[0])
    boot(world, 3 * HOUR)
    assert (len(world.tested), world.held()) == (5, {"gpu-0"})
    assert list(world.awaited().values()) == ["person"]


@pytest.mark.variation
def test_a_failed_test_alone_calls_a_person():
    world = MonitoredWorld()
    world.xid(world.cards[0], 48)
    world.wait(HOUR, job=lambda name: "Failed" if name in world.tested else world.works(name))
    assert world.outcomes() == ["Failed TestFailed"]
    assert list(world.awaited().values()) == ["person"]


@pytest.mark.variation
def test_an_xid_that_is_read_again_after_the_pause_is_the_same_fault():
    world = MonitoredWorld()
    world.xid(world.cards[0], 120)
    world.wait(HOUR)
    assert (world.outcomes(), len(world.resets)) == (["Returned"], 1)


@pytest.mark.variation
def test_a_card_without_metrics_only_keeps_the_driver_from_being_stopped():
    world = MonitoredWorld()
    silent, faulty, _ = world.cards
    world.schedule(silent)
    world.lost.add(silent)
    world.xid(faulty, 48)
    world.wait(HOUR)
    assert (world.stopped, world.evictions, world.conditions) == ([], [], {})
    assert world.awaited() == {faulty: "person"}
    world.lost.clear()
    world.wait(HOUR)
    assert world.outcomes() == ["Returned"]

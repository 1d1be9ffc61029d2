"""A reboot belongs to a node: it counts once, and condemns no sound card."""

import pytest

from dra_testing.fleet_world import DAY, HOUR, FleetWorld
from dra_testing.monitored_world import MonitoredWorld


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
    world = MonitoredWorld(nodes=("a", "b", "c"))
    spared = world.schedule(world.cards[7])
    for card in world.cards[::3]:
        lose(world, card)
    assert (world.status["phase"], world.status["failed"]) == ("Braking", 6)
    assert spared in world.pods_on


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

"""No driver is stopped that could not start again, and a lost card asks for its reboot."""

import pytest

from dra_testing.repair.card_simulation import XID
from dra_testing.repair.fleet_simulation import HOUR, FleetWorld
from dra_testing.repair.repair_simulation import copied

pytestmark = pytest.mark.variation


@pytest.mark.parametrize("is_cured_by_boot", [True, False])
@pytest.mark.parametrize("max_nodes", [None, 1])
def test_the_neighbour_of_a_lost_card_is_drained_and_waits_for_the_boot(
    max_nodes, is_cured_by_boot
):
    world = FleetWorld(3, maxFailed=2, max_rebooting_nodes=max_nodes)
    lost, faulty, _ = world.cards
    pod = world.schedule(faulty)
    world.xid(lost, 79)
    world.xid(faulty, 74)
    world.wait(3 * HOUR)
    assert world.outcomes() == ["Failed NeedsReboot", "Failed PauseFailed"]
    assert (world.stopped, world.evictions) == ([], [pod])
    assert world.metric("repairs_failed", waits_for="reboot" if max_nodes else "person") == 2
    world.boot("node")
    if not is_cured_by_boot:
        world.broken.add(faulty)
    world.settle("Returned", "Returned")
    assert world.resets == ([] if is_cured_by_boot else [faulty])


@pytest.mark.parametrize("pause", [True, False])
@pytest.mark.parametrize("kept", ["repairs", "latched", "only its taint"])
def test_the_lost_card_of_another_policy_counts_too(kept, pause):
    world = FleetWorld(pauseClients=pause)
    world.xid(world.cards[0], *(79, 45) if kept in ("repairs", "latched") else (79,))
    world.settle("Failed NeedsReboot")
    other = copied(world.policy)
    world.other_policies.append(other | {"status": {kept: other["status"].get(kept)}})
    del world.policy["status"]
    world.records.clear()
    world.drains.clear()
    world.change(when={"taints": [{"key": XID, "values": ["74"]}], "for": "0s"})
    world.restart()
    world.xid(world.cards[1], 74)
    world.wait(HOUR)
    assert (world.stopped, world.resets) == ([], [])
    assert "not stopped before node node reboots for gpu-0" in world.repair()["message"]


def test_a_lost_card_that_may_ask_for_no_reboot_keeps_the_driver_too():
    world = FleetWorld()
    world.xid(world.cards[0], 48)
    world.settle("Returned")
    world.xid(world.cards[0], 79, 45)
    world.run(2)
    world.xid(world.cards[1], 48)
    world.settle("Returned", "Failed Relapse", "Failed PauseFailed")
    assert len(world.stopped) == 3


def test_a_card_that_is_lost_in_mid_pause_saves_the_driver():
    world = FleetWorld()
    world.xid(world.cards[0], 48)
    world.until(lambda: world.stopped)
    world.xid(world.cards[1], 79)
    world.settle("Failed PauseFailed", "Failed NeedsReboot")
    assert "plugin" not in [name for name, _ in world.stopped]


@pytest.mark.parametrize("ground", ["hanging", "lost_by_reset"])
def test_a_reset_that_hangs_or_loses_its_card_asks_for_a_reboot(ground):
    world = FleetWorld(maxUnavailable=2)
    getattr(world, ground).add(world.cards[0])
    for card in world.cards:
        world.xid(card, 119)
    world.wait(600)
    assert world.outcomes() == ["Failed NeedsReboot", "Failed PauseFailed"]
    assert world.asking() == ["node"]
    world.boot("node")
    world.settle("Returned", "Returned")
    assert (len(world.reboot_requests), len(world.resets)) == (1, 1)


def test_a_dry_run_asks_for_no_reboot_of_a_reset_that_hangs():
    world = FleetWorld()
    world.hanging.add(world.cards[0])
    world.xid(world.cards[0], 119)
    world.until(lambda: world.resets)
    world.change(dryRun=True)
    world.wait(HOUR)
    assert not world.conditions


def test_a_lost_card_whose_slices_go_before_its_repair_asks_for_the_reboot():
    world = FleetWorld(maxUnavailable=0)
    world.schedule(world.cards[1])
    world.xid(world.cards[0], 79)
    world.run(9)
    world._wiped.add("node")
    world.run(5)
    assert "dismiss" not in str(world.status["details"])
    world.change(maxUnavailable=1)
    world.settle("Failed NeedsReboot")
    assert (world.asking(), "dismiss" in str(world.status["details"])) == (["node"], False)
    world.boot("node")
    world.settle("Returned")


@pytest.mark.parametrize(
    ("xids", "outcome"), [((79,), "Refused"), ((79, 45), "Failed NeedsReboot")]
)
def test_a_test_by_hand_leaves_the_request_and_the_driver_alone(xids, outcome):
    world = FleetWorld()
    world.xid(world.cards[0], *xids)
    world.settle("Failed NeedsReboot")
    assert "reboot node node" in world.repair()["message"]
    world.request(world.cards[0], testOnly=True)
    world.settle("Failed NeedsReboot", outcome)
    assert (world.asking(), len(world.reboot_requests), world.stopped) == (["node"], 1, [])
    world.boot("node")
    world.wait(HOUR)
    assert not world.drains


def test_a_node_without_slices_after_its_reboot_needs_no_second_one():
    world = FleetWorld()
    world.xid(world.cards[0], 79)
    world.until(world.asking)
    world.crashing.add(("node", "plugin"))
    world.boot("node")
    world.wait(3 * HOUR)
    assert "the driver does not publish the device" in world.repair()["message"]
    world.crashing.clear()
    world.settle("Returned")
    assert len(world.reboot_requests) == 1


LOST = "gpu.nvidia.com/gpu-lost"


def lose_with_alert(world, card):
    world.lost.add(card)
    world.broken.add(card)
    world.alert(card, needs="reboot")


def with_gpu_lost(cards=3, **spec):
    world = FleetWorld(cards, **{"maxUnavailable": 8, "maxFailed": 8} | spec)
    when = copied(world.policy["spec"]["when"])
    when["taints"].append({"key": LOST, "effects": ["NoSchedule"], "needs": "Reboot"})
    world.change(when=when)
    world.run(1)
    return world


def gpu_lost(world, card):
    world.lost.add(card)
    for other in world.cards:
        if other.node == card.node:
            world.fail(other, key=LOST, value="")
    world.wait(60)


@pytest.mark.parametrize("which", [0, 1])
def test_alert_of_lost_card_without_slices_asks(which):
    world = FleetWorld(recipe="nvidia-alerts", maxUnavailable=2)
    world.reset_seconds = 40
    world.alert(world.cards[0])
    world.until(lambda: world.outcomes() == ["Restarting"])
    lose_with_alert(world, world.cards[which])
    world.wait(120)
    assert world.asking()
    world.alerts.clear()
    world.boot("node")
    world.wait(HOUR)
    assert not world.drains


@pytest.mark.parametrize("max_failed", [0, 1])
def test_neighbour_does_not_keep_the_lost_card_from_asking(max_failed):
    world = FleetWorld(2, nodes=("a", "b"), maxUnavailable=1, maxFailed=max_failed)
    if max_failed:
        world.dead.add(world.cards[2])
        world.xid(world.cards[2], 48)
        world.wait(100)
    world.xid(world.cards[0], 74)
    world.run(1)
    world.xid(world.cards[1], 79)
    world.wait(HOUR)
    assert world.asking() == ["a"]
    world.boot("a")
    world.broken.add(world.cards[0])
    world.wait(HOUR)
    assert world.outcomes().count("Returned") == 2
    assert len(world.reboot_requests) == 1


def test_gpu_lost_neighbour_is_reset_if_its_test_fails():
    world = with_gpu_lost()
    world.xid(world.cards[1], 74)
    gpu_lost(world, world.cards[0])
    world.boot("node")
    world.broken.add(world.cards[1])
    world.wait(HOUR)
    assert not world.drains


@pytest.mark.parametrize(("times", "gap"), [(2, 600), (3, 2 * HOUR)])
def test_gpu_lost_condemns_no_sound_card(times, gap):
    world = with_gpu_lost()
    for _ in range(times):
        gpu_lost(world, world.cards[0])
        world.boot("node")
        world.wait(gap)
    assert world.held() == set()
    assert len(world.reboot_requests) == times - 1


def test_card_lost_in_reset_asks_though_its_node_was_cut_off():
    world = FleetWorld()
    world.lost_by_reset.add(world.cards[0])
    world.xid(world.cards[0], 119)
    world.until(lambda: world.resets)
    world.down.add("node")
    world.wait(HOUR)
    world.down.clear()
    world.wait(600)
    assert world.asking()


@pytest.mark.parametrize("absent", ["operator", "dry run", "node"])
@pytest.mark.parametrize("pause", [True, False])
def test_late_exit_code_from_before_the_boot_asks_for_none(absent, pause):
    world = FleetWorld(pauseClients=pause)
    world.xid(world.cards[0], 119)
    world.until(lambda: world.resets)
    name = world.live("repair")[0]["metadata"]["name"]
    world.is_operator_up = absent != "operator"
    world.change(dryRun=absent == "dry run")
    if absent == "node":
        world.down.add("node")
        world.wait(2 * HOUR)
    world._end(name, (75, "the GPU has fallen off the bus"))
    world.boot("node")
    world.wait(100)
    world.is_operator_up = True
    world.change(dryRun=False)
    world.restart()
    world.wait(HOUR)
    assert (world.outcomes(), world.asking()) == (["Returned"], [])


@pytest.mark.parametrize("lingers", [30, 300])
def test_late_end_of_alert_after_the_boot(lingers):
    world = FleetWorld(recipe="nvidia-alerts", maxFailed=2)
    lose_with_alert(world, world.cards[0])
    world.alert(world.cards[1])
    world.wait(100)
    world.boot("node")
    world.broken.add(world.cards[1])
    world.wait(lingers)
    world.alerts.clear()
    world.wait(HOUR)
    assert (world.outcomes(), len(world.reboot_requests)) == (["Returned"] * 2, 1)


def test_a_restore_does_not_forget_that_a_failed_card_is_lost():
    world = FleetWorld(3, maxFailed=2)
    dead, faulty, _ = world.cards
    world.dead.add(dead)
    world.xid(dead, 48)
    world.settle("Failed NeedsReplacement")
    world.run(30)
    world.stopped.clear()
    for xid in (79, 45):
        world.xid(dead, xid)
        world.run(5)
    world.restore()
    world.xid(faulty, 48)
    world.settle("Failed NeedsReplacement", "Failed PauseFailed")
    assert world.stopped == []
    world.boot("node")
    world.settle("Failed NeedsReplacement", "Returned")


@pytest.mark.parametrize(
    ("max_failed", "waiting", "set_aside"),
    [(0, "4 repairs", "0 of 1 Failed card"), (1, "3 repairs", "1 of 2 Failed cards")],
)
def test_a_braking_policy_says_what_waits_and_what_counts(max_failed, waiting, set_aside):
    world = FleetWorld(1, nodes=tuple("abcdefghij"), maxUnavailable=1, maxFailed=max_failed)
    for card in world.cards[:5]:
        world.xid(card, 79)
    world.until(lambda: world.status["failed"] == max_failed + 1)
    assert world.status["message"] == (
        f"maxUnavailable keeps {waiting} from starting: it allows 1 card out of service, and "
        f"counts 1; maxFailed sets aside {set_aside}"
    )

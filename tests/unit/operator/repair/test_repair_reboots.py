"""Faults that no reset cures: the request for a reboot, and the test after it."""

import copy

import pytest

from dra_testing.repair.fleet_simulation import FleetWorld


@pytest.mark.parametrize("source", ["taint", "exit code"])
def test_a_fault_asks_for_one_reboot_and_the_card_is_tested_afterwards(source):
    world = FleetWorld()
    card = world.cards[0]
    world.wedged.add(card)
    world.xid(card, 79 if source == "taint" else 48)
    world.settle("Failed NeedsReboot")
    assert world.asking() == ["node"]
    assert card.uuid in world.conditions["node"]["message"]
    world.restart()
    world.reboot("node")
    world.settle("Returned")
    assert len(world.resets) == (source == "exit code")
    assert (world.asking(), len(world.reboot_requests), world.drains) == ([], 1, {})


@pytest.mark.parametrize(("retest", "outcome"), [(True, "TestFailed"), (False, "Rebooted")])
def test_a_fault_that_outlasts_its_reboot_asks_for_no_second_one(retest, outcome):
    world = FleetWorld(retestAfterReboot=retest)
    world.xid(world.cards[0], 79)
    world.settle("Failed NeedsReboot")
    world.reboot("node")
    world.xid(world.cards[0], 79)
    world.settle(f"Failed {outcome}")
    world.restore()
    world.run(20)
    assert (world.asking(), len(world.reboot_requests)) == ([], 1)


def test_a_backup_from_the_test_after_a_reboot_asks_for_no_second_one():
    world = FleetWorld()
    world.xid(world.cards[0], 79)
    world.settle("Failed NeedsReboot")
    world.reboot("node")
    world.until(lambda: world.tested)
    world.xid(world.cards[0], 79)
    world.restore()
    world.run(30)
    assert (world.asking(), len(world.reboot_requests)) == ([], 1)


@pytest.mark.variation
@pytest.mark.parametrize("seconds_after_restore", [0, 1, 5])
def test_a_reboot_around_a_restore_is_not_asked_for_again(seconds_after_restore):
    world = FleetWorld()
    world.xid(world.cards[0], 79)
    world.settle("Failed NeedsReboot")
    world.run(5)
    world.restore()
    world.run(seconds_after_restore)
    world.reboot("node")
    world.settle("Returned")
    assert len(set(world.reboot_requests)) == 1


def test_nodes_have_their_own_limit_across_policies():
    world = FleetWorld(1, nodes=("a", "b"))
    world.xid(world.cards[0], 79)
    world.settle("Failed NeedsReboot")
    other = copy.deepcopy(world.policy)
    other["status"]["repairs"][0] |= {"node": "b", "since": "2025-01-01T00:00:00Z"}
    world.other_policies.append(other)
    world.restart()
    world.run(8)
    assert world.asking() == ["a"]
    world.reboot("a")
    world.run(8)
    assert (world.asking(), world.violations) == (["b"], [])


@pytest.mark.parametrize("how", ["by hand", "dry run", "policy deleted"])
def test_the_request_is_withdrawn(how):
    world = FleetWorld()
    world.xid(world.cards[0], 79, 45)
    world.until(world.asking)
    if how == "by hand":
        world.drains.clear()
    elif how == "dry run":
        world.change(dryRun=True)
    else:
        world.delete_policy()
    world.restart()
    world.run(10)
    assert not world.asking()


@pytest.mark.parametrize(
    "options", [{"dryRun": True}, {"massFaultShare": "50%"}, {"max_rebooting_nodes": None}]
)
def test_no_reboot_is_asked_for(options):
    world = FleetWorld(1, nodes=("a", "b", "c"), **options)
    for card in world.cards:
        world.xid(card, 79)
    world.run(3)
    world.confirm(1)
    world.run(25)
    assert not world.conditions
    assert "dryRun" in options or "Failed NeedsReboot" in world.outcomes()


@pytest.mark.variation
@pytest.mark.parametrize("reason", ["NeedsReplacement", "Relapse", "RepeatedFaults"])
def test_a_condemned_card_asks_for_no_reboot_and_no_boot_returns_it(reason):
    window = "1h" if reason == "Relapse" else "0s"
    world = FleetWorld(relapseWindow=window, repeatedFaults={"count": 2, "days": 30})
    card = world.cards[0]
    before = ["Returned"]
    if reason == "NeedsReplacement":
        world.dead.add(card)
        before = []
    world.xid(card, 64)
    world.settle(*before or [f"Failed {reason}"])
    world.xid(card, 79)
    world.settle(*before, f"Failed {reason}")
    world.reboot("node")
    world.run(10)
    world.restore()
    world.run(10)
    world.reboot("node")
    world.run(20)
    assert (world.outcomes()[-1], world.held()) == (f"Failed {reason}", {"gpu-0"})
    assert not world.conditions


@pytest.mark.variation
@pytest.mark.parametrize(("xid", "is_cured"), [(48, True), (48, False), (79, True)])
def test_after_a_reboot_a_latched_card_is_tested_before_it_is_reset(xid, is_cured):
    world = FleetWorld(maxUnavailable=0, attempts=1)
    card = world.cards[0]
    world.xid(card, xid)
    world.run(5)
    world.reboot("node")
    if not is_cured:
        world.broken.add(card)
    world.change(maxUnavailable=1)
    world.settle("Returned")
    (attempt,) = world.history()[0].status["attempts"]
    roles = [pod["role"] for pod in attempt["pods"]]
    assert roles == (["test"] if is_cured else ["test", "repair", "test"])
    assert not world.conditions

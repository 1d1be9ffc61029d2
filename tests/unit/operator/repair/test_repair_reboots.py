"""Faults that no reset cures: the request for a reboot, and the test after it."""

import copy

import pytest

from dra_testing.repair.fleet_simulation import FleetSimulation
from dra_testing.repair.xids import (
    DOUBLE_BIT_ECC_ERROR,
    FALLEN_OFF_THE_BUS,
    PREEMPTIVE_CLEANUP,
    ROW_REMAPPING_FAILURE,
)


@pytest.mark.parametrize("source", ["taint", "exit code"])
def test_a_fault_asks_for_one_reboot_and_the_card_is_tested_afterwards(source):
    cluster = FleetSimulation()
    card = cluster.cards[0]
    cluster.wedged.add(card)
    cluster.report_xid(card, FALLEN_OFF_THE_BUS if source == "taint" else DOUBLE_BIT_ECC_ERROR)
    cluster.run_until_outcomes("Failed NeedsReboot")
    assert cluster.nodes_needing_reboot() == ["node"]
    assert card.uuid in cluster.conditions["node"]["message"]
    cluster.restart()
    cluster.reboot("node")
    cluster.run_until_outcomes("Returned")
    assert len(cluster.resets) == (source == "exit code")
    assert (cluster.nodes_needing_reboot(), len(cluster.reboot_requests), cluster.drains) == (
        [],
        1,
        {},
    )


@pytest.mark.parametrize(("retest", "outcome"), [(True, "TestFailed"), (False, "Rebooted")])
def test_a_fault_that_outlasts_its_reboot_asks_for_no_second_one(retest, outcome):
    cluster = FleetSimulation(retestAfterReboot=retest)
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.run_until_outcomes("Failed NeedsReboot")
    cluster.reboot("node")
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.run_until_outcomes(f"Failed {outcome}")
    cluster.restore()
    cluster.run(20)
    assert (cluster.nodes_needing_reboot(), len(cluster.reboot_requests)) == ([], 1)


def test_a_backup_from_the_test_after_a_reboot_asks_for_no_second_one():
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.run_until_outcomes("Failed NeedsReboot")
    cluster.reboot("node")
    cluster.until(lambda: cluster.tested)
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.restore()
    cluster.run(30)
    assert (cluster.nodes_needing_reboot(), len(cluster.reboot_requests)) == ([], 1)


@pytest.mark.slow
@pytest.mark.parametrize("seconds_after_restore", [0, 1, 5])
def test_a_reboot_around_a_restore_is_not_asked_for_again(seconds_after_restore):
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.run_until_outcomes("Failed NeedsReboot")
    cluster.run(5)
    cluster.restore()
    cluster.run(seconds_after_restore)
    cluster.reboot("node")
    cluster.run_until_outcomes("Returned")
    assert len(set(cluster.reboot_requests)) == 1


def test_nodes_have_their_own_limit_across_policies():
    cluster = FleetSimulation(1, nodes=("a", "b"))
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.run_until_outcomes("Failed NeedsReboot")
    other = copy.deepcopy(cluster.policy)
    other["status"]["repairs"][0] |= {"node": "b", "since": "2025-01-01T00:00:00Z"}
    cluster.other_policies.append(other)
    cluster.restart()
    cluster.run(8)
    assert cluster.nodes_needing_reboot() == ["a"]
    cluster.reboot("a")
    cluster.run(8)
    assert (cluster.nodes_needing_reboot(), cluster.violations) == (["b"], [])


@pytest.mark.parametrize("how", ["by hand", "dry run", "policy deleted"])
def test_the_request_is_withdrawn(how):
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS, PREEMPTIVE_CLEANUP)
    cluster.until(cluster.nodes_needing_reboot)
    if how == "by hand":
        cluster.drains.clear()
    elif how == "dry run":
        cluster.change(dryRun=True)
    else:
        cluster.delete_policy()
    cluster.restart()
    cluster.run(10)
    assert not cluster.nodes_needing_reboot()


@pytest.mark.parametrize(
    "options", [{"dryRun": True}, {"massFaultShare": "50%"}, {"max_rebooting_nodes": None}]
)
def test_no_reboot_is_asked_for(options):
    cluster = FleetSimulation(1, nodes=("a", "b", "c"), **options)
    for card in cluster.cards:
        cluster.report_xid(card, FALLEN_OFF_THE_BUS)
    cluster.run(3)
    cluster.confirm(1)
    cluster.run(25)
    assert not cluster.conditions
    assert "dryRun" in options or "Failed NeedsReboot" in cluster.outcomes()


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["NeedsReplacement", "Relapse", "RepeatedFaults"])
def test_a_condemned_card_asks_for_no_reboot_and_no_boot_returns_it(reason):
    window = "1h" if reason == "Relapse" else "0s"
    cluster = FleetSimulation(relapseWindow=window, repeatedFaults={"count": 2, "days": 30})
    card = cluster.cards[0]
    before = ["Returned"]
    if reason == "NeedsReplacement":
        cluster.dead.add(card)
        before = []
    cluster.report_xid(card, ROW_REMAPPING_FAILURE)
    cluster.run_until_outcomes(*before or [f"Failed {reason}"])
    cluster.report_xid(card, FALLEN_OFF_THE_BUS)
    cluster.run_until_outcomes(*before, f"Failed {reason}")
    cluster.reboot("node")
    cluster.run(10)
    cluster.restore()
    cluster.run(10)
    cluster.reboot("node")
    cluster.run(20)
    assert (cluster.outcomes()[-1], cluster.tainted_devices()) == (f"Failed {reason}", {"gpu-0"})
    assert not cluster.conditions


@pytest.mark.slow
@pytest.mark.parametrize(
    ("xid", "is_cured"),
    [(DOUBLE_BIT_ECC_ERROR, True), (DOUBLE_BIT_ECC_ERROR, False), (FALLEN_OFF_THE_BUS, True)],
)
def test_after_a_reboot_a_latched_card_is_tested_before_it_is_reset(xid, is_cured):
    cluster = FleetSimulation(maxUnavailable=0, attempts=1)
    card = cluster.cards[0]
    cluster.report_xid(card, xid)
    cluster.run(5)
    cluster.reboot("node")
    if not is_cured:
        cluster.broken.add(card)
    cluster.change(maxUnavailable=1)
    cluster.run_until_outcomes("Returned")
    (attempt,) = cluster.history()[0].status["attempts"]
    roles = [pod["role"] for pod in attempt["pods"]]
    assert roles == (["test"] if is_cured else ["test", "repair", "test"])
    assert not cluster.conditions

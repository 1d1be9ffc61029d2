"""Pods come first, then running repairs, then reboots, and then stopped repairs."""

import pytest

from dra_core.repair.repair_states import Phase, Reason
from dra_testing.repair import wait_cycles
from dra_testing.repair.fleet_simulation import HOUR
from dra_testing.repair.wait_cycles import CYCLES, fleet, repair_of, run_fairly
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR, FALLEN_OFF_THE_BUS


@pytest.mark.parametrize("cycle", CYCLES.values(), ids=CYCLES)
def test_no_repair_waits_for_ever(cycle):
    cluster = fleet(**cycle.options)
    cycle.history(cluster)
    run_fairly(cluster)
    wait_cycles.check_ended(cluster, cycle)


# -- pods


def test_a_pod_counts_for_max_terminating_until_it_is_overdue():
    cluster = fleet(pods_hang=True)
    wait_cycles.lose_card_with_seven_pods(cluster)
    cluster.wait(40)
    assert len(cluster.terminating) == 5
    cluster.wait(120)
    assert len(cluster.terminating) == 7


def test_a_manual_drain_still_counts_the_pods_that_hang():
    cluster = fleet(pods_hang=True, dryRun=True)
    wait_cycles.lose_card_with_seven_pods(cluster)
    cluster.hold(cluster.cards[0], evict=True)
    cluster.wait(HOUR)
    assert len(cluster.terminating) == 5


@pytest.mark.parametrize(
    "history", [wait_cycles.lose_card_with_seven_pods, wait_cycles.lose_card_before_it_has_a_rule]
)
def test_a_budget_still_holds_up_the_reboot(history):
    cluster = fleet(pods_hang=True)
    cluster.budget_open = False
    history(cluster)
    cluster.wait(3 * HOUR)
    assert cluster.evictions == []
    assert cluster.reboot_requests == []
    ((_, repair),) = cluster.out()
    assert "budget" in repair.message


def test_the_drain_of_a_vanished_card_spares_a_card_that_has_its_name():
    cluster = fleet()
    lost, neighbour, _ = cluster.cards
    cluster.budget_open = False
    wait_cycles.lose_card_before_it_has_a_rule(cluster)
    cluster.wait(30)
    cluster.renumber(lost, neighbour)
    (pod,) = cluster.pods_on
    cluster.wait(5)
    cluster.budget_open = True
    cluster.wait(120)
    assert cluster.pods_on[pod][2] is neighbour


def test_the_timer_runs_after_five_minutes_of_a_longer_grace_period():
    cluster = fleet(pods_hang=True)
    cluster.grace_seconds = HOUR
    cluster.schedule(cluster.cards[0])
    cluster.report_xid(cluster.cards[0], FALLEN_OFF_THE_BUS)
    cluster.wait(280)
    assert repair_of(cluster, "gpu-0").waiting_since is None
    cluster.wait(60)
    assert repair_of(cluster, "gpu-0").waiting_since is not None


# -- Failed repairs


def test_behind_a_failed_repair_the_drain_is_finished_first():
    cluster = fleet(has_boards=True)
    wait_cycles.lose_both_cards_of_a_board(cluster)
    cluster.budget_open = False
    cluster.wait(HOUR)
    assert repair_of(cluster, "gpu-1").phase is Phase.DRAINING
    assert cluster.reboot_requests == []


def test_behind_a_failed_repair_a_repair_waits_for_a_retry_and_says_for_whom():
    cluster = fleet(has_boards=True)
    wait_cycles.fail_second_card_before_a_retry(cluster)
    cluster.wait(10)
    follower = repair_of(cluster, "gpu-1")
    assert follower.is_postponed
    assert follower.reason is Reason.DRAIN_BLOCKED
    assert repair_of(cluster, "gpu-0").name in follower.message


# -- suspended repairs


def test_a_dry_run_stops_no_driver_that_still_runs():
    cluster = fleet()
    wait_cycles.add_second_policy(cluster)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: any(item.restart.driver_pod_uid for _, item in cluster.out()))
    cluster.edit("p", dryRun=True)
    cluster.wait(60)
    assert cluster.stopped == []
    assert not repair_of(cluster, "gpu-0").restart.driver_pod_uid
    cluster.edit("p", dryRun=False)
    cluster.run_until_outcomes("Returned")
    assert len(cluster.stopped) == 1


def test_a_dry_run_lets_a_restart_end_and_starts_no_test():
    cluster = fleet()
    wait_cycles.begin_restart(cluster)
    cluster.edit("p", dryRun=True)
    cluster.wait(HOUR)
    assert repair_of(cluster, "gpu-0").phase is Phase.TESTING
    assert cluster.tested == {}
    cluster.edit("p", dryRun=False)
    cluster.run_until_outcomes("Returned")
    assert len(cluster.stopped) == 1


def test_a_restart_that_times_out_in_a_dry_run_releases_the_node_and_does_not_fail():
    cluster = fleet()
    wait_cycles.begin_restart(cluster)
    cluster.crashing.add(("node", "plugin"))
    cluster.edit("p", dryRun=True)
    cluster.wait(HOUR)
    repair = repair_of(cluster, "gpu-0")
    assert repair.phase is Phase.RESTARTING
    assert not repair.restart.driver_pod_uid
    cluster.crashing.clear()
    cluster.edit("p", dryRun=False)
    cluster.run_until_outcomes("Returned")


def test_a_new_fault_during_a_restart_fails_the_attempt_only_after_the_dry_run():
    cluster = fleet()
    wait_cycles.begin_reset(cluster)
    cluster.until(lambda: repair_of(cluster, "gpu-0").phase is Phase.RESTARTING)
    cluster.run(1)
    cluster.seconds += 1
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.stopped)
    cluster.run(1)
    cluster.edit("p", dryRun=True)
    cluster.wait(300)
    assert repair_of(cluster, "gpu-0").phase is Phase.TESTING
    cluster.edit("p", dryRun=False)
    cluster.wait(600)
    assert (cluster.outcomes(), len(cluster.resets)) == (["Returned"], 2)


def test_a_repair_that_ignores_the_dry_run_goes_on_beside_a_suspended_one():
    cluster = fleet(maxUnavailable=2)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.stopped)
    cluster.edit("p", dryRun=True)
    cluster.request(cluster.cards[2], ignoreDryRun=True)
    cluster.wait(120)
    assert cluster.outcomes() == ["Testing", "Returned"]


def test_the_driver_stays_while_the_reset_of_a_suspended_repair_runs():
    cluster = fleet()
    wait_cycles.begin_reset(cluster)
    cluster.hanging.add(cluster.cards[0])
    wait_cycles.fail_card_beside_dry_run(cluster)
    cluster.wait(HOUR)
    assert cluster.stopped == []
    assert cluster.outcomes() == ["Repairing", "Failed RestartFailed"]


@pytest.mark.slow
def test_the_driver_stays_if_the_reset_of_a_suspended_repair_asks_for_a_reboot():
    cluster = fleet()
    wait_cycles.begin_reset(cluster)
    cluster.lost_by_reset.add(cluster.cards[0])
    wait_cycles.fail_card_beside_dry_run(cluster)
    cluster.wait(HOUR)
    assert cluster.stopped == []
    assert repair_of(cluster, "gpu-2").message.endswith("DeviceRepairPolicy p is a dry run")
    cluster.boot("node")
    cluster.wait(300)
    assert wait_cycles.running_or_failed(cluster) == []


def test_a_vanished_reset_that_ignores_the_dry_run_still_holds_up_another_policy():
    cluster = fleet(dryRun=True)
    wait_cycles.add_second_policy(cluster)
    cluster.edit("q", dryRun=False)
    cluster.hanging.add(cluster.cards[0])
    cluster.request(cluster.cards[0], ignoreDryRun=True)
    cluster.until(lambda: cluster.resets)
    cluster.run(2)
    cluster.jobs.clear()
    cluster.report_xid(cluster.cards[2], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(60)
    assert repair_of(cluster, "gpu-2").phase is Phase.RESTARTING
    assert cluster.stopped == []


def test_the_restart_of_an_invalid_policy_blocks_and_is_named():
    cluster = fleet()
    wait_cycles.begin_restart(cluster)
    cluster.edit("p", waitTimeout="soon")
    cluster.wait(60)
    cluster.report_xid(cluster.cards[2], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(HOUR)
    assert len(cluster.resets) == 1
    assert repair_of(cluster, "gpu-2").message.endswith("DeviceRepairPolicy p is invalid")


# -- drains that wait for a person, and hold up a reboot


def suspend(cluster):
    cluster.edit("p", dryRun=True)
    return "DeviceRepairPolicy p is a dry run"


def hold(cluster):
    name = cluster.hold(cluster.cards[0], evict=False)
    return f"waits while DeviceMaintenance {name} has the card"


@pytest.mark.parametrize("interfere", [suspend, hold])
def test_a_drain_that_holds_up_a_reboot_is_named_with_its_cause(interfere):
    cluster = fleet()
    wait_cycles.add_second_policy(cluster)
    cluster.schedule(cluster.cards[0])
    cluster.budget_open = False
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.wait(30)
    cause = interfere(cluster)
    cluster.pods_on.clear()
    cluster.report_xid(cluster.cards[2], FALLEN_OFF_THE_BUS)
    cluster.wait(HOUR)
    needs_person = repair_of(cluster, "gpu-2").needs_person
    assert needs_person == f"the drain of gpu-0 holds up the reboot: {cause}"
    assert cluster.reboot_requests == []

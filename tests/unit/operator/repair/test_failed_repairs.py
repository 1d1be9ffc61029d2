"""Conditions, metrics, messages and commands agree on what a Failed repair waits for."""

import pytest

from dra_cli.outputs import repair_history
from dra_core.repair.repair_waits import next_step
from dra_core.wire.pods import condition_of
from dra_operator.repair.observed import Answers, NotRead
from dra_testing.repair.fleet_simulation import CLIENTS, DAY, HOUR, FleetSimulation
from dra_testing.repair.xids import (
    DOUBLE_BIT_ECC_ERROR,
    FALLEN_OFF_THE_BUS,
    NVLINK_ERROR,
    PREEMPTIVE_CLEANUP,
)


def waiting_for(what):
    cluster = FleetSimulation(max_rebooting_nodes=None if what == "person" else 1)
    cluster.has_registry = what != "retry"
    if what == "vendor":
        cluster.dead.add(cluster.cards[0])
    xid = FALLEN_OFF_THE_BUS if what in ("reboot", "person") else DOUBLE_BIT_ECC_ERROR
    cluster.report_xid(cluster.cards[0], xid)
    for _ in range(40):
        if not cluster.status["failed"]:
            cluster.wait(20)
    return cluster


def finished(cluster):
    results = "returned", "failed", "cancelled"
    return [cluster.metric("repairs_finished_total", result=result) for result in results]


@pytest.mark.parametrize(
    ("what", "is_finished"),
    [("retry", False), ("reboot", False), ("vendor", True), ("person", True)],
)
def test_all_say_the_same_and_the_repair_is_counted_once(what, is_finished):
    cluster = waiting_for(what)
    (record,) = cluster.history()
    condition = condition_of(record.data, "Finished")
    assert condition["status"] == str(is_finished)
    assert condition["message"].startswith(f"waits for {what}")
    assert bool(record.completed_at) == is_finished
    assert cluster.metric("repairs_failed", waits_for=what) == 1
    assert finished(cluster) == [0, is_finished, 0]
    _, row = repair_history.repair_rows([repair_history.summary(record)], [], wide=False)
    assert row[4] == f"Failed ({record.reason}), waits for {what}"

    cluster.cards[0].taint = None
    cluster.drains.clear()
    cluster.wait(60)
    assert finished(cluster) == [0, 1, 0]
    assert condition_of(cluster.history()[0].data, "Finished")["status"] == "True"


@pytest.mark.slow
def test_retries_count_as_one_repair():
    cluster = waiting_for("retry")
    cluster.wait(HOUR)
    cluster.has_registry = True
    cluster.wait(2 * HOUR)
    assert finished(cluster) == [1, 0, 0]


def test_the_status_of_a_dead_card_offers_no_way_to_return_it():
    (record,) = waiting_for("vendor").history()
    assert record.status["message"].endswith(next_step(record.progress))
    assert "dra " not in record.status["message"]


def test_what_the_observer_has_not_read_is_an_error_that_says_so():
    with pytest.raises(NotRead, match="needs the node b, which"):
        Answers("the node", str, ["a"])["b"]


def failed_card_in_dry_run():
    cluster = FleetSimulation(3)
    cluster.dead.add(cluster.cards[0])
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run_until_outcomes("Failed NeedsReplacement")
    cluster.change(dryRun=True)
    cluster.run(5)
    return cluster


def uncordon(cluster):
    del cluster.drains[cluster.repair()["maintenance"]]


def test_an_uncordon_ends_a_failed_repair_during_a_dry_run():
    cluster = failed_card_in_dry_run()
    assert cluster.metric("repairs_failed") == 1
    uncordon(cluster)
    cluster.wait(600)
    assert cluster.metric("repairs_failed") == 0
    assert cluster.tainted_devices() == set()


def test_a_fault_after_an_uncordon_in_a_dry_run_is_repaired_when_the_dry_run_ends():
    cluster = failed_card_in_dry_run()
    card = cluster.cards[0]
    uncordon(cluster)
    cluster.dead.clear()
    cluster.broken.clear()
    cluster.wait(DAY)
    cluster.report_xid(card, NVLINK_ERROR, PREEMPTIVE_CLEANUP)  # the second hides the first
    cluster.wait(100)
    assert cluster.resets == [card]
    cluster.change(dryRun=False)
    cluster.wait(HOUR)
    assert cluster.resets == [card, card]


@pytest.mark.parametrize("phase", ["Draining", "Repairing", "Restarting", "Testing", "Recovering"])
def test_an_uncordon_in_a_dry_run_ends_the_repair_and_disrupts_nothing(phase):
    def disruptions():
        return [*cluster.resets, *cluster.evictions, *cluster.stopped, *cluster.reboot_requests]

    cluster = FleetSimulation(3)
    cluster.schedule(cluster.cards[1])
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.outcomes() == [phase] and cluster.repair().get("maintenanceUID"))
    cluster.change(dryRun=True)
    before = disruptions()
    uncordon(cluster)
    cluster.wait(HOUR)
    assert cluster.outcomes() == ["Cancelled MaintenanceDeleted"]
    assert disruptions() == before
    assert cluster.clients_on("node") == list(CLIENTS)

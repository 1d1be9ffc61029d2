"""Drains and repairs decide from the store, and write only what the API server confirms."""

from unittest.mock import Mock

import pytest

from dra_core.errors import ApiForbidden, ApiNotFound, ApiUnavailable
from dra_operator.process.resources import MAINTENANCES, POLICIES, SLICES
from dra_testing.repair.fleet_simulation import FleetSimulation
from dra_testing.repair.repair_simulation import copied
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP

pytestmark = pytest.mark.slow


def blocked_by_budget(**spec):
    cluster = FleetSimulation(**spec)
    cluster.schedule(cluster.cards[0])
    cluster.budget_open = False
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run(10)
    return cluster


@pytest.mark.parametrize("error", [ApiForbidden, ApiNotFound, ApiUnavailable])
def test_a_policy_that_cannot_be_read_is_paused_and_a_persons_drain_is_not(error):
    cluster = blocked_by_budget(drain={"deadline": "20s"})
    other = cluster.schedule(cluster.cards[1])
    cluster.admin_drain("by-hand", cluster.cards[1])
    cluster.read_policy = Mock(side_effect=error("no"))
    cluster.budget_open = True
    cluster.run(30)
    assert cluster.evictions == [other]
    assert {rule["spec"]["taint"]["effect"] for rule in cluster.rules.values()} == {"NoSchedule"}
    del cluster.read_policy
    cluster.run_until_outcomes("Returned")


def test_a_dry_run_stops_a_drain_before_the_store_knows_of_it():
    cluster = blocked_by_budget()
    cluster.lagging.add(POLICIES)
    cluster.change(dryRun=True)
    cluster.budget_open = True
    cluster.run(20)
    assert not cluster.evictions


@pytest.mark.parametrize("limit", [0, 1], ids=["cordon", "repair"])
def test_a_maintenance_that_the_store_lacks_is_not_taken_for_deleted(limit):
    cluster = FleetSimulation(maxUnavailable=limit)
    cluster.lagging.add(MAINTENANCES)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP)
    cluster.run(30)
    assert (len(cluster.created), len(cluster.status["latched"])) == (1, 1)
    cluster.expire_watch(MAINTENANCES)
    cluster.change(maxUnavailable=1)
    cluster.run_until_outcomes("Returned")


def test_no_reset_starts_under_a_maintenance_that_the_store_lacks():
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.stopped)
    cluster.lagging.add(MAINTENANCES)
    cluster.admin_drain("firmware", cluster.cards[0])
    cluster.run(20)
    assert not cluster.live("repair")
    assert not cluster.resets


def test_no_card_returns_while_the_store_lacks_its_newest_slice():
    cluster = FleetSimulation()
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.outcomes() == ["Returning"])
    cluster.lagging.add(SLICES)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP)
    cluster.run(20)
    assert cluster.tainted_devices() == {"gpu-0"}
    cluster.lagging.clear()
    cluster.run_until_outcomes("Returned")
    assert (len(cluster.resets), cluster.broken) == (2, set())


def test_the_late_events_of_a_deleted_policy_do_not_stop_its_namesake():
    cluster = FleetSimulation()
    old = copied(cluster.policy)
    cluster.recreate_policy()
    cluster.schedule(cluster.cards[0])
    for kind in ("MODIFIED", "DELETED"):
        cluster.run(2)
        cluster.store.handle(POLICIES, kind, old)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run_until_outcomes("Returned")


def test_the_late_events_of_a_deleted_maintenance_evict_nobody_and_spare_its_namesake():
    cluster = FleetSimulation()
    cluster.admin_drain("fan", cluster.cards[0])
    old = cluster.drains.pop("fan")
    cluster.schedule(cluster.cards[0])
    cluster.admin_drain("fan", cluster.cards[1])
    for kind in ("MODIFIED", "DELETED"):
        cluster.store.handle(MAINTENANCES, kind, old)
        cluster.rules.clear()
        cluster.run(8)
        assert (cluster.tainted_devices(), cluster.evictions) == ({"gpu-1"}, [])


def test_an_idle_or_new_leader_with_500_cordons_reads_neither_slices_nor_maintenances():
    cluster = FleetSimulation(10, nodes=[f"n{number}" for number in range(50)], maxUnavailable=0)
    for card in cluster.cards:
        cluster.fail(card, value="48")
    cluster.run(7)
    assert [item["status"]["phase"] for item in cluster.drains.values()] == ["Done"] * 500
    reads = cluster.slices = cluster.maintenances = cluster._read_drain = Mock()
    cluster.restart()
    cluster.skip(140)
    assert not reads.called
    assert 'repairs_waiting{policy="p"} 500.0' in cluster.metrics.text()

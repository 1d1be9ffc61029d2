"""Drains and repairs decide from the store, and write only what the API server confirms."""

from unittest.mock import Mock

import pytest

from dra_core.errors import ApiForbidden, ApiNotFound, ApiUnavailable
from dra_operator.process.resources import MAINTENANCES, POLICIES, SLICES
from dra_testing.repair.fleet_simulation import FleetWorld
from dra_testing.repair.repair_simulation import copied

pytestmark = pytest.mark.variation


def blocked_by_budget(**spec):
    world = FleetWorld(**spec)
    world.schedule(world.cards[0])
    world.budget_open = False
    world.xid(world.cards[0], 48)
    world.run(10)
    return world


@pytest.mark.parametrize("error", [ApiForbidden, ApiNotFound, ApiUnavailable])
def test_a_policy_that_cannot_be_read_is_paused_and_a_persons_drain_is_not(error):
    world = blocked_by_budget(drain={"deadline": "20s"})
    other = world.schedule(world.cards[1])
    world.admin_drain("by-hand", world.cards[1])
    world.read_policy = Mock(side_effect=error("no"))
    world.budget_open = True
    world.run(30)
    assert world.evictions == [other]
    assert {rule["spec"]["taint"]["effect"] for rule in world.rules.values()} == {"NoSchedule"}
    del world.read_policy
    world.settle("Returned")


def test_a_dry_run_stops_a_drain_before_the_store_knows_of_it():
    world = blocked_by_budget()
    world.lagging.add(POLICIES)
    world.change(dryRun=True)
    world.budget_open = True
    world.run(20)
    assert not world.evictions


@pytest.mark.parametrize("limit", [0, 1], ids=["cordon", "repair"])
def test_a_maintenance_that_the_store_lacks_is_not_taken_for_deleted(limit):
    world = FleetWorld(maxUnavailable=limit)
    world.lagging.add(MAINTENANCES)
    world.xid(world.cards[0], 48, 45)
    world.run(30)
    assert (len(world.created), len(world.status["latched"])) == (1, 1)
    world.expire_watch(MAINTENANCES)
    world.change(maxUnavailable=1)
    world.settle("Returned")


def test_no_reset_starts_under_a_maintenance_that_the_store_lacks():
    world = FleetWorld()
    world.xid(world.cards[0], 48)
    world.until(lambda: world.stopped)
    world.lagging.add(MAINTENANCES)
    world.admin_drain("firmware", world.cards[0])
    world.run(20)
    assert not world.live("repair")
    assert not world.resets


def test_no_card_returns_while_the_store_lacks_its_newest_slice():
    world = FleetWorld()
    world.xid(world.cards[0], 48)
    world.until(lambda: world.outcomes() == ["Returning"])
    world.lagging.add(SLICES)
    world.xid(world.cards[0], 48, 45)
    world.run(20)
    assert world.held() == {"gpu-0"}
    world.lagging.clear()
    world.settle("Returned")
    assert (len(world.resets), world.broken) == (2, set())


def test_the_late_events_of_a_deleted_policy_do_not_stop_its_namesake():
    world = FleetWorld()
    old = copied(world.policy)
    world.recreate_policy()
    world.schedule(world.cards[0])
    for kind in ("MODIFIED", "DELETED"):
        world.run(2)
        world.store.handle(POLICIES, kind, old)
    world.xid(world.cards[0], 48)
    world.settle("Returned")


def test_the_late_events_of_a_deleted_maintenance_evict_nobody_and_spare_its_namesake():
    world = FleetWorld()
    world.admin_drain("fan", world.cards[0])
    old = world.drains.pop("fan")
    world.schedule(world.cards[0])
    world.admin_drain("fan", world.cards[1])
    for kind in ("MODIFIED", "DELETED"):
        world.store.handle(MAINTENANCES, kind, old)
        world.rules.clear()
        world.run(8)
        assert (world.held(), world.evictions) == ({"gpu-1"}, [])


def test_an_idle_or_new_leader_with_500_cordons_reads_neither_slices_nor_maintenances():
    world = FleetWorld(10, nodes=[f"n{number}" for number in range(50)], maxUnavailable=0)
    for card in world.cards:
        world.fail(card, value="48")
    world.run(7)
    assert [item["status"]["phase"] for item in world.drains.values()] == ["Done"] * 500
    reads = world.slices = world.maintenances = world._read_drain = Mock()
    world.restart()
    world.skip(140)
    assert not reads.called
    assert 'repairs_waiting{policy="p"} 500.0' in world.metrics.text()

"""The gauge that silences DevicesFaulty on the nodes where a policy is at work."""

import pytest

from dra_testing.programs.metric_values import values
from dra_testing.repair.card_simulation import DRIVER
from dra_testing.repair.fleet_simulation import FleetWorld

ONE_REPAIR = {f"repairs_open/{DRIVER}/a": 1}


def open_repairs(world):
    return {name: count for name, count in values(world.metrics).items() if "repairs_open" in name}


def failed_card(**spec):
    world = FleetWorld(1, nodes=("a", "b"), **spec)
    world.xid(world.cards[0], 48)
    world.run(3)
    return world


@pytest.mark.variation
def test_a_repair_counts_for_its_node_until_the_card_returns():
    world = failed_card()
    assert open_repairs(world) == ONE_REPAIR
    world.until(lambda: world.repair()["phase"] == "Returned")
    assert not open_repairs(world)


@pytest.mark.variation
def test_a_card_that_waits_for_its_vendor_counts_under_each_leader():
    world = failed_card()
    world.until(lambda: world.live("repair"))
    world.cards[0].published = False
    world.wait(86400)
    assert world.metric("repairs_failed", waits_for="vendor") == 1
    assert open_repairs(world) == ONE_REPAIR
    world.is_leading = False
    world.run(1)
    assert not open_repairs(world)
    world.is_leading = True
    world.restart()
    world.run(1)
    assert open_repairs(world) == ONE_REPAIR


def test_a_deleted_policy_silences_nothing():
    world = failed_card()
    assert open_repairs(world) == ONE_REPAIR
    world.delete_policy()
    world.run(1)
    assert not open_repairs(world)


def test_a_dry_run_silences_nothing():
    assert not open_repairs(failed_card(dryRun=True))

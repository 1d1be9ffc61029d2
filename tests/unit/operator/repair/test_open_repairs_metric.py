"""The gauge that silences DevicesFaulty on the nodes where a policy is at work."""

import pytest

from dra_testing.programs.metric_values import values
from dra_testing.repair.card_simulation import DRIVER
from dra_testing.repair.fleet_simulation import FleetSimulation
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR

ONE_REPAIR = {f"repairs_open/{DRIVER}/a": 1}


def open_repairs(cluster):
    return {
        name: count for name, count in values(cluster.metrics).items() if "repairs_open" in name
    }


def failed_card(**spec):
    cluster = FleetSimulation(1, nodes=("a", "b"), **spec)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.run(3)
    return cluster


@pytest.mark.slow
def test_a_repair_counts_for_its_node_until_the_card_returns():
    cluster = failed_card()
    assert open_repairs(cluster) == ONE_REPAIR
    cluster.until(lambda: cluster.repair()["phase"] == "Returned")
    assert not open_repairs(cluster)


@pytest.mark.slow
def test_a_card_that_waits_for_its_vendor_counts_under_each_leader():
    cluster = failed_card()
    cluster.until(lambda: cluster.live("repair"))
    cluster.cards[0].published = False
    cluster.wait(86400)
    assert cluster.metric("repairs_failed", waits_for="vendor") == 1
    assert open_repairs(cluster) == ONE_REPAIR
    cluster.is_leading = False
    cluster.run(1)
    assert not open_repairs(cluster)
    cluster.is_leading = True
    cluster.restart()
    cluster.run(1)
    assert open_repairs(cluster) == ONE_REPAIR


def test_a_deleted_policy_silences_nothing():
    cluster = failed_card()
    assert open_repairs(cluster) == ONE_REPAIR
    cluster.delete_policy()
    cluster.run(1)
    assert not open_repairs(cluster)


def test_a_dry_run_silences_nothing():
    assert not open_repairs(failed_card(dryRun=True))

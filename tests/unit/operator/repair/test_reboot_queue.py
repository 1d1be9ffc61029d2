"""No request for a reboot blocks the others, and reboots that kill nodes do not spread."""

import pytest

from dra_core.errors import ApiForbidden
from dra_testing.repair.fleet_simulation import DAY, HOUR, FleetSimulation
from dra_testing.repair.xids import FALLEN_OFF_THE_BUS, PREEMPTIVE_CLEANUP

pytestmark = pytest.mark.slow


def with_lost_cards(nodes):
    cluster = FleetSimulation(1, nodes=tuple(nodes), maxFailed=10)
    for card in cluster.cards:
        cluster.report_xid(card, FALLEN_OFF_THE_BUS, PREEMPTIVE_CLEANUP)
        cluster.run(10)
    return cluster


def test_an_unanswered_request_gives_way_and_goes_to_the_end_of_the_line():
    cluster = with_lost_cards("abc")
    assert cluster.status["details"][:2] == [
        "node a is asked to reboot",
        "node b waits for its turn to reboot, since the request for a is open",
    ]
    cluster.wait(1700)
    assert cluster.nodes_needing_reboot() == ["a"]
    cluster.wait(200)
    for node in "bc":
        assert cluster.nodes_needing_reboot() == [node]
        cluster.restart()
        cluster.boot(node)
        cluster.run(30)
    cluster.wait(DAY)
    assert cluster.outcomes() == ["Failed NeedsReboot", "Returned", "Returned"]
    assert (cluster.nodes_needing_reboot(), len(cluster.reboot_requests), cluster.violations) == (
        ["a"],
        4,
        [],
    )
    assert cluster.metric("repair_trouble_seconds") > DAY


@pytest.mark.parametrize("how", ["down", "cordoned", "cordoned after its boot", "withdrawn"])
def test_three_nodes_that_do_not_come_back_halt_all_requests(how):
    cluster = with_lost_cards("abcde")
    out = cluster.cordoned if "cordoned" in how else cluster.down
    for node in "abc":
        assert cluster.nodes_needing_reboot() == [node]
        out.add(node)
        if how == "cordoned after its boot":
            cluster.boot(node)
        elif how == "withdrawn":
            cluster.drains = {k: v for k, v in cluster.drains.items() if f"-{node}-gpu" not in k}
        else:
            cluster.seconds += 1800
        cluster.restart()
        cluster.run(12)
    cluster.wait(30 * HOUR)
    assert (cluster.conditions.keys(), cluster.metric("reboots_halted")) == ({*"abc"}, 1)
    assert "3 nodes that were asked are down or cordoned" in str(cluster.status["details"])
    out.discard("a")
    cluster.run(12)
    assert (cluster.nodes_needing_reboot(), cluster.metric("reboots_halted")) == (["d"], 0)


def test_nodes_that_came_back_do_not_count_when_they_are_cordoned_later():
    cluster = with_lost_cards("abcde")
    for node in "abcde":
        assert cluster.nodes_needing_reboot() == [node]
        cluster.boot(node)
        cluster.run(12)
        cluster.cordoned.add(node)


def test_a_node_that_cannot_be_written_blocks_no_other():
    cluster = FleetSimulation(1, nodes=("a", "b"), maxUnavailable=2)
    write = cluster.set_node_condition

    def refuse_a(name, *rest):
        if name == "a":
            raise ApiForbidden("a webhook says no")
        write(name, *rest)

    cluster.set_node_condition = refuse_a
    for card in cluster.cards:
        cluster.report_xid(card, FALLEN_OFF_THE_BUS)
    cluster.run(20)
    assert cluster.nodes_needing_reboot() == ["b"]

"""No request for a reboot blocks the others, and reboots that kill nodes do not spread."""

import pytest

from dra_core.errors import ApiForbidden
from dra_testing.repair.fleet_simulation import DAY, HOUR, FleetWorld

pytestmark = pytest.mark.variation


def with_lost_cards(nodes):
    world = FleetWorld(1, nodes=tuple(nodes), maxFailed=10)
    for card in world.cards:
        world.xid(card, 79, 45)
        world.run(10)
    return world


def test_an_unanswered_request_gives_way_and_goes_to_the_end_of_the_line():
    world = with_lost_cards("abc")
    assert world.status["details"][:2] == [
        "node a is asked to reboot",
        "node b waits for its turn to reboot, since the request for a is open",
    ]
    world.wait(1700)
    assert world.asking() == ["a"]
    world.wait(200)
    for node in "bc":
        assert world.asking() == [node]
        world.restart()
        world.boot(node)
        world.run(30)
    world.wait(DAY)
    assert world.outcomes() == ["Failed NeedsReboot", "Returned", "Returned"]
    assert (world.asking(), len(world.reboot_requests), world.violations) == (["a"], 4, [])
    assert world.metric("repair_trouble_seconds") > DAY


@pytest.mark.parametrize("how", ["down", "cordoned", "cordoned after its boot", "withdrawn"])
def test_three_nodes_that_do_not_come_back_halt_all_requests(how):
    world = with_lost_cards("abcde")
    out = world.cordoned if "cordoned" in how else world.down
    for node in "abc":
        assert world.asking() == [node]
        out.add(node)
        if how == "cordoned after its boot":
            world.boot(node)
        elif how == "withdrawn":
            world.drains = {k: v for k, v in world.drains.items() if f"-{node}-gpu" not in k}
        else:
            world.seconds += 1800
        world.restart()
        world.run(12)
    world.wait(30 * HOUR)
    assert (world.conditions.keys(), world.metric("reboots_halted")) == ({*"abc"}, 1)
    assert "3 nodes that were asked are down or cordoned" in str(world.status["details"])
    out.discard("a")
    world.run(12)
    assert (world.asking(), world.metric("reboots_halted")) == (["d"], 0)


def test_nodes_that_came_back_do_not_count_when_they_are_cordoned_later():
    world = with_lost_cards("abcde")
    for node in "abcde":
        assert world.asking() == [node]
        world.boot(node)
        world.run(12)
        world.cordoned.add(node)


def test_a_node_that_cannot_be_written_blocks_no_other():
    world = FleetWorld(1, nodes=("a", "b"), maxUnavailable=2)
    write = world.set_node_condition

    def refuse_a(name, *rest):
        if name == "a":
            raise ApiForbidden("a webhook says no")
        write(name, *rest)

    world.set_node_condition = refuse_a
    for card in world.cards:
        world.xid(card, 79)
    world.run(20)
    assert world.asking() == ["b"]

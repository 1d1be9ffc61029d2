"""Conditions, metrics, messages and commands agree on what a Failed repair waits for."""

import pytest

from dra_cli.outputs import repair_history
from dra_core.repair.repair_waits import next_step
from dra_core.wire.pods import condition_of
from dra_operator.repair.observed import Answers, NotRead
from dra_testing.repair.fleet_simulation import HOUR, FleetWorld


def waiting_for(what):
    world = FleetWorld(max_rebooting_nodes=None if what == "person" else 1)
    world.has_registry = what != "retry"
    if what == "vendor":
        world.dead.add(world.cards[0])
    world.xid(world.cards[0], 79 if what in ("reboot", "person") else 48)
    for _ in range(40):
        if not world.status["failed"]:
            world.wait(20)
    return world


def finished(world):
    results = "returned", "failed", "cancelled"
    return [world.metric("repairs_finished_total", result=result) for result in results]


@pytest.mark.parametrize(
    ("what", "is_finished"),
    [("retry", False), ("reboot", False), ("vendor", True), ("person", True)],
)
def test_all_say_the_same_and_the_repair_is_counted_once(what, is_finished):
    world = waiting_for(what)
    (record,) = world.history()
    condition = condition_of(record.data, "Finished")
    assert condition["status"] == str(is_finished)
    assert condition["message"].startswith(f"waits for {what}")
    assert bool(record.completed_at) == is_finished
    assert world.metric("repairs_failed", waits_for=what) == 1
    assert finished(world) == [0, is_finished, 0]
    _, row = repair_history.repair_rows([repair_history.summary(record)], wide=False)
    assert row[4] == f"Failed ({record.reason}), waits for {what}"

    world.cards[0].taint = None
    world.drains.clear()
    world.wait(60)
    assert finished(world) == [0, 1, 0]
    assert condition_of(world.history()[0].data, "Finished")["status"] == "True"


@pytest.mark.variation
def test_retries_count_as_one_repair():
    world = waiting_for("retry")
    world.wait(HOUR)
    world.has_registry = True
    world.wait(2 * HOUR)
    assert finished(world) == [1, 0, 0]


def test_the_status_of_a_dead_card_offers_no_way_to_return_it():
    (record,) = waiting_for("vendor").history()
    assert record.status["message"].endswith(next_step(record.progress))
    assert "dra " not in record.status["message"]


def test_what_the_observer_has_not_read_is_an_error_that_says_so():
    with pytest.raises(NotRead, match="needs the node b, which"):
        Answers("the node", str, ["a"])["b"]

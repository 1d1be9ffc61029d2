"""Random histories of a fleet: dead cards, replacements, pauses, reboots and restores."""

import os
import random
from collections import Counter

import pytest

from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES
from dra_testing.fleet_world import CLIENTS, FleetWorld
from dra_testing.soak import FACTOR


@pytest.mark.soak
@pytest.mark.parametrize("number", range(4 * FACTOR))
def test_a_fleet_with_a_past_keeps_the_rules(number):
    rng = random.Random(f"{os.environ['DRAGOMAN_SEED']}-{number}")
    limits = {"maxUnavailable": rng.choice([1, 2]), "maxFailed": rng.choice([1, 4])}
    world = FleetWorld(2, nodes=("a", "b"), relapseWindow="0s", **limits)
    condemned = set()
    for _ in range(45):
        happen(world, rng)
        for _ in range(rng.choice([1, 3, 8])):
            world.run(1)
            condemned |= {record.uuid for record in world.history() if record.is_condemned}
            assert all(world._is_held(card) for card in world.cards if card.uuid in condemned)
        assert not world.violations

    world.faults, world.budget_open = [], True
    quiet = 0  # seconds; after a pause the next repair does not begin at once
    for _ in range(600):
        world.run(1)
        quiet = 0 if world.status["inRepair"] else quiet + 1
        if quiet == 20:
            break
    assert (world.status["inRepair"], world.violations) == (0, [])
    assert all(world.clients_on(node) == list(CLIENTS) for node in world.nodes)
    assert not world.live("gate")

    failed = {item["uuid"] for item in world.status["repairs"] if item["phase"] == "Failed"}
    if len(failed) - limits["maxFailed"] < limits["maxUnavailable"]:
        assert {card.uuid for card in world.cards if card in world.broken} <= failed
    boots = Counter(repair for repair, _ in set(world.reboot_requests))
    assert set(boots.values()) <= {1}, "a fault has asked for two reboots"
    assert {record.uuid for record in world.history() if record.state == "Open"} >= failed


def happen(world, rng):  # noqa: C901 - one case for each thing that can happen
    card = rng.choice(world.cards)
    has_driver = world.clients_on(card.node) == list(CLIENTS) and not world.live("gate")
    match rng.randrange(18):
        case 0 | 1 | 2 | 3 if has_driver:
            rng.choice([world.dead, world.wedged, set(), set()]).add(card)
            world.faults.clear()
            world.xid(card, *rng.choice([(48,), (48, 45), (79,)]))
            world.run(3)  # a cordon or a maintenance has the fault before the status can be lost
        case 4 | 5 if has_driver and card not in world.broken:
            world.schedule(card)
        case 6 if card in world.dead and has_driver:
            world.reboot(card.node)
            world.replace(card)
        case 7 | 8:
            world.reboot(next(iter(world.asking()), card.node))
        case 9:
            world.recreate_policy()
        case 10 if rng.random() < 0.5:
            world.faults.clear()
            world.run(5)  # the backup knows of the last reboot
            world.restore()
        case 11:
            world.restart()
        case 12:
            world.faults = [""] * rng.randrange(12) + [rng.choice(["refused", "lost", "crash"])]
        case 13:
            world.budget_open = rng.random() < 0.7
        case 14 if world.live("holder"):
            world.is_operator_up = False
            world.seconds += 800
            world.run(5)
            assert all(world.clients_on(node) == list(CLIENTS) for node in world.nodes)
            world.is_operator_up = True
            world.restart()
        case 15 | 16:
            plural = rng.choice([PODS, CLAIMS, SLICES, RULES, MAINTENANCES, POLICIES])
            world.lagging.add(plural)
            world.run(rng.choice([2, 9]))
            if rng.random() < 0.5:
                world.expire_watch(plural)
            world.lagging.clear()

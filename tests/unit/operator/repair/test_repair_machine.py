"""Random histories of a fleet: dead cards, replacements, pauses, reboots and restores."""

import os
import random
from collections import Counter

import pytest

from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES
from dra_testing.plugins.soak import FACTOR
from dra_testing.repair.alert_simulation import MonitoredWorld
from dra_testing.repair.fleet_simulation import CLIENTS, DAY, HOUR, FleetWorld

pytestmark = pytest.mark.variation


def seeded(number):
    seed = os.environ["DRAGOMAN_SEED"]
    print(f"to repeat: DRAGOMAN_SEED={seed} DRAGOMAN_SOAK={FACTOR}, case [{number}]")  # noqa: T201
    return random.Random(f"{seed}-{number}")


@pytest.mark.soak
@pytest.mark.parametrize("number", range(4 * FACTOR))
def test_a_fleet_with_a_past_keeps_the_rules(number):
    rng = seeded(number)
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
    else:  # a card was lost while its driver started
        world.wait(2 * HOUR)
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


@pytest.mark.soak
@pytest.mark.parametrize("number", range(2 * FACTOR))
def test_once_the_trouble_has_ended_each_curable_card_returns_without_a_person(number):
    """Each card has one fault. Node "dead" never comes back from its reboot."""
    rng = seeded(number)
    limits = {"maxUnavailable": rng.choice([1, 3]), "maxFailed": 6, "attempts": 1}
    world = FleetWorld(2, nodes=("a", "b", "dead"), **limits)
    world.reset_seconds = world.test_seconds = 4
    sound = rng.sample(world.cards, len(world.cards))
    for _ in range(30):
        if sound and rng.random() < 0.4 and world.is_monitored(sound[-1].node):
            card = sound.pop()
            world.schedule(card)
            kinds = world.dead, world.wedged, world.hanging, world.lost_by_reset, set(), set()
            rng.choice(kinds).add(card)
            world.xid(card, rng.choice([48, 48, 79]))
            world.run(2)
        world.run(rng.randrange(12))
        trouble(world, rng)
        assert not world.violations

    end_trouble(world)
    for seconds in (*[HOUR / 4] * 24, DAY, *[HOUR / 4] * 12):
        remediate(world)
        world.wait(int(seconds))
        if not misjudged(world):
            break
    assert not misjudged(world), world.status
    assert set(Counter(name for name, _ in set(world.reboot_requests)).values()) <= {1}
    assert not world.violations


@pytest.mark.soak
@pytest.mark.parametrize("number", range(2 * FACTOR))
def test_no_sound_card_waits_for_the_vendor(number):
    """Only the first card of each node ever fails."""
    rng = seeded(number)
    world = MonitoredWorld(nodes=("a", "b"), maxUnavailable=rng.choice([1, 3]), maxFailed=6)
    faulty = world.cards[::3]
    for _ in range(16):
        world.cuda_seconds = rng.choice([0, 0, 90, HOUR])
        card = rng.choice(faulty)
        if rng.random() < 0.5 and world.is_monitored(card.node):
            world.xid(card, rng.choice([48, 79, 79, 79, 119, 120]))
        world.wait(rng.choice([5, 30, 400]))
        if rng.random() < 0.3:
            world.boot(card.node)
        remediate(world)
        trouble(world, rng)
        assert all(card in faulty for card, what in world.awaited().items() if what == "vendor")
        assert not world.violations


@pytest.mark.soak
@pytest.mark.parametrize("number", range(2 * FACTOR))
def test_no_more_cards_are_out_than_the_shares_and_one_node(number):
    """Of 20 cards, each 5 % are one. The flag of a node may follow its lost card late."""
    rng = seeded(number)
    running, failed = rng.choice([1, 2, 3]), rng.choice([0, 1, 4])
    shares = {"maxUnavailable": f"{5 * running}%", "maxFailed": f"{5 * failed}%"}
    world = MonitoredWorld(4, nodes=tuple("abcde"), **shares)
    for _ in range(14):
        card = rng.choice(world.cards)
        world.xid(card, rng.choice([48, 79, 79]))
        if rng.random() < 0.4:
            world.flagged.discard(card.node)
        if rng.random() < 0.3:
            world.flagged |= {lost.node for lost in world.lost}
        if rng.random() < 0.2:
            remediate(world)
        for _ in range(rng.choice([1, 8])):
            world.run(1)
            assert world.status["inRepair"] + world.status["failed"] < running + failed + 4
        assert not world.violations


def misjudged(world):
    living = (card for card in world.cards if card.node not in world.down)
    return [card for card in living if world._is_held(card) != (card in world.dead)]


def remediate(world):
    for node in world.asking():
        if node == "dead":
            world.down.add(node)
        else:
            world.boot(node)


def end_trouble(world):
    world.has_registry = True
    world.down &= {"dead"}
    world.crashing.clear()
    world.cordoned.clear()


def trouble(world, rng):
    node = rng.choice("ab")
    match rng.randrange(13):
        case 0:
            world.has_registry = False
        case 1:
            world.down.add(node)
        case 2:
            world.crashing.add((node, rng.choice(CLIENTS)))
        case 3:
            world.cordoned.add(node)
            world.delete_pods_on(node)
        case 4:
            world.is_operator_up = False
            world.wait(rng.choice([20, HOUR]))
            world.is_operator_up = True
            world.restart()
        case 5 | 6:
            world.wait(rng.choice([400, HOUR]))
        case 7:
            remediate(world)
        case 8 | 9 | 10:
            end_trouble(world)

"""Random histories of a fleet: dead cards, replacements, pauses, reboots and restores."""

import os
import random
from collections import Counter

import pytest

from dra_core.repair.repair_states import Trigger
from dra_operator.process.resources import CLAIMS, MAINTENANCES, PODS, POLICIES, RULES, SLICES
from dra_testing.plugins.soak import FACTOR
from dra_testing.repair.alert_simulation import AlertSimulation
from dra_testing.repair.fleet_simulation import CLIENTS, DAY, HOUR, FleetSimulation
from dra_testing.repair.xids import (
    DOUBLE_BIT_ECC_ERROR,
    FALLEN_OFF_THE_BUS,
    GSP_ERROR,
    GSP_TIMEOUT,
    PREEMPTIVE_CLEANUP,
)

pytestmark = pytest.mark.slow

XID_SEQUENCES = [
    (DOUBLE_BIT_ECC_ERROR,),
    (DOUBLE_BIT_ECC_ERROR, PREEMPTIVE_CLEANUP),
    (FALLEN_OFF_THE_BUS,),
]
MOSTLY_LOST_CARDS = [DOUBLE_BIT_ECC_ERROR, *[FALLEN_OFF_THE_BUS] * 3, GSP_TIMEOUT, GSP_ERROR]


def seeded(number):
    seed = os.environ["DRAGOMAN_SEED"]
    print(f"to repeat: DRAGOMAN_SEED={seed} DRAGOMAN_SOAK={FACTOR}, case [{number}]")  # noqa: T201
    return random.Random(f"{seed}-{number}")


@pytest.mark.soak
@pytest.mark.parametrize("number", range(4 * FACTOR))
@pytest.mark.parametrize("needs_approval", [False, True], ids=["automatic", "on approval"])
def test_a_fleet_with_a_past_keeps_the_rules(number, needs_approval):
    rng = seeded(number)
    limits = {"maxUnavailable": rng.choice([1, 2]), "maxFailed": rng.choice([1, 4])}
    limits["requireApproval"] = needs_approval
    cluster = FleetSimulation(2, nodes=("a", "b"), relapseWindow="0s", **limits)
    condemned = set()
    for _ in range(45):
        happen(cluster, rng)
        for _ in range(rng.choice([1, 3, 8])):
            approve_some(cluster, rng, 0.15)
            cluster.run(1)
            condemned |= {record.uuid for record in cluster.history() if record.is_condemned}
            assert all(cluster._is_held(card) for card in cluster.cards if card.uuid in condemned)
        assert not cluster.violations

    cluster.faults, cluster.budget_open = [], True
    quiet = 0  # seconds; after a pause the next repair does not begin at once
    for _ in range(600):
        approve_some(cluster, rng, 1)
        cluster.run(1)
        quiet = 0 if cluster.status["inRepair"] else quiet + 1
        if quiet == 20:
            break
    else:  # a card was lost while its driver started
        cluster.wait(2 * HOUR)
    assert (cluster.status["inRepair"], cluster.violations) == (0, [])
    assert all(cluster.clients_on(node) == list(CLIENTS) for node in cluster.nodes)
    assert not cluster.live("gate")

    failed = {item["uuid"] for item in cluster.status["repairs"] if item["phase"] == "Failed"}
    if len(failed) - limits["maxFailed"] < limits["maxUnavailable"]:
        assert {card.uuid for card in cluster.cards if card in cluster.broken} <= failed
    boots = Counter(repair for repair, _ in set(cluster.reboot_requests))
    assert set(boots.values()) <= {1}, "a fault has asked for two reboots"
    assert {record.uuid for record in cluster.history() if record.state == "Open"} >= failed
    if needs_approval:
        assert not unapproved(cluster)


def approve_some(cluster, rng, chance):
    """Also twice, and from a status that is out of date."""
    for waiting in cluster.awaiting():
        for card in cluster.cards:
            if card.uuid == waiting.approval.uuid and rng.random() < chance:
                cluster.approve(card)


def unapproved(cluster):
    """Returns the repairs of faults that no approval has started."""
    records = [record for record in cluster.history() if record.trigger is Trigger.FAULT]
    return [record.name for record in records if not record.name.startswith("repair-approved-")]


def happen(cluster, rng):  # noqa: C901 - one case for each thing that can happen
    card = rng.choice(cluster.cards)
    has_driver = cluster.clients_on(card.node) == list(CLIENTS) and not cluster.live("gate")
    match rng.randrange(18):
        case 0 | 1 | 2 | 3 if has_driver:
            rng.choice([cluster.dead, cluster.wedged, set(), set()]).add(card)
            cluster.faults.clear()
            cluster.report_xid(card, *rng.choice(XID_SEQUENCES))
            cluster.run(3)  # a cordon or a maintenance has the fault before the status can be lost
        case 4 | 5 if has_driver and card not in cluster.broken:
            cluster.schedule(card)
        case 6 if card in cluster.dead and has_driver:
            cluster.reboot(card.node)
            cluster.replace(card)
        case 7 | 8:
            cluster.reboot(next(iter(cluster.nodes_needing_reboot()), card.node))
        case 9:
            cluster.recreate_policy()
        case 10 if rng.random() < 0.5:
            cluster.faults.clear()
            cluster.run(5)  # the backup knows of the last reboot
            cluster.restore()
        case 11:
            cluster.restart()
        case 12:
            cluster.faults = [""] * rng.randrange(12) + [rng.choice(["refused", "lost", "crash"])]
        case 13:
            cluster.budget_open = rng.random() < 0.7
        case 14 if cluster.live("holder"):
            cluster.is_operator_up = False
            cluster.seconds += 800
            cluster.run(5)
            assert all(cluster.clients_on(node) == list(CLIENTS) for node in cluster.nodes)
            cluster.is_operator_up = True
            cluster.restart()
        case 15 | 16:
            plural = rng.choice([PODS, CLAIMS, SLICES, RULES, MAINTENANCES, POLICIES])
            cluster.lagging.add(plural)
            cluster.run(rng.choice([2, 9]))
            if rng.random() < 0.5:
                cluster.expire_watch(plural)
            cluster.lagging.clear()


@pytest.mark.soak
@pytest.mark.parametrize("number", range(2 * FACTOR))
@pytest.mark.parametrize("needs_approval", [False, True], ids=["automatic", "on approval"])
def test_once_the_trouble_has_ended_each_curable_card_returns_without_a_person(
    number, needs_approval
):
    """Each card has one fault. Node "dead" never comes back from its reboot."""
    rng = seeded(number)
    limits = {"maxUnavailable": rng.choice([1, 3]), "maxFailed": 6, "attempts": 1}
    limits["requireApproval"] = needs_approval
    cluster = FleetSimulation(2, nodes=("a", "b", "dead"), **limits)
    cluster.reset_seconds = cluster.test_seconds = 4
    sound = rng.sample(cluster.cards, len(cluster.cards))
    for _ in range(30):
        if sound and rng.random() < 0.4 and cluster.is_monitored(sound[-1].node):
            card = sound.pop()
            cluster.schedule(card)
            kinds = (
                cluster.dead,
                cluster.wedged,
                cluster.hanging,
                cluster.lost_by_reset,
                set(),
                set(),
            )
            rng.choice(kinds).add(card)
            cluster.report_xid(
                card, rng.choice([DOUBLE_BIT_ECC_ERROR, DOUBLE_BIT_ECC_ERROR, FALLEN_OFF_THE_BUS])
            )
            cluster.run(2)
        approve_some(cluster, rng, 0.3)
        cluster.run(rng.randrange(12))
        trouble(cluster, rng)
        assert not cluster.violations

    end_trouble(cluster)
    for seconds in (*[HOUR / 4] * 24, DAY, *[HOUR / 4] * 12):
        remediate(cluster)
        approve_some(cluster, rng, 1)
        cluster.wait(int(seconds))
        if not misjudged(cluster):
            break
    assert not misjudged(cluster), cluster.status
    assert set(Counter(name for name, _ in set(cluster.reboot_requests)).values()) <= {1}
    assert not cluster.violations


@pytest.mark.soak
@pytest.mark.parametrize("number", range(2 * FACTOR))
def test_no_sound_card_waits_for_the_vendor(number):
    """Only the first card of each node ever fails."""
    rng = seeded(number)
    cluster = AlertSimulation(nodes=("a", "b"), maxUnavailable=rng.choice([1, 3]), maxFailed=6)
    faulty = cluster.cards[::3]
    for _ in range(16):
        cluster.cuda_seconds = rng.choice([0, 0, 90, HOUR])
        card = rng.choice(faulty)
        if rng.random() < 0.5 and cluster.is_monitored(card.node):
            cluster.report_xid(card, rng.choice(MOSTLY_LOST_CARDS))
        cluster.wait(rng.choice([5, 30, 400]))
        if rng.random() < 0.3:
            cluster.boot(card.node)
        remediate(cluster)
        trouble(cluster, rng)
        assert all(card in faulty for card, what in cluster.awaited().items() if what == "vendor")
        assert not cluster.violations


@pytest.mark.soak
@pytest.mark.parametrize("number", range(2 * FACTOR))
def test_no_more_cards_are_out_than_the_shares_and_one_node(number):
    """Of 20 cards, each 5 % are one. The flag of a node may follow its lost card late."""
    rng = seeded(number)
    running, failed = rng.choice([1, 2, 3]), rng.choice([0, 1, 4])
    shares = {"maxUnavailable": f"{5 * running}%", "maxFailed": f"{5 * failed}%"}
    cluster = AlertSimulation(4, nodes=tuple("abcde"), **shares)
    for _ in range(14):
        card = rng.choice(cluster.cards)
        cluster.report_xid(
            card, rng.choice([DOUBLE_BIT_ECC_ERROR, FALLEN_OFF_THE_BUS, FALLEN_OFF_THE_BUS])
        )
        if rng.random() < 0.4:
            cluster.flagged.discard(card.node)
        if rng.random() < 0.3:
            cluster.flagged |= {lost.node for lost in cluster.lost}
        if rng.random() < 0.2:
            remediate(cluster)
        for _ in range(rng.choice([1, 8])):
            cluster.run(1)
            assert cluster.status["inRepair"] + cluster.status["failed"] < running + failed + 4
        assert not cluster.violations


def misjudged(cluster):
    living = (card for card in cluster.cards if card.node not in cluster.down)
    return [card for card in living if cluster._is_held(card) != (card in cluster.dead)]


def remediate(cluster):
    for node in cluster.nodes_needing_reboot():
        if node == "dead":
            cluster.down.add(node)
        else:
            cluster.boot(node)


def end_trouble(cluster):
    cluster.has_registry = True
    cluster.down &= {"dead"}
    cluster.crashing.clear()
    cluster.cordoned.clear()


def trouble(cluster, rng):
    node = rng.choice("ab")
    match rng.randrange(13):
        case 0:
            cluster.has_registry = False
        case 1:
            cluster.down.add(node)
        case 2:
            cluster.crashing.add((node, rng.choice(CLIENTS)))
        case 3:
            cluster.cordoned.add(node)
            cluster.delete_pods_on(node)
        case 4:
            cluster.is_operator_up = False
            cluster.wait(rng.choice([20, HOUR]))
            cluster.is_operator_up = True
            cluster.restart()
        case 5 | 6:
            cluster.wait(rng.choice([400, HOUR]))
        case 7:
            remediate(cluster)
        case 8 | 9 | 10:
            end_trouble(cluster)

"""Short histories after which repairs would wait for ever, were their waits in no order."""

from collections.abc import Callable
from typing import NamedTuple

from dra_core.repair.repair_states import Phase
from dra_testing.repair.card_simulation import DRIVER
from dra_testing.repair.fleet_simulation import HOUR
from dra_testing.repair.hanging_simulation import HangingFleet
from dra_testing.repair.xids import DOUBLE_BIT_ECC_ERROR, FALLEN_OFF_THE_BUS


def fleet(**options):
    """The recipe nvidia-taints on one node with three cards."""
    spec = {"requireApproval": False, "pauseClients": False, "maxUnavailable": 1, "maxFailed": 1}
    return HangingFleet(3, **spec | options)


def add_second_policy(cluster):
    """Policy p keeps gpu-0, and q gets gpu-2."""
    cluster.add_policy()
    cluster.edit("p", devices=[{"driver": DRIVER, "device": "gpu-0"}])
    cluster.edit("q", devices=[{"driver": DRIVER, "device": "gpu-2"}])


def repair_of(cluster, device):
    """Returns the repair that has begun with this device and keeps it out, or None."""
    return next((item for _, item in cluster.out() if item.device.device == device), None)


def running_or_failed(cluster):
    """Returns the devices whose repairs are open, except those that a dry run suspends."""
    return [item.device.device for policy, item in cluster.out() if not policy.spec.dry_run]


def run_fairly(cluster):
    """Lets up to three hours pass, in which each request for a reboot is answered."""
    for seconds in (60, 60, 300, HOUR, HOUR, HOUR):
        cluster.wait(seconds)
        for node in cluster.nodes_needing_reboot():
            cluster.boot(node)
        if not running_or_failed(cluster):
            return


def lose_card_with_seven_pods(cluster):
    card = cluster.cards[0]
    card.layout = "static"
    card.partitions = 7
    for name in card.names:
        cluster.schedule(card, name)
    cluster.report_xid(card, FALLEN_OFF_THE_BUS)


def lose_card_before_it_has_a_rule(cluster):
    card = cluster.cards[0]
    cluster.schedule(card)
    cluster.report_xid(card, FALLEN_OFF_THE_BUS)
    card.published = False


def lose_both_cards_of_a_board(cluster):
    """Each gets a repair while it is unpublished, and both repairs then have the whole board."""
    first, second, _ = cluster.cards
    cluster.schedule(second)
    cluster.budget_open = False
    for card in (first, second):
        cluster.report_xid(card, FALLEN_OFF_THE_BUS)
    first.published = second.published = False
    cluster.wait(30)
    first.published = second.published = True
    cluster.budget_open = True


def fail_second_card_before_a_retry(cluster):
    """The second card of a board takes the only place, which the first one's retry needs."""
    first, second, _ = cluster.cards
    second.published = False
    cluster.has_registry = False
    cluster.report_xid(first, DOUBLE_BIT_ECC_ERROR)
    cluster.wait(10)
    while not repair_of(cluster, "gpu-0").is_postponed:
        cluster.wait(30)
    first.published = False
    second.published = True
    cluster.report_xid(second, DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: repair_of(cluster, "gpu-1"))
    assert repair_of(cluster, "gpu-1").phase is Phase.DRAINING
    first.published = True
    cluster.has_registry = True


def begin_restart(cluster):
    add_second_policy(cluster)
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.stopped)


def begin_reset(cluster):
    add_second_policy(cluster)
    cluster.reset_seconds = 20
    cluster.report_xid(cluster.cards[0], DOUBLE_BIT_ECC_ERROR)
    cluster.until(lambda: cluster.resets)
    cluster.run(2)


def fail_card_beside_dry_run(cluster):
    cluster.edit("p", dryRun=True)
    cluster.wait(60)
    cluster.report_xid(cluster.cards[2], DOUBLE_BIT_ECC_ERROR)


def suspend_restart(cluster):
    begin_restart(cluster)
    fail_card_beside_dry_run(cluster)


def suspend_reset(cluster):
    begin_reset(cluster)
    fail_card_beside_dry_run(cluster)


class Cycle(NamedTuple):
    options: dict
    history: Callable
    #: How many cards return, and how many reboots that takes.
    returns: int
    reboots: int


CYCLES = {
    "more pods hang than may terminate": Cycle(
        {"pods_hang": True}, lose_card_with_seven_pods, returns=1, reboots=1
    ),
    "no rule names the lost card": Cycle({}, lose_card_before_it_has_a_rule, returns=1, reboots=1),
    "the older repair needs a reboot": Cycle(
        {"has_boards": True}, lose_both_cards_of_a_board, returns=2, reboots=1
    ),
    "the older repair needs the place": Cycle(
        {"has_boards": True}, fail_second_card_before_a_retry, returns=2, reboots=0
    ),
    "a dry run begins in a restart": Cycle({}, suspend_restart, returns=1, reboots=0),
    "a dry run begins in a reset": Cycle({}, suspend_reset, returns=1, reboots=0),
}


def check_ended(cluster, cycle):
    assert running_or_failed(cluster) == []
    assert cluster.outcomes().count("Returned") == cycle.returns
    assert len(cluster.reboot_requests) == cycle.reboots

"""A policy takes a NoExecute taint of dragoman's drivers and its NoSchedule for one fault."""

import pytest

from dra_testing.repair.card_simulation import DRIVER, XID
from dra_testing.repair.nvidia_simulation import NvidiaSimulation

UNHEALTHY = f"{DRIVER}/unhealthy"


def with_failed_card(items, key=UNHEALTHY, *, paired=True, **when):
    cluster = NvidiaSimulation("plain", "plain", when={"taints": items, "for": "1h", **when})
    cluster.run(1)
    cluster.fail(cluster.cards[0], key=key, effect="NoExecute")
    if paired:
        add_second_half(cluster)
    cluster.run(3)
    return cluster


def add_second_half(cluster):
    card = cluster.cards[0]
    added = {"effect": "NoSchedule", "timeAdded": cluster.now().isoformat()}
    card.further_taints = (card.taint | added,)


def unmatched(cluster):
    return [line for line in cluster.status.get("details", ()) if "no policy matches" in line]


def test_a_policy_for_no_execute_covers_the_pair():
    assert unmatched(with_failed_card([{"key": UNHEALTHY, "effects": ["NoExecute"]}])) == []


def test_a_pair_that_no_policy_matches_is_named_once():
    (line,) = unmatched(with_failed_card([{"key": XID}]))
    assert f"{UNHEALTHY}=79:NoExecute" in line


def test_a_vendors_two_taints_stay_two():
    (line,) = unmatched(with_failed_card([{"key": XID, "effects": ["NoExecute"]}], XID))
    assert f"{XID}=79:NoSchedule" in line


@pytest.mark.parametrize("name", ["unhealthy", "removed"])
def test_the_pair_gets_only_the_remedy_for_no_execute(name):
    key = f"{DRIVER}/{name}"
    items = [
        {"key": key, "effects": ["NoSchedule"]},
        {"key": key, "effects": ["NoExecute"], "needs": "Replacement"},
    ]
    (latch,) = with_failed_card(items, key, latch=True).status["latched"]
    assert latch["needs"] == "Replacement"


def test_the_second_half_that_an_upgrade_adds_is_no_new_fault():
    cluster = with_failed_card([{"key": UNHEALTHY}], paired=False, latch=True)
    (before,) = cluster.status["latched"]

    add_second_half(cluster)
    cluster.run(3)

    (after,) = cluster.status["latched"]
    assert after["latest"] == before["latest"]

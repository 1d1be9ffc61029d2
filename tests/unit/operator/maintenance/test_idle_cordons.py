"""A finished drain does next to nothing, and still notices each change within a step or two."""

from unittest.mock import Mock

import pytest

from dra_testing.repair.card_simulation import DRIVER, CardWorld


@pytest.fixture
def world():
    made = CardWorld("dynamic", "plain")
    card = made.cards[0]
    made.admin_drain("idle", card, driver=DRIVER, pool=card.node, uuid=card.uuid)
    made.run(10)
    assert made.drains["idle"]["status"]["phase"] == "Done"
    return made


def test_it_does_not_look_at_its_devices_again(world, monkeypatch):
    uses = Mock(wraps=world.store.cluster.uses)
    monkeypatch.setattr(world.store.cluster, "uses", uses)
    world.run(10)
    assert not uses.called


def test_a_deleted_rule_comes_back(world):
    world.rules.popitem()
    world.run(1)
    assert world.held() == set(world.cards[0].names)


def test_a_new_partition_is_tainted(world):
    world.cards[0].partitions += 1
    world.run(1)
    assert world.held() == set(world.cards[0].names)


def test_a_pod_that_gets_the_card_is_noticed(world):
    card = world.cards[0]
    world.pods_on["late"] = card.node, card.names[0], card
    world.run(1)
    assert world.drains["idle"]["status"]["phase"] == "Draining"

"""A finished drain does next to nothing, and still notices each change within a step or two."""

from unittest.mock import Mock

import pytest

from dra_testing.repair.card_simulation import DRIVER, CardSimulation


@pytest.fixture
def cluster():
    made = CardSimulation("dynamic", "plain")
    card = made.cards[0]
    made.admin_drain("idle", card, driver=DRIVER, pool=card.node, uuid=card.uuid)
    made.run(10)
    assert made.drains["idle"]["status"]["phase"] == "Done"
    return made


def test_it_does_not_look_at_its_devices_again(cluster, monkeypatch):
    uses = Mock(wraps=cluster.store.cluster.uses)
    monkeypatch.setattr(cluster.store.cluster, "uses", uses)
    cluster.run(10)
    assert not uses.called


def test_a_deleted_rule_comes_back(cluster):
    cluster.rules.popitem()
    cluster.run(1)
    assert cluster.tainted_devices() == set(cluster.cards[0].names)


def test_a_new_partition_is_tainted(cluster):
    cluster.cards[0].partitions += 1
    cluster.run(1)
    assert cluster.tainted_devices() == set(cluster.cards[0].names)


def test_a_pod_that_gets_the_card_is_noticed(cluster):
    card = cluster.cards[0]
    cluster.pods_on["late"] = card.node, card.names[0], card
    cluster.run(1)
    assert cluster.drains["idle"]["status"]["phase"] == "Draining"

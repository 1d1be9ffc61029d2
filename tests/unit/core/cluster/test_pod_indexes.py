"""The indexes of a snapshot's pods give the same answers as a search through all of them."""

import os
import random

import pytest

from dra_core.allocation.placement.feasible_nodes import Fleet
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_testing.objects import builders
from dra_testing.plugins.soak import cases

NODES = ("n3", "n1", "n2")
NAMESPACES = ("default", "ml")


def pod(name, node, namespace="ml", phase="Running"):
    spec = builders.pod_spec(nodeName=node) if node else builders.pod_spec()
    return builders.pod(name, spec, namespace=namespace, status={"phase": phase})


def random_pod(chance):
    """Few names are drawn, so that pods often replace each other."""
    return pod(
        f"p{chance.randrange(6)}",
        chance.choice([*NODES, "", ""]),
        chance.choice([*NAMESPACES, None]),
        chance.choice(["Pending", "Running", "Running", "Succeeded"]),
    )


def identities(pods):
    return [id(item) for item in pods]


def stored_pods(cluster):
    return list(cluster.objects.get("Pod", {}).values())


def check_unbound_pods(cluster):
    expected = [item for item in stored_pods(cluster) if "nodeName" not in item["spec"]]
    assert identities(cluster.unbound_pods().values()) == identities(expected)


def check_fleet(cluster):
    bound = [item for item in stored_pods(cluster) if "nodeName" in item["spec"]]
    expected = [item for item in bound if item["status"]["phase"] != "Succeeded"]
    assert sorted(identities(cluster.fleet().pods)) == sorted(identities(expected))


def check_pods_by_node(cluster):
    fleet = cluster.fleet()
    for node in NODES:
        expected = [item for item in fleet.pods if item["spec"]["nodeName"] == node]
        assert identities(fleet.pods_on(node)) == identities(expected)


def check_pods_by_namespace(cluster):
    fleet = cluster.fleet()
    for name in NAMESPACES:
        expected = [p for p in fleet.pods if (p["metadata"].get("namespace") or "default") == name]
        assert identities(fleet.pods_in(name)) == identities(expected)


CHECKS = (check_unbound_pods, check_fleet, check_pods_by_node, check_pods_by_namespace)


def change_at_random(cluster, chance, steps):
    """The checks come at random, too, since each builds its index if there is none yet."""
    for _ in range(steps):
        action = chance.choice(["add"] * 8 + ["delete"] * 3 + ["check"] * 4 + ["trial", "node"])
        if action == "add":
            cluster.change("MODIFIED", random_pod(chance))
        elif action == "delete":
            cluster.change("DELETED", random_pod(chance))
        elif action == "check":
            chance.choice(CHECKS)(cluster)
        elif action == "node":
            cluster.add([builders.node(chance.choice(NODES))])
        else:
            before = stored_pods(cluster)
            with cluster.trial():
                change_at_random(cluster, chance, steps // 3)
            assert identities(stored_pods(cluster)) == identities(before)


@pytest.mark.soak
def test_the_indexes_follow_additions_removals_and_trials():
    chance = random.Random(os.environ["DRAGOMAN_SEED"])
    for _ in range(cases(100, 500)):
        cluster = ClusterSnapshot(whole=True)
        change_at_random(cluster, chance, 60)
        for check in CHECKS:
            check(cluster)


def test_a_fleet_finds_the_pods_with_which_it_was_made():
    first = pod("first", "n1")
    second = pod("second", "n2", "default")
    fleet = Fleet(pods=[first, second])
    assert list(fleet.pods_on("n2")) == [second]
    assert list(fleet.pods_in("ml")) == [first]


def test_a_fleet_does_not_share_its_list_of_pods_with_its_caller():
    pods = [pod("first", "n1")]
    fleet = Fleet(pods=pods)
    pods.append(pod("second", "n1"))
    assert len(fleet.pods) == 1


def test_named_nodes_come_in_the_order_of_the_fleet():
    fleet = Fleet({name: builders.node(name) for name in NODES})
    assert fleet.in_order(["n2", "deleted", "n3"]) == ["n3", "n2"]

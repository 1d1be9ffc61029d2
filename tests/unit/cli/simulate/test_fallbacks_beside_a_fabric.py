"""Replicas whose first choice under ``firstAvailable`` only few nodes have, or none."""

import random

import pytest

from dra_core.workloads import replicas
from dra_testing.objects import builders
from dra_testing.objects.small_clusters import node, template, workload
from dra_testing.programs import work
from dra_testing.programs.command_line import dra, write

LARGE = "large.example.com"
CHOICES = [
    {"name": "large", "deviceClassName": LARGE},
    {"name": "any", "deviceClassName": builders.GPU},
]


def fabric(nodes, with_large=(), count=1):
    """All nodes share two devices for each of them. Some also have a large device of their own."""
    items = [item for number in range(nodes) for item in node(f"n{number}")]
    devices = (builders.device(f"gpu-{number}") for number in range(2 * nodes))
    items += [builders.resource_slice(None, *devices, pool="fabric")]
    for number in with_large:
        items += [builders.resource_slice(f"n{number}", builders.device("large"), driver=LARGE)]
    request = {"name": "gpu", "firstAvailable": CHOICES}
    return [
        *items,
        builders.device_class(LARGE, LARGE),
        template(request),
        workload(replicas=count),
    ]


def test_the_work_is_linear(tmp_path):
    def steps(nodes):
        file = write(tmp_path / f"{nodes}", *fabric(nodes))
        return work.steps(lambda: dra("simulate", "-f", file))

    steps(1)  # imports
    assert steps(24) < 8 * steps(6)


@pytest.mark.parametrize("seed", range(6))
def test_the_answer_is_that_of_comparing_the_nodes_for_each_replica(tmp_path, monkeypatch, seed):
    draw = random.Random(seed)
    nodes = draw.randint(4, 9)
    items = fabric(nodes, draw.sample(range(nodes), draw.randint(0, 3)), draw.randint(1, 30))
    command = ("simulate", "-o", "json", "-f", write(tmp_path / "c", *items))
    monkeypatch.setattr(replicas, "COMPARED", 3)  # so that a better node can be out of sight
    answer = dra(*command)

    monkeypatch.setattr(replicas.Replicas, "_rank_all_nodes", lambda *_: None)

    assert answer.json()["workloads"]
    assert answer == dra(*command)


def competing(seed):
    """Two requests with fallbacks want the same few large devices, some of which nodes share."""
    draw = random.Random(seed)
    nodes = draw.randint(4, 8)
    items = [item for item in fabric(nodes) if item["kind"] != "ResourceClaimTemplate"]
    for name in (None, *(f"n{number}" for number in range(nodes))):
        devices = [builders.device(f"large-{number}") for number in range(draw.randint(0, 4))]
        items.append(builders.resource_slice(name, *devices, driver=LARGE, pool=name or "shared"))

    def request(name):
        counts = [draw.randint(1, 4) for _ in range(draw.randint(1, 3))]
        large = [CHOICES[0] | {"name": f"c{i}", "count": count} for i, count in enumerate(counts)]
        return {"name": name, "firstAvailable": [*large, CHOICES[1]]}

    return [*items, template(request("a"), request("b"))]


@pytest.mark.parametrize("seed", range(6))
def test_the_answer_is_the_same_if_two_requests_have_fallbacks(tmp_path, monkeypatch, seed):
    command = ("simulate", "-o", "json", "-f", write(tmp_path / "c", *competing(seed)))
    monkeypatch.setattr(replicas, "COMPARED", 3)
    answer = dra(*command)

    monkeypatch.setattr(replicas.Replicas, "_rank_all_nodes", lambda *_: None)

    assert answer.json()["workloads"]
    assert answer == dra(*command)

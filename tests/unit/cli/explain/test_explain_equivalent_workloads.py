"""``dra explain -A`` shares explanations between workloads, and its output does not show it."""

import json
import os
import random
from dataclasses import replace
from unittest import mock

import pytest

from dra_core.pending import explanation_cache, waiting
from dra_testing.objects.small_clusters import HOST, node, pod, pod_spec, running
from dra_testing.objects.waiting_workloads import Waiting, full_cluster
from dra_testing.plugins import soak
from dra_testing.programs.command_line import dra

SEED = os.environ["DRAGOMAN_SEED"] if soak.FACTOR > 1 else "1"
KINDS = ["Deployment", "StatefulSet", "JobSet", "Job"]
VALUES = {
    "kind": KINDS,
    "namespace": ["ml", "web"],
    "pods": [1, 2, 3],
    "missing": [0, 1, 5],
    "gpus": [5, 6],
    "cpu": ["1", "5", "9"],
    "last_cpu": ["1", "5", "9"],
    "last_template": ["gpu", "other"],
    "priority": [0, 10],
    "strategy": ["RollingUpdate", "Recreate"],
    "is_known": [True, False],
    "is_outdated": [False, True],
    "is_spread": [False, True],
    "running_on": ["", "n0/gpu-0", "n1/gpu-0"],
}


def explain_all(objects):
    return dra("explain", "-A", "-o", "json", "-f", "-", stdin=json.dumps(objects)).json()


def explain_separately(objects):
    def unique_shape(_, pod):
        return str(id(pod))

    with mock.patch.object(explanation_cache.Explanations, "_shape_of", unique_shape):
        return explain_all(objects)


@pytest.mark.parametrize("kind", KINDS)
def test_equal_workloads_take_one_explanation(kind):
    with mock.patch.object(waiting, "explain_one", wraps=waiting.explain_one) as explain:
        (group,) = explain_all(full_cluster(kind, nodes=2, workloads=8))["details"]
    assert len(group["facts"]["pods"]) == 8
    assert "(tried)" in str(group)
    assert explain.call_count == 1


def test_workloads_with_running_replicas_take_one_explanation_for_each_result():
    objects = full_cluster("Deployment", nodes=6, workloads=5, running=True)
    objects += Waiting("Deployment", running_on="n0/gpu-1").objects("neighbour")
    with mock.patch.object(waiting, "explain_one", wraps=waiting.explain_one) as explain:
        shared = explain_all(objects)
    assert explain.call_count == len(shared["details"]) == 2
    assert shared == explain_separately(objects)


def test_a_waiting_pod_that_repels_one_workload_tells_it_apart():
    term = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "model1"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    objects = full_cluster("Deployment", nodes=1, workloads=2)
    objects.append(pod("rival", pod_spec(affinity=affinity, resourceClaims=[])))
    shared = explain_all(objects)
    assert len(shared["details"]) == 2
    assert shared == explain_separately(objects)


@pytest.mark.parametrize("difference", [{"last_cpu": "9"}, {"last_template": "other"}])
def test_another_role_tells_workloads_apart(difference):
    base = Waiting("JobSet", pods=2)
    objects = [*node("n0", 2), *node("n1", 2), *base.objects("a")]
    objects += replace(base, **difference).objects("b")
    shared = explain_all(objects)
    assert shared["details"][0]["facts"]["pods"] == ["ml/a-0", "ml/a-1"]
    assert shared == explain_separately(objects)


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
@pytest.mark.parametrize("invalid", [0, 1])
def test_a_workload_with_invalid_replicas_leaves_its_equals_explained(kind, invalid):
    objects = full_cluster(kind, nodes=2, workloads=3)
    workload = [item for item in objects if item["kind"] == kind][invalid]
    workload["spec"]["replicas"] = "${REPLICAS}"
    explained, refused = explain_all(objects)["details"]
    assert len(explained["facts"]["pods"]) == 2
    assert "(tried)" in str(explained)
    assert refused["facts"]["pods"] == [f"ml/model{invalid}-0"]
    assert f"ml/model{invalid}: replicas is '${{REPLICAS}}'; set it to a whole" in refused["text"]


@pytest.mark.parametrize(
    ("kind", "spec", "problem"),
    [
        ("Deployment", {"strategy": "Recreate"}, "spec.strategy is 'Recreate'; use an object"),
        ("Deployment", {"strategy": {"rollingUpdate": "25%"}}, "rollingUpdate is '25%'; use"),
        ("Deployment", {"strategy": {"rollingUpdate": {"maxSurge": "x"}}}, "maxSurge 'x' is"),
        ("Deployment", {"strategy": {"rollingUpdate": {"maxSurge": 0.5}}}, "maxSurge 0.5 is"),
        ("StatefulSet", {"updateStrategy": "OnDelete"}, "spec.updateStrategy is 'OnDelete'"),
        ("StatefulSet", {"updateStrategy": {"rollingUpdate": 1}}, "rollingUpdate is 1; use"),
    ],
)
@pytest.mark.parametrize("invalid", [0, 1])
def test_an_invalid_strategy_leaves_equal_workloads_explained(kind, spec, problem, invalid):
    objects = full_cluster(kind, nodes=2, workloads=3)
    workload = [item for item in objects if item["kind"] == kind][invalid]
    workload["spec"] |= spec
    explained, refused = explain_all(objects)["details"]
    assert len(explained["facts"]["pods"]) == 2
    assert refused["facts"]["pods"] == [f"ml/model{invalid}-0"]
    assert problem in refused["text"]


def test_stateful_sets_of_many_sizes_each_learn_where_they_lack_cpu():
    objects = []
    for cpu in range(1, 9):
        objects += node(f"n{cpu}", 1, allocatable={"cpu": str(cpu)})
        objects += running(f"holder{cpu}", f"n{cpu}/gpu-0")
        kind = "StatefulSet" if cpu < 8 else "Deployment"
        objects += Waiting(kind, gpus=1, cpu=str(cpu)).objects(f"app{cpu}")
    shared = explain_all(objects)
    assert len(shared["details"]) == 8
    assert shared == explain_separately(objects)


@pytest.mark.soak
@pytest.mark.slow
@pytest.mark.parametrize("number", range(soak.cases(12, 12)))
def test_workloads_that_differ_in_one_field_get_what_they_would_get_alone(number):
    draw = random.Random(f"{SEED} {number}")
    base = Waiting(KINDS[number % len(KINDS)], pods=draw.choice([1, 2]), gpus=5)
    if draw.random() < 0.5:  # it lacks cpu instead, so that several replicas can fit on a node
        base = replace(base, gpus=1, cpu="9", last_cpu="9")
    base = replace(base, missing=draw.choice(VALUES["missing"]))
    nodes = [item for n in range(draw.randint(2, 3)) for item in node(f"n{n}", draw.randint(2, 4))]
    for field, values in VALUES.items():
        objects = list(nodes)
        for index, value in enumerate(draw.sample(values, len(values))):
            objects += replace(base, **{field: value}).objects(f"app{index}")
        objects += base.objects("twin")
        assert explain_all(objects) == explain_separately(objects), (base, field)

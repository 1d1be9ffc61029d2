"""``dra simulate`` says that a pod would run only if no choice of the scheduler prevents it."""

import json

import pytest

from dra_testing.objects import builders
from dra_testing.objects.small_clusters import node, pod_spec, template, workload
from dra_testing.programs.command_line import dra


def user(kind, name, count):
    spec = pod_spec(resourceClaims=[builders.from_template(name)])
    item = (
        workload(spec, name=name)
        if kind == "Deployment"
        else builders.pod(name, spec, namespace="ml")
    )
    return [template(builders.request("gpu", count=count), name=name), item]


def simulate(kind, sizes, *flags):
    nodes = [item for number, size in enumerate(sizes) for item in node(f"n{number}", size)]
    items = [*nodes, *user(kind, "small", 1), *user(kind, "large", 2)]
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    return dra("simulate", "-f", "-", *flags, stdin=text)


def first_lines(result):
    return [line for line in result.out.splitlines() if not line.startswith(" ")]


@pytest.mark.parametrize("kind", ["Pod", "Deployment"])
def test_a_pod_whose_node_another_may_take_may_not_run(kind):
    result = simulate(kind, [1, 2])
    small, large = first_lines(result)
    assert "would run" in small
    assert "may not run" in large
    assert "would run" not in large
    assert result.status == 1


def test_the_json_says_which_workload_depends_on_luck():
    answer = simulate("Pod", [1, 2], "-o", "json").json()
    assert answer["fits"] is False
    assert [item["dependsOnLuck"] for item in answer["workloads"]] == [False, True]


@pytest.mark.parametrize("kind", ["Pod", "Deployment"])
def test_pods_that_fit_with_every_choice_would_run(kind):
    result = simulate(kind, [2, 2])
    assert all("would run" in line for line in first_lines(result))
    assert result.status == 0

"""``dra`` takes a NoExecute taint of dragoman's drivers and its NoSchedule for one fault."""

import json

import pytest

from dra_testing.objects import builders, small_clusters
from dra_testing.programs.command_line import dra

DRIVER = "gpu.example.com"
OLD = "2020-01-01T00:00:00Z"


def run(command, key, *objects):
    taints = [{"key": key, "effect": e, "timeAdded": OLD} for e in ("NoExecute", "NoSchedule")]
    items = [builders.resource_slice("n1", {"name": "gpu-0", "taints": taints}), *objects]
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    return dra(*command, "-f", "-", stdin=text).out


@pytest.mark.parametrize("name", ["unhealthy", "removed", "number-reused"])
@pytest.mark.parametrize("command", ["devices", "doctor"])
def test_only_the_taint_that_evicts_is_named(command, name):
    text = run([command], f"{DRIVER}/{name}", builders.claim_of(f"{DRIVER}/n1/gpu-0"))
    assert f"{name}:NoExecute" in text
    assert f"{name}:NoSchedule" not in text


@pytest.mark.parametrize("command", ["devices", "doctor"])
def test_both_taints_of_a_vendor_are_named(command):
    text = run([command], f"{DRIVER}/xid", builders.claim_of(f"{DRIVER}/n1/gpu-0"))
    assert "xid:NoExecute" in text
    assert "xid:NoSchedule" in text


@pytest.mark.parametrize(
    ("tolerations", "named", "not_named"),
    [
        pytest.param([], "NoExecute", "NoSchedule", id="no toleration"),
        pytest.param(
            [{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}],
            "NoSchedule",
            "NoExecute",
            id="a grace period",
        ),
    ],
)
def test_explain_names_one_taint_that_keeps_the_pod_away(tolerations, named, not_named):
    wanted = small_clusters.template(builders.request("gpu", DRIVER, tolerations=tolerations))
    objects = *small_clusters.node("n1", 0)[:1], builders.device_class(DRIVER, DRIVER)
    text = run(
        ["explain", "ml/p"], f"{DRIVER}/unhealthy", *objects, small_clusters.pod("p"), wanted
    )
    assert f"unhealthy:{named}" in text
    assert f"unhealthy:{not_named}" not in text

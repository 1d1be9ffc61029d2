"""``dra`` takes a NoExecute taint of dragoman's drivers and its NoSchedule for one fault."""

import json

import pytest

from dra_testing.objects import builders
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

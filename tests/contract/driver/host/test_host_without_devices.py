"""A node without a device of any set has no ResourceSlice, and still reports problems."""

import json
import tempfile

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.host.host_driver import DRIVER, OnTree
from dra_testing.host.host_tree import HostTree
from dra_testing.objects import builders, pods
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

NODES = ("plain", "with-stick")
SETS = {"stick": {"usb": [{"vendor": "10c4"}]}, "wrong": {"node": ["/dev/a"]}}


@pytest.fixture
def sandbox(short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start("no-slice", nodes=NODES) as made:
        yield made


def run_driver(sandbox, node, tree):
    (tree.root / "sets.yaml").write_text(json.dumps({"sets": SETS}))
    options = {"sets": tree.root / "sets.yaml", "dev": tree.dev, "sysfs": tree.sys}
    sandbox.run_driver(node, OnTree, options | {"cdi": tree.root / "cdi"})


def nodes_with_slices(sandbox):
    return {item["spec"]["nodeName"] for item in sandbox.objects("ResourceSlice")}


def nodes_with_problems(sandbox):
    events = [event for event in sandbox.objects("Event") if event["reason"] == "DriverProblem"]
    return {event["involvedObject"]["name"] for event in events}


def test_only_the_node_with_the_stick_has_a_slice_until_its_set_and_claim_are_gone(
    sandbox, short_path
):
    trees = {node: HostTree(short_path / node) for node in NODES}
    trees["with-stick"].usb("1-1", "10c4:ea60", {"ttyUSB0": "tty"})
    for node, tree in trees.items():
        tree.virtual("fuse")
        run_driver(sandbox, node, tree)
    sandbox.apply(
        builders.device_class("host", DRIVER),
        builders.claim("user", builders.request("r", "host")),
        pods.sleeping_pod("user", {"r": {"resourceClaimName": "user"}}, {"a": ["r"]}),
    )
    sandbox.wait_for_pod("user")
    wait_for("both report the mistake", lambda: nodes_with_problems(sandbox) == set(NODES))
    assert nodes_with_slices(sandbox) == {"with-stick"}

    (trees["with-stick"].root / "sets.yaml").unlink()
    sandbox.restart_driver("with-stick")
    wait_for("it is tainted", lambda: "/removed" in str(sandbox.objects("ResourceSlice")))
    assert "NoExecute" not in str(sandbox.objects("ResourceSlice"))

    sandbox.delete("Pod", "user")
    wait_for("the slice is gone", lambda: not nodes_with_slices(sandbox), 45.0)

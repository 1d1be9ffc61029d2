"""The driver repeats a failed unprepare only if no other pod can have joined the claim."""

import threading
from functools import partial

import pytest

from dra_core.errors import StorageError
from dra_driver.claims import claim_reads, recovery_loop
from dra_testing.driver.claims_in_memory import ClaimsHarness
from testcluster.polling import wait_for

TICK = 0.01
until = partial(wait_for, "the driver's background work", interval=TICK)


@pytest.fixture
def node(tmp_path, monkeypatch):
    monkeypatch.setattr(recovery_loop, "INTERVAL", TICK)
    monkeypatch.setattr(recovery_loop, "_LONGEST_PAUSE", TICK)
    monkeypatch.setattr(claim_reads, "_READ_TIMEOUT", 0)
    harness = ClaimsHarness(tmp_path)
    harness.start()
    yield harness
    harness.stop()


def fail_to_unprepare(node):
    """Prepares the claim "a", and lets its unprepare fail. The fault lasts."""
    if "a" not in node.server.claims:
        node.server.allocate("a", "gpu-0")
    assert node.prepare("a") == ""
    node.vendor.failing = {"unprepare a"}
    assert "the device is busy" in node.unprepare("a")


def allocation(node):
    return node.server.claims["a"]["status"]["allocation"]


def wait_for_recoveries(node):
    """Returns once the driver has looked at the claim several times, or has released it."""
    reads = len(node.server.requests)
    until(lambda: len(node.server.requests) > reads + 3 or "a" not in node.holders())


MAY_BE_JOINED = {
    "same allocation": lambda _: None,
    "other device of this node": lambda node: node.server.allocate("a", "gpu-1"),
    "no node named": lambda node: allocation(node).pop("nodeSelector"),
    "API server is down": lambda node: node.server.failing.update(GET=503),
    "driver restarts": lambda node: node.start(),
    "CDI file is lost": lambda node: node.cdi_file("a").unlink(),
}


@pytest.mark.parametrize("case", MAY_BE_JOINED)
def test_only_the_kubelet_repeats_it_while_a_pod_may_have_joined(node, case):
    fail_to_unprepare(node)
    MAY_BE_JOINED[case](node)
    node.vendor.calls.clear()
    node.vendor.failing = set()

    wait_for_recoveries(node)

    assert node.vendor.calls == []
    assert node.holders() == {"a"}
    assert node.unprepare("a") == ""
    assert node.holders() == set()


CANNOT_BE_JOINED = {
    "deleted": lambda node: node.server.claims.pop("a"),
    "replaced by a namesake": lambda node: node.server.allocate("a", "gpu-0", uid="namesake"),
    "deallocated": lambda node: node.server.claims["a"]["status"].clear(),
    "on another node": lambda node: node.server.allocate("a", "gpu-0", node="n2"),
    "rebooted": lambda node: node.start(boot="second"),
}


@pytest.mark.parametrize("case", CANNOT_BE_JOINED)
def test_the_driver_repeats_it_for_a_kubelet_that_has_forgotten_the_claim(node, case):
    fail_to_unprepare(node)
    CANNOT_BE_JOINED[case](node)
    node.vendor.failing = set()

    until(lambda: node.holders() == set())

    assert not node.cdi_file("a").exists()
    assert node.prepare("next", "gpu-0") == ""


def test_the_driver_repeats_it_if_the_kubelet_skips_unprepare(node):
    node.server.allocate("a", "gpu-0")
    (result,) = allocation(node)["devices"]["results"]
    result["skipNodeOperations"] = ["NodeUnprepareResources"]
    fail_to_unprepare(node)
    node.vendor.failing = set()

    until(lambda: node.holders() == set())

    assert not node.cdi_file("a").exists()


def test_the_driver_repeats_a_rollback_that_has_left_a_cdi_file(node, monkeypatch):
    def fail(_checkpoint):
        raise StorageError("the disk is full")

    monkeypatch.setattr(node.controller.prepared, "write_checkpoint", fail)
    node.vendor.failing = {"unprepare a"}
    assert "the disk is full" in node.prepare("a", "gpu-0")
    assert node.cdi_file("a").exists()
    node.vendor.failing = set()

    until(lambda: node.holders() == set())


def test_few_large_claims_are_recovered_at_once_and_hold_up_no_other(node, monkeypatch):
    large = [f"large-{number}" for number in range(12)]
    for name in large:
        node.server.allocate(name, name)
        node.server.claims[name]["metadata"]["annotations"] = {"note": "x" * 300_000}
        assert node.prepare(name) == ""
    assert node.prepare("small", "gpu-0") == ""
    node.stop()
    started = []
    may_end = threading.Event()
    prepare = node.vendor.prepare

    def slow_prepare(claim, results):
        started.append(claim.reference.name)
        assert may_end.wait(60)
        return prepare(claim, results)

    monkeypatch.setattr(node.vendor, "prepare", slow_prepare)
    node.start(boot="second")
    try:
        until(lambda: "small" in started and len(started) >= 9)
        assert node.unprepare("unknown") == ""
        assert len(started) == 9
    finally:
        may_end.set()
    until(lambda: set(started) == {"small", *large})

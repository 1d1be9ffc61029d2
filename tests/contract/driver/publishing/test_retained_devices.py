"""Removed devices stay published with a taint while claims use them.

The driver is a process with the rights of its service account on a real control plane.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from dra_testing.driver.kubelet import Claim, Kubelet
from dra_testing.driver.node_folders import AllocatedDevice, Claims
from dra_testing.driver.publisher_process import DRIVER, PublisherProcess, devices, numbered
from dra_testing.objects import builders
from testcluster.polling import wait_for

pytestmark = pytest.mark.control_plane

JSON = dict[str, Any]


@pytest.fixture
def claims(harness: PublisherProcess) -> Iterator[Claims]:
    made = Claims(harness.cluster, harness.node)
    yield made
    made.delete_all()


def allocate(claims: Claims, device: str, pool: str = "") -> Claim:
    """An allocated claim that is not prepared."""
    return claims.make([AllocatedDevice(device, DRIVER, pool=pool)])


def kubelet(harness: PublisherProcess) -> Kubelet:
    root = harness.folder / "k"
    registration = root / "plugins_registry" / f"{DRIVER}-reg.sock"
    return Kubelet(root / "plugins" / DRIVER / "dra.sock", registration)


def tainted(harness: PublisherProcess) -> set[str]:
    """Names of the removed devices that are published."""
    key = f"{DRIVER}/removed"
    published = harness.published().items()
    return {n for n, d in published if key in [t["key"] for t in d.get("taints", ())]}


def test_a_removed_device_stays_until_its_claim_is_deleted(
    harness: PublisherProcess, claims: Claims
) -> None:
    """Without a rescan, and with a list of claims that takes time, as in a large cluster."""
    harness.proxy.add(lambda call: "/resourceclaims" in call.path, seconds=0.05)
    harness.start(numbered(3))
    harness.wait_for("d-0", "d-1", "d-2")
    name = allocate(claims, "d-1").name
    at = len(harness.watcher.moments)
    harness.change_pools(devices("d-0"))
    harness.wait_for("d-0", "d-1")
    assert tainted(harness) == {"d-1"}
    wait_for("an Event", lambda: "RemovedDevicesInUse" in [e["reason"] for e in harness.events()])
    claims.delete(name)
    harness.wait_for("d-0")
    assert len(harness.watcher.moments) == at + 2, "one write to taint it, one to remove it"


def test_a_removed_device_stays_until_its_deleted_claim_is_unprepared(
    harness: PublisherProcess, claims: Claims
) -> None:
    """Containers can still use the device; the driver knows that from its record of the claim."""
    harness.start(numbered(3), rescan=0.2)
    harness.wait_for("d-0", "d-1", "d-2")
    claim = allocate(claims, "d-1")
    answers = kubelet(harness).prepare(claim)
    assert [a.error for a in answers.values()] == [""]
    claims.delete(claim.name)
    harness.set_pools(devices("d-0"))
    harness.wait_for("d-0", "d-1")
    harness.driver.stop()
    harness.run(rescan=0.2)
    harness.driver.wait_for("connected to API server")
    harness.wait_until_published()
    assert tainted(harness) == {"d-1"}, "after a restart"
    kubelet(harness).unprepare(claim)
    harness.wait_for("d-0")


def test_a_removed_pool_stays_with_its_devices_in_use(
    harness: PublisherProcess, claims: Claims
) -> None:
    harness.start(
        {"devices": devices("x")}, {"name": "b", "devices": devices("x", "y")}, rescan=0.2
    )
    wait_for("both pools", lambda: len(harness.slices()) == 2)
    answers = kubelet(harness).prepare(allocate(claims, "x"))
    assert [a.error for a in answers.values()] == [""]
    harness.set_pools()
    wait_for("the other pool is deleted", lambda: len(harness.slices()) == 1)
    (item,) = harness.slices()
    assert item["spec"]["pool"]["name"] == harness.node
    assert tainted(harness) == {"x"}


@pytest.mark.parametrize("running", [True, False], ids=["running", "stopped"])
def test_deleted_slices_are_restored_with_removed_devices_in_use(
    harness: PublisherProcess, claims: Claims, running: bool
) -> None:
    """The kubelet deletes them 30 seconds after a driver has stopped."""
    harness.start(numbered(3), rescan=0.2)
    harness.wait_for("d-0", "d-1", "d-2")
    allocate(claims, "d-1")
    if not running:
        harness.driver.stop()
    harness.set_pools(devices("d-0"))
    if running:
        harness.wait_for("d-0", "d-1")
    at = len(harness.watcher.moments)
    harness.delete_slices()
    harness.watcher.saw(None, at)
    if not running:
        harness.run(rescan=0.2)
    harness.wait_for("d-0", "d-1")
    assert tainted(harness) == {"d-1"}


@pytest.mark.parametrize("running", [True, False], ids=["running", "killed"])
def test_a_device_in_use_is_restored_if_its_slice_is_deleted_before_the_next_rescan(
    harness: PublisherProcess, claims: Claims, running: bool
) -> None:
    harness.start(numbered(3))
    harness.wait_until_published()
    allocate(claims, "d-1")
    if running:
        harness.driver.signal(signal.SIGSTOP)
    else:
        harness.driver.kill()
    at = len(harness.watcher.moments)
    harness.delete_slices()
    harness.watcher.saw(None, at)
    if running:
        harness.change_pools(devices("d-0"))
        harness.driver.signal(signal.SIGCONT)
    else:
        harness.start(devices("d-0"))
    harness.wait_for("d-0", "d-1")
    assert tainted(harness) == {"d-1"}


def test_a_removed_device_with_the_maximum_number_of_taints_stays(
    harness: PublisherProcess, claims: Claims
) -> None:
    taints = [{"key": f"example.com/t{number}", "effect": "None"} for number in range(15)]
    evicting = {"key": "example.com/broken", "effect": "NoExecute"}
    harness.start([*devices("x", taints=[*taints, evicting]), *devices("y")], rescan=0.2)
    harness.wait_for("x", "y")
    allocate(claims, "x")
    harness.set_pools(devices("y"))
    harness.wait_for("y", "x")
    assert tainted(harness) == {"x"}
    assert evicting["key"] in [taint["key"] for taint in harness.published()["x"]["taints"]]


def test_a_failed_write_loses_no_device_in_use(harness: PublisherProcess, claims: Claims) -> None:
    """After the first of three slices is written, writes fail for a while."""
    harness.start(numbered(300), rescan=0.2)
    harness.wait_for(*(f"d-{n}" for n in range(300)))
    allocate(claims, "d-1")
    allocate(claims, "d-299")
    writes = iter(range(10_000))
    harness.proxy.add(
        lambda c: c.write and c.about_slices and next(writes) in range(1, 4), status=503
    )
    others = [f"e-{n}" for n in range(200)]
    harness.set_pools(devices(*others))
    harness.wait_for(*others, "d-1", "d-299", timeout=40.0)
    assert tainted(harness) == {"d-1", "d-299"}


def test_a_device_that_is_removed_while_it_is_prepared_stays(
    harness: PublisherProcess, claims: Claims
) -> None:
    harness.start(numbered(2), rescan=0.2)
    harness.wait_for("d-0", "d-1")
    claim = allocate(claims, "d-1")
    asked = threading.Event()
    harness.proxy.add(lambda c: c.path.endswith(claim.name), act=lambda _: asked.set(), seconds=3.0)
    call = threading.Thread(target=lambda: kubelet(harness).prepare(claim))
    call.start()
    try:
        assert asked.wait(20.0)
        harness.set_pools(devices("d-0"))
        wait_for("it is tainted", lambda: tainted(harness) == {"d-1"})
    finally:
        call.join()
    assert set(harness.published()) == {"d-0", "d-1"}


def test_a_device_in_use_keeps_its_last_valid_attributes(
    harness: PublisherProcess, claims: Claims
) -> None:
    old = {"model": {"string": "a"}}
    harness.start([*devices("x", attributes=old), *devices("y")], rescan=0.2)
    harness.wait_for("x", "y")
    allocate(claims, "x")
    harness.set_pools([*devices("x", attributes={"model": {"string": "a" * 65}}), *devices("y")])
    wait_for("it is tainted", lambda: tainted(harness) == {"x"})
    assert harness.published()["x"]["attributes"] == old
    harness.set_pools([*devices("x", attributes={"model": {"string": "b"}}), *devices("y")])
    wait_for("the taint is removed", lambda: tainted(harness) == set())
    assert set(harness.published()) == {"x", "y"}


BROKEN = {"key": "example.com/broken", "effect": "NoExecute"}
TOO_LONG = {"model": {"string": "a" * 65}}


def taints_of(harness: PublisherProcess, name: str) -> set[str]:
    found = harness.published().get(name, {}).get("taints", ())
    return {f"{t['key']}={t.get('value', '')}:{t['effect']}" for t in found}


@pytest.mark.slow
@pytest.mark.any_cluster
@pytest.mark.parametrize("lifted", [True, False], ids=["lifted", "holds"])
def test_a_restored_device_has_the_taints_that_it_had_last(
    harness: PublisherProcess, claims: Claims, lifted: bool
) -> None:
    before, after = ([BROKEN], []) if lifted else ([], [BROKEN])
    harness.start([*devices("x", taints=before), *devices("y")], rescan=0.2)
    harness.wait_for("x", "y")
    harness.set_pools([*devices("x", taints=after), *devices("y")])
    wait_for("the taint changes", lambda: len(taints_of(harness, "x")) == len(after))
    allocate(claims, "x")
    harness.set_pools(devices("y"))
    harness.wait_for("y", "x")
    expected = taints_of(harness, "x")
    assert len(expected) == len(after) + 1
    harness.driver.stop()
    harness.delete_slices()
    harness.run()
    wait_for("it is restored", lambda: taints_of(harness, "x"))
    assert taints_of(harness, "x") == expected


@pytest.mark.any_cluster
def test_a_taint_with_an_invalid_value_has_its_effect(
    harness: PublisherProcess, claims: Claims
) -> None:
    harness.start(devices("x", "y"), rescan=0.2)
    harness.wait_for("x", "y")
    allocate(claims, "x")
    harness.set_pools(devices("x", "y", taints=[BROKEN | {"value": "XID 79: fell off the bus"}]))
    wait_for("it is tainted", lambda: taints_of(harness, "x"))
    expected = {"example.com/broken=XID-79-fell-off-the-bus:NoExecute"}
    assert taints_of(harness, "x") == taints_of(harness, "y") == expected
    wait_for("an Event has the value", lambda: "published as" in str(harness.events()))


@pytest.mark.any_cluster
def test_the_taints_of_an_invalid_device_in_use_follow_the_driver(
    harness: PublisherProcess, claims: Claims
) -> None:
    removed = f"{DRIVER}/removed=:NoSchedule"
    harness.start(devices("x"), rescan=0.2)
    harness.wait_for("x")
    allocate(claims, "x")
    harness.set_pools(devices("x", attributes=TOO_LONG, taints=[BROKEN]))
    wait_for("it is tainted", lambda: taints_of(harness, "x"))
    assert taints_of(harness, "x") == {removed, "example.com/broken=:NoExecute"}
    harness.set_pools(devices("x", attributes=TOO_LONG))
    wait_for("the taint is lifted", lambda: taints_of(harness, "x") == {removed})


def test_without_taints_a_removed_device_in_use_stays(
    harness: PublisherProcess, claims: Claims
) -> None:
    harness.proxy.add(lambda _: True, strip=("taints",))
    harness.start(numbered(3), rescan=0.2)
    harness.wait_for("d-0", "d-1", "d-2")
    allocate(claims, "d-1")
    harness.set_pools(devices("d-0"))
    harness.wait_for("d-0", "d-1")
    assert harness.published()["d-1"] == {
        "name": "d-1",
        "attributes": {"dragoman.internal/removed": {"bool": True}},
    }


def test_the_scheduler_counts_what_a_removed_device_consumes(
    harness: PublisherProcess, claims: Claims
) -> None:
    """Of a counter of 4, a removed device uses 2."""
    cluster = harness.cluster

    def slot(name: str, value: int) -> JSON:
        counters = {"slots": {"value": str(value)}}
        return {"name": name, "consumesCounters": [{"counterSet": "gpu", "counters": counters}]}

    sets = [{"name": "gpu", "counters": {"slots": {"value": "4"}}}]
    harness.start({"devices": [slot("old", 2)], "sharedCounters": sets}, rescan=0.2)
    wait_for("it is published", lambda: set(harness.published()) == {"old"})
    allocate(claims, "old")
    new = [slot("whole", 4), slot("half", 2)]
    harness.set_pools({"devices": new, "sharedCounters": sets})
    wait_for(
        "the new devices are published",
        lambda: set(harness.published()) == {"old", "whole", "half"},
    )

    capacity = {"cpu": "4", "memory": "8Gi", "pods": "10"}
    status = {"status": {"capacity": capacity, "allocatable": capacity}}
    cluster.api("PATCH", f"/api/v1/nodes/{harness.node}/status", status, patch="merge")
    group, namespace = "/apis/resource.k8s.io/v1", "/api/v1/namespaces/default"
    selector = {"cel": {"expression": f"device.driver == '{DRIVER}'"}}
    name = f"counted-{harness.node}"
    cluster.api(
        "POST",
        f"{group}/deviceclasses",
        {"metadata": {"name": name}, "spec": {"selectors": [selector]}},
    )
    path = f"{group}/namespaces/default/resourceclaims"
    cluster.api("POST", path, builders.claim(name, builders.request("r", name)))
    pod: JSON = {
        "nodeSelector": {},
        "containers": [{"name": "c", "image": "none", "resources": {"claims": [{"name": "r"}]}}],
        "tolerations": [{"operator": "Exists"}],
        "resourceClaims": [{"name": "r", "resourceClaimName": name}],
        "terminationGracePeriodSeconds": 0,
    }
    cluster.api("POST", f"{namespace}/pods", {"metadata": {"name": name}, "spec": pod})
    try:
        found = wait_for(
            "a device", lambda: cluster.api("GET", f"{path}/{name}").get("status"), timeout=60.0
        )
        (result,) = found["allocation"]["devices"]["results"]
        assert result["device"] == "half", "the other one needs all counters"
    finally:
        cluster.api("DELETE", f"{namespace}/pods/{name}?gracePeriodSeconds=0")
        cluster.api("DELETE", f"{group}/deviceclasses/{name}")
        cluster.api("DELETE", f"{path}/{name}")

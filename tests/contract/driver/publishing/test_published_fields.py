"""Each field that a driver publishes is stored by the server, or reported as dropped.

On API servers 1.37 and 1.36, with feature gates on and off.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from dra_core.wire import dropped_fields
from dra_testing.driver.publisher_process import FEATURE, PublisherProcess, devices, numbered
from dra_testing.plugins.suites import on_version
from dra_testing.programs.program import Program
from testcluster import start
from testcluster.cluster import Cluster
from testcluster.fixtures import unique_name
from testcluster.polling import wait_for
from testcluster.progress import Progress
from testcluster.record import Options

pytestmark = pytest.mark.control_plane

JSON = dict[str, Any]

#: Gates that can be off in both versions.
OFF = (
    "DRAConsumableCapacity=false,DRADeviceBindingConditions=false,DRADeviceTaints=false,"
    "DRADeviceTaintRules=false,DRAPartitionableDevices=false"
)
WITHOUT = ("kube-controller-manager", "kube-scheduler")
SELECTOR = {
    "nodeSelectorTerms": [
        {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]}
    ]
}
RANGE = {"default": "1", "validRange": {"min": "1", "max": "4", "step": "1"}}
VALUES = {"default": "1Gi", "validValues": ["1Gi", "2Gi"]}
EVERYTHING: JSON = {
    "sharedCounters": [{"name": "gpu-0", "counters": {"slots": {"value": "4"}}}],
    "partitionTypeAttribute": "pools.example.com/profile",
    "skipNodeOperations": ["NodePrepareResources", "NodeUnprepareResources"],
    "devices": [
        {
            "name": "plain",
            "attributes": {
                "text": {"string": "x"},
                "count": {"int": 0},
                "flag": {"bool": False},
                "other.example.com/firmware": {"version": "1.2.3-rc.1"},
            },
            "capacity": {"memory": {"value": "80Gi"}},
        },
        {
            "name": "listed",
            "attributes": {
                "texts": {"strings": ["a", "b"]},
                "counts": {"ints": [0, 1]},
                "flags": {"bools": [True, False]},
                "versions": {"versions": ["1.0.0", "2.0.0"]},
            },
        },
        {
            "name": "tainted",
            "taints": [
                {
                    "key": "pools.example.com/sick",
                    "value": "v",
                    "effect": "NoExecute",
                    "timeAdded": "2026-01-02T03:04:05Z",
                }
            ],
        },
        {
            "name": "shared",
            "allowMultipleAllocations": True,
            "capacity": {
                "cores": {"value": "4", "requestPolicy": RANGE},
                "memory": {"value": "2Gi", "requestPolicy": VALUES},
            },
        },
        {
            "name": "bound",
            "bindsToNode": True,
            "bindingConditions": ["pools.example.com/ready"],
            "bindingFailureConditions": ["pools.example.com/failed"],
        },
        {
            "name": "part",
            "attributes": {"profile": {"string": "half"}},
            "consumesCounters": [
                {
                    "counterSet": "gpu-0",
                    "counters": {"slots": {"value": "2"}},
                    "compatibilityGroups": ["halves"],
                }
            ],
        },
    ],
}
SELECTED: JSON = {"name": "selected", "nodes": SELECTOR, "devices": devices("on-some")}
ALL: JSON = {"name": "rack/all", "nodes": "all", "devices": devices("on-all")}
MAPPED: JSON = {
    "name": "mapped",
    "devices": [
        {
            "name": "numa-0",
            "allowMultipleAllocations": True,
            "capacity": {"cores": {"value": "4", "requestPolicy": RANGE}},
            "nodeAllocatableResources": {
                "cpu": {
                    "mapping": {"capacityKey": "cores", "capacityMultiplier": "2"},
                    "overhead": {"perPod": "10m", "perContainer": "1m"},
                },
                "memory": {"mapping": {"deviceMultiplier": "64Mi"}},
            },
        }
    ],
}


def each(node: str) -> JSON:
    """Devices with their own node selection."""
    found = [
        {"name": "here", "nodeName": node},
        {"name": "there", "nodeSelector": SELECTOR},
        {"name": "everywhere", "allNodes": True},
    ]
    return {"name": "each", "nodes": "each", "devices": found}


@pytest.fixture(
    scope="module",
    params=["1.37-on", "1.37-off", on_version("1.36", "1.36-on"), on_version("1.36", "1.36-off")],
)
def server(request: pytest.FixtureRequest) -> Iterator[tuple[str, Cluster]]:
    version, _, gates = request.param.partition("-")
    if gates == "on":
        fixture = {"1.37": "control_plane", "1.36": "control_plane_136"}[version]
        yield request.param, request.getfixturevalue(fixture)
        return
    options = Options(name=unique_name("f"), version=version, gates=OFF, without=WITHOUT)
    cluster = start.up(options, Progress(), owner=os.getpid())
    try:
        yield request.param, cluster
    finally:
        start.down(cluster.name, Progress())


@pytest.fixture
def param(server: tuple[str, Cluster]) -> str:
    return server[0]


@pytest.fixture
def harness(
    server: tuple[str, Cluster], short_path: Path, start_driver: Callable[..., Program]
) -> Iterator[PublisherProcess]:
    made = PublisherProcess(server[1], short_path, start_driver)
    yield made
    made.close()


def sent_devices(harness: PublisherProcess, withheld: set[str]) -> dict[str, JSON]:
    pools = [EVERYTHING, SELECTED, ALL, each(harness.node), MAPPED]
    return {d["name"]: d for p in pools for d in p["devices"] if d["name"] not in withheld}


def reported(harness: PublisherProcess) -> str:
    """All messages of the driver about unavailable fields."""
    found = [r["fields"] for r in harness.driver.events("feature unavailable")]
    found += [f for r in harness.driver.events("fields dropped by API server") for f in r["fields"]]
    return "; ".join(found)


def test_every_field_is_kept_or_reported(harness: PublisherProcess, param: str) -> None:
    harness.declare_feature()
    fallbacks = dict.fromkeys(
        [
            "DRADeviceTaints",
            "DRAPartitionableDevices",
            "DRADeviceCompatibilityGroups",
            "DRADeviceBindingConditions",
            "DRAConsumableCapacity",
        ],
        "publish without",
    )
    offered = [
        {**pool, "fallbacks": fallbacks}
        for pool in (EVERYTHING, SELECTED, ALL, each(harness.node), MAPPED)
    ]
    harness.start(*offered)
    harness.wait_until_published()
    stored = harness.published()
    # Without the gate a pool of devices with their own node selection cannot be published.
    gone = {"here", "there", "everywhere"} if param.endswith("off") else set()
    sent = sent_devices(harness, gone)
    assert stored.keys() == sent.keys()
    lost = {
        field
        for name, device in sent.items()
        for field in dropped_fields(device, stored[name])
        if "nodeAllocatable" not in field
    }
    found = reported(harness)
    for field in lost:
        word = field.replace("[]", "").split(".")
        known = {"attributes": "list", "capacity": "requestPolicy"}.get(word[0], word[0])
        if word[-1] == "compatibilityGroups":
            known = "compatibilityGroups"
        assert known in found, (field, found)
    specs = [s["spec"] for s in harness.slices()]
    assert any(s["pool"]["name"] == "rack/all" and s["allNodes"] for s in specs)
    assert any(s.get("nodeSelector") == SELECTOR for s in specs)
    if param == "1.37-on":
        assert lost == set()
        assert found == ""
        assert any(s.get("partitionTypeAttribute") for s in specs)
        assert all(
            s["skipNodeOperations"] == EVERYTHING["skipNodeOperations"]
            for s in specs
            if s["pool"]["name"] == harness.node
        )
        assert any(s.get("sharedCounters") == EVERYTHING["sharedCounters"] for s in specs)
        assert any(s.get("perDeviceNodeSelection") for s in specs)
    else:
        assert "skipNodeOperations" in found
        assert "partitionTypeAttribute" in found or param.endswith("off")
    if param.endswith("off"):
        for gate_fields in ("taints", "consumesCounters", "bindingConditions", "requestPolicy"):
            assert gate_fields in found
        adapted = harness.driver.events("pool published without unsupported features")
        changes = [change for record in adapted for change in record["changes"]]
        assert "pool withheld: needs DRAPartitionableDevices" in changes


def test_node_allocatable_resources_have_the_field_of_the_version(
    harness: PublisherProcess, param: str
) -> None:
    harness.declare_feature()
    keep = {"DRAConsumableCapacity": "publish without"}
    harness.start({**MAPPED, "fallbacks": keep})
    harness.wait_until_published()
    device = harness.published()["numa-0"]
    newer = device.get("nodeAllocatableResources")
    older = device.get("nodeAllocatableResourceMappings")
    accounting = harness.driver.conditions()["NodeAllocatableResources"][1]
    if param == "1.37-on":
        assert newer == MAPPED["devices"][0]["nodeAllocatableResources"]
        assert older is None
        assert accounting == "scheduler and kubelet"
    elif param == "1.36-on":
        assert newer is None
        assert older == {
            "cpu": {"capacityKey": "cores", "allocationMultiplier": "2"},
            "memory": {"allocationMultiplier": "64Mi"},
        }
        assert accounting.startswith("scheduler only")
        (adapted,) = harness.driver.events("pool published without unsupported features")
        assert "overhead" in " ".join(adapted["changes"])
    else:
        assert newer is None
        assert older is None
        assert accounting.startswith("inactive: the API server dropped")
        found = [r["feature"] for r in harness.driver.events("feature unavailable")]
        assert FEATURE in found


def test_a_node_that_does_not_declare_the_feature(
    control_plane: Cluster, short_path: Path, start_driver: Callable[..., Program]
) -> None:
    """1.37 forbids the whole slice then; the devices are published without the mapping."""
    harness = PublisherProcess(control_plane, short_path, start_driver)
    try:
        harness.start(MAPPED, rescan=0.5)
        wait_for("the device is published", lambda: "numa-0" in harness.published())
        assert "nodeAllocatableResources" not in harness.published()["numa-0"]
        assert harness.published()["numa-0"]["allowMultipleAllocations"] is True
        harness.wait_until_published()
        assert "does not support" in harness.driver.conditions()["NodeAllocatableResources"][1]
        (found,) = harness.driver.events("feature unavailable")
        assert found["feature"] == FEATURE
        wait_for("the Node has the event", lambda: len(harness.events()) == 1)
        # The kubelet declares the feature later; it is retried after a minute.
        harness.declare_feature()
        wait_for(
            "the mapping is published",
            lambda: "nodeAllocatableResources" in harness.published()["numa-0"],
            timeout=90.0,
        )
        assert harness.driver.conditions()["NodeAllocatableResources"][1] == "scheduler and kubelet"
        assert len(harness.driver.events("feature available")) == 1
    finally:
        harness.close()


def test_a_change_raises_the_generation_of_a_pool_of_one_slice(harness: PublisherProcess) -> None:
    harness.start(devices("d", attributes={"serial": {"int": 1}}))
    harness.wait_for("d")
    (before,) = harness.slices()
    harness.change_pools(devices("d", attributes={"serial": {"int": 2}}))

    def raised() -> bool:
        (after,) = harness.slices()
        spec, was = after["spec"], before["spec"]
        return bool(
            spec["devices"] != was["devices"]
            and spec["pool"] == was["pool"] | {"generation": 2}
            and after["metadata"]["generation"] == before["metadata"]["generation"] + 1
        )

    wait_for("one write has raised the pool's generation", raised)


def test_devices_with_long_selectors_fit_into_etcd(
    control_plane: Cluster, short_path: Path, start_driver: Callable[..., Program]
) -> None:
    nodes = {"key": "name", "operator": "In", "values": [f"{n:063}" for n in range(250)]}
    selector = {"nodeSelectorTerms": [{"matchExpressions": [nodes]}]}
    with closing(PublisherProcess(control_plane, short_path, start_driver)) as harness:
        harness.start({"nodes": "each", "devices": numbered(128, nodeSelector=selector)})
        wait_for("all are published", lambda: len(harness.published()) == 128, 60, interval=0.5)

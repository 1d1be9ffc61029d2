"""desired_pools: what is published of the pools that the driver reports."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dra_core.errors import ApiForbidden, ApiUnavailable
from dra_core.model.devices import AllocatableMapping, Device, DeviceId, NodeAllocatable
from dra_core.model.slices import Nodes, Pool, PublishedSlice
from dra_core.model.taints import DeviceTaint
from dra_core.names import DeviceName, DriverName, NodeName, PoolName
from dra_core.quantity import Quantity
from dra_driver.process import metrics
from dra_driver.publishing.desired_pools import DesiredPools
from dra_driver.publishing.discovery import DiscoveryResult
from dra_driver.publishing.events import EventRecorder
from dra_driver.publishing.retention import DeviceUsage, Retention

DRIVER, NODE = DriverName("gpu.example.com"), NodeName("n1")
POOL = PoolName("n1")
A, B = Device(DeviceName("a")), Device(DeviceName("b"))
TAINT = DeviceTaint("gpu.example.com/removed", "NoSchedule")


class Harness:
    """The desired pools of a node; ``in_use`` are names of devices of prepared claims."""

    def __init__(self) -> None:
        self.in_use: set[str] = set()
        self.now = 0.0
        self.registry = metrics.registry()
        self.events: list[str] = []
        self.recorder = EventRecorder(lambda _, __, note: self.events.append(note), lambda: None)
        usage = DeviceUsage(self._prepared, frozenset, lambda: self.now)
        self.desired = DesiredPools(
            DRIVER,
            NODE,
            retention=Retention(DRIVER, NODE, usage),
            metrics=self.registry,
            events=self.recorder,
        )

    def _prepared(self) -> set[DeviceId]:
        return {DeviceId(DRIVER, POOL, DeviceName(name)) for name in self.in_use}

    def discover(self, *pools: Pool) -> None:
        self.desired.update(DiscoveryResult(pools))

    def published(self, *devices: Device) -> list[PublishedSlice]:
        return [PublishedSlice("00000-n1", POOL, 1, 1, devices)]

    def names(self, published: list[PublishedSlice]) -> dict[str, list[str]]:
        return {p.name: [d.name for d in p.devices] for p in self.pools(published)}

    def pools(self, published: list[PublishedSlice]) -> list[Pool]:
        adapted = [self.desired.adapt(pool, ()).pool for pool in self.desired.pools(published)]
        return [pool for pool in adapted if pool is not None]


@pytest.fixture
def harness() -> Harness:
    return Harness()


def test_a_failed_discovery_keeps_the_pools(harness: Harness) -> None:
    assert not harness.desired.discovered
    harness.desired.update(DiscoveryResult(error="not now"))
    assert not harness.desired.discovered
    harness.discover(Pool(POOL, (A,)))
    harness.desired.update(DiscoveryResult(error="not now"))
    assert harness.desired.last_error == "not now"
    assert harness.names([]) == {"n1": ["a"]}


def test_a_pool_that_became_invalid_stays_unchanged(harness: Harness) -> None:
    harness.discover(Pool(POOL, (A,)))
    harness.discover(Pool(POOL, (A, A)), Pool(PoolName("n1/other"), (B,)))
    assert "two devices named 'a'" in harness.desired.last_error
    assert harness.names([]) == {"n1": ["a"], "n1/other": ["b"]}
    harness.discover(Pool(POOL, (A,)), Pool(POOL, (B,)))
    assert "two pools named 'n1'" in harness.desired.last_error


def test_a_removed_device_stays_while_it_is_in_use(harness: Harness) -> None:
    harness.discover(Pool(POOL, (A,)))
    assert harness.names(harness.published(A, B)) == {"n1": ["a"]}
    harness.in_use = {"b"}
    (pool,) = harness.pools(harness.published(A, B))
    assert pool.devices == (A, replace(B, taints=(TAINT,)))
    assert harness.pools(harness.published(*pool.devices)) == [pool], "it is stable"
    harness.discover(Pool(POOL, (A, B)))
    assert harness.pools(harness.published(*pool.devices)) == [Pool(POOL, (A, B))]


def test_a_removed_pool_stays_with_its_devices_in_use(harness: Harness) -> None:
    harness.discover()
    harness.in_use = {"b"}
    (pool,) = harness.pools(harness.published(A, B))
    assert pool == Pool(POOL, (replace(B, taints=(TAINT,)),))


def test_a_device_in_use_of_an_older_generation_stays(harness: Harness) -> None:
    """A pool may be incomplete after a crash."""
    harness.discover(Pool(POOL, (A,)))
    harness.in_use = {"b"}
    old = PublishedSlice("00001-n1", POOL, 1, 2, (B,))
    new = PublishedSlice("00000-n1", POOL, 2, 1, (A,))
    assert harness.names([old, new]) == {"n1": ["a", "b"]}


def test_a_rejected_device_is_left_out_until_it_changes(harness: Harness) -> None:
    harness.discover(Pool(POOL, (A, B)))
    (pool,) = harness.desired.pools([])
    wanted = harness.published(*pool.devices)[0]
    assert not harness.desired.rejected.add(
        wanted, [("spec.pool", "wrong"), ("spec.devices[9].name", "?")]
    )
    causes = [("spec.devices[1].name", "too plain"), ("spec.devices[1]", "and dull")]
    assert harness.desired.rejected.add(wanted, causes)
    assert harness.desired.adapt(pool, ()).pool == Pool(POOL, (A,))
    assert 'devices_rejected{by="server",pool="n1"} 1' in harness.registry.text()
    better = replace(pool, devices=(A, replace(B, attributes={"x": 1})))
    assert harness.desired.adapt(better, ()).pool == better
    assert 'devices_rejected{by="server",pool="n1"} 0' in harness.registry.text()
    assert harness.desired.adapt(pool, ()).pool == Pool(POOL, (A,))
    harness.desired.forget_server_version()
    harness.desired.detect_server_version(lambda: 37)
    assert harness.desired.adapt(pool, ()).pool == pool, "another server may accept it"


@pytest.mark.parametrize("minor", [35, 36, 37, 38])
def test_node_resources_have_the_shape_of_the_server(harness: Harness, minor: int) -> None:
    harness.desired.detect_server_version(lambda: minor)
    mapping = AllocatableMapping(device_multiplier=Quantity.parse("1"))
    mapped = replace(A, node_allocatable={"cpu": NodeAllocatable(mapping)})
    pool = harness.desired.adapt(Pool(POOL, (mapped,)), ()).pool
    assert pool is not None
    (device,) = pool.devices
    assert bool(device.node_allocatable) == (minor >= 37)
    assert bool(device.node_allocatable_136) == (minor == 36)


def test_without_permission_to_read_the_version_the_newest_is_assumed(harness: Harness) -> None:
    def forbidden() -> int:
        raise ApiForbidden("no /version for you")

    def silent() -> int:
        raise ApiUnavailable("no answer")

    with pytest.raises(ApiUnavailable):
        harness.desired.detect_server_version(silent)
    assert harness.desired.server_minor is None
    harness.desired.detect_server_version(forbidden)
    assert harness.desired.server_minor == 37


def test_a_pool_that_needs_an_unavailable_feature_is_withheld(harness: Harness) -> None:
    pool = Pool(POOL, (replace(A, all_nodes=True),), nodes=Nodes.EACH_DEVICE)
    assert harness.desired.adapt(pool, ["DRAPartitionableDevices"]).pool is None


def test_removed_devices_are_reported_for_their_own_pool_only(harness: Harness) -> None:
    fabric = Pool(PoolName("f"), (replace(A, all_nodes=True),), nodes=Nodes.EACH_DEVICE)
    harness.discover(Pool(POOL, (A,)), fabric)
    harness.in_use = {"b"}
    for pool in harness.desired.pools(harness.published(A, B)):
        harness.desired.report_published(harness.desired.adapt(pool, ["DRAPartitionableDevices"]))
    harness.recorder.flush()
    (event,) = harness.events
    assert event.startswith("1 device(s) of pool 'n1' removed while in use")

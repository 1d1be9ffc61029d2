"""Node-allocatable resources are converted between 1.36 and 1.37."""

from __future__ import annotations

import pytest

from dra_core import wire
from dra_core.model.devices import (
    AllocatableMapping,
    AllocatableOverhead,
    Device,
    NodeAllocatable,
    NodeAllocatableMapping136,
)
from dra_core.model.slices import Pool
from dra_core.names import DeviceName, PoolName
from dra_core.quantity import Quantity
from dra_driver.publishing.rules.node_allocatable import (
    ConvertedPool,
    convert,
    describe_accounting,
    to_136,
    to_137,
)

ONE, TWO = Quantity.parse("1"), Quantity.parse("2")


@pytest.mark.parametrize(
    ("older", "newer"),
    [
        (NodeAllocatableMapping136(), AllocatableMapping(device_multiplier=ONE)),
        (
            NodeAllocatableMapping136("cores"),
            AllocatableMapping(capacity_key="cores", capacity_multiplier=ONE),
        ),
        (NodeAllocatableMapping136(None, TWO), AllocatableMapping(device_multiplier=TWO)),
        (
            NodeAllocatableMapping136("cores", TWO),
            AllocatableMapping(capacity_key="cores", capacity_multiplier=TWO),
        ),
    ],
)
def test_a_missing_multiplier_is_one_and_without_a_key_it_counts_devices(
    older: NodeAllocatableMapping136, newer: AllocatableMapping
) -> None:
    assert to_137(older) == NodeAllocatable(newer)
    back = to_136(NodeAllocatable(newer))
    assert back is not None
    assert to_137(back) == NodeAllocatable(newer)


def test_overhead_is_not_supported_by_136() -> None:
    overhead = AllocatableOverhead(per_pod=ONE)
    assert to_136(NodeAllocatable(overhead=overhead)) is None
    mapped = NodeAllocatable(AllocatableMapping(device_multiplier=TWO), overhead)
    assert to_136(mapped) == NodeAllocatableMapping136(None, TWO)


def sockets(**resources: NodeAllocatable) -> Pool:
    return Pool(PoolName("p"), (Device(DeviceName("s0"), node_allocatable=resources),))


BOTH = NodeAllocatable(
    AllocatableMapping("cores", Quantity.parse("2")),
    AllocatableOverhead(per_pod=Quantity.parse("1")),
)


@pytest.mark.parametrize("minor", [35, 36, 37, 38])
def test_resources_are_converted_to_the_version(minor: int) -> None:
    (device,) = convert(sockets(cpu=BOTH), minor).pool.devices
    data = wire.device_to_json(device)
    del data["name"]
    if minor >= 37:
        mapping: object = {"capacityKey": "cores", "capacityMultiplier": "2"}
        newer = {"mapping": mapping, "overhead": {"perPod": "1"}}
        assert data == {"nodeAllocatableResources": {"cpu": newer}}
    elif minor == 36:
        cpu = {"capacityKey": "cores", "allocationMultiplier": "2"}
        assert data == {"nodeAllocatableResourceMappings": {"cpu": cpu}}
    else:
        assert data == {}


def test_unsupported_parts_are_reported() -> None:
    assert convert(sockets(cpu=BOTH), 37).unsupported == ()
    assert convert(sockets(cpu=BOTH), 36).unsupported == (
        "Kubernetes 1.36 has no overhead (resource 'cpu')",
    )
    (lost,) = convert(sockets(cpu=BOTH), 35).unsupported
    assert "1.35 does not count" in lost
    plain = Pool(PoolName("p"), (Device(DeviceName("d")),))
    assert convert(plain, 35) == ConvertedPool(plain)


def test_mappings_of_136_are_converted_to_137() -> None:
    older = {"cpu": NodeAllocatableMapping136("cores")}
    pool = Pool(PoolName("p"), (Device(DeviceName("d"), node_allocatable_136=older),))
    (device,) = convert(pool, 37).pool.devices
    assert device.node_allocatable_136 == {}
    assert device.node_allocatable["cpu"].mapping == AllocatableMapping(
        "cores", Quantity.parse("1")
    )


def test_a_device_without_resources_does_not_keep_its_neighbour_from_being_converted() -> None:
    plain = Device(DeviceName("plain"))
    pool = Pool(PoolName("p"), (plain, *sockets(cpu=BOTH).devices))
    unchanged, socket = convert(pool, 36).pool.devices
    assert unchanged == plain
    assert socket.node_allocatable_136 == {"cpu": NodeAllocatableMapping136("cores", TWO)}


def test_which_components_count_resources() -> None:
    assert describe_accounting(35) == "inactive: not supported by Kubernetes 1.35"
    assert describe_accounting(36).startswith("scheduler only")
    assert describe_accounting(37) == "scheduler and kubelet"
    assert describe_accounting(37, "the gate is off") == "inactive: the gate is off"

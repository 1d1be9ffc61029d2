"""Invalid devices are rejected with a reason, the others are published."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from dra_core.errors import InvalidValue
from dra_core.model.devices import (
    AllocatableMapping,
    Capacity,
    Counter,
    CounterConsumption,
    Device,
    NodeAllocatable,
    Version,
)
from dra_core.model.nodes import NodeSelector
from dra_core.model.slices import CounterSet, Nodes, Pool
from dra_core.model.taints import DeviceTaint
from dra_core.names import DeviceName, DriverName, NodeName, PoolName
from dra_core.quantity import Quantity
from dra_core.schema.servers import Server
from dra_driver.publishing.rules.pool_validator import PoolValidator

GOOD = Device(DeviceName("good"), {"model": "x"}, {"memory": Capacity.of("1Gi")})
ONE = Quantity.parse("1")
SETS = (CounterSet("set", {"slots": Counter(ONE)}),)


@pytest.fixture
def validator() -> PoolValidator:
    return PoolValidator(DriverName("gpu.example.com"), NodeName("n1"))


def named(name: str, **parts: Any) -> Device:
    return Device(DeviceName(name), **parts)


def consuming(counter_set: str, counter: str) -> dict[str, Any]:
    return {"consumes_counters": (CounterConsumption(counter_set, {counter: Counter(ONE)}),)}


@pytest.mark.parametrize(
    ("device", "reason"),
    [
        (named("b", attributes={"m": b"x"}), "attribute 'm' is b'x'; use str, int, bool"),
        (named("b", attributes={"m": 1.5}), "attribute 'm' is 1.5; use str, int, bool"),
        (named("b", attributes={"m": None}), "attribute 'm' is None; use str, int, bool"),
        (named("b", attributes={"m": (1, "a")}), "needs values of one type"),
        (named("b", attributes={"m": (1, True)}), "needs values of one type"),
        (named("b", attributes={"m": ()}), "needs values of one type"),
        (named("b", attributes={"m": Version("535.104")}), "attributes[m].version: "),
        (named("b", attributes={"m": Version.of(None)}), "'m' has the version None; use a string"),
        (named("b", attributes={"m": (Version.of(12.8),)}), "'m' has the version 12.8; use a "),
        (named("b", attributes={"m": "x" * 65}), "attributes[m].string: "),
        (named("b", attributes={"m": 2**63}), "a 64-bit integer"),
        (named("b", attributes={"m": 1, "gpu.example.com/m": 2}), "are the same attribute"),
        (named("b", attributes={"1a": 1}), "attributes: '1a' "),
        (named("b", attributes={f"a{i}": i for i in range(33)}), ": 33 "),
        (named("b", attributes={"a": tuple(range(49))}), ": 49 "),
        (named("b", capacity={"memory": "80Gi"}), "use Capacity.of('80Gi')"),
        (named("b", capacity={"memory": "8Gi"}), "use Capacity.of('8Gi')"),
        (named("b", capacity={"memory": Quantity("2Gi")}), "use Capacity.of('2Gi')"),
        (named("b", capacity={"memory": 12}), "use Capacity.of(12)"),
        (named("b", capacity={"memory": "8 GB"}), "use Capacity.of(…) with a number"),
        (named("b", consumes_counters=(CounterConsumption("s", {"a": 7}),)), "use Counter.of(7)"),
        (named("b", taints=(DeviceTaint("k", "Evict"),)), "taints[0].effect: 'Evict' "),
        (named("b", binding_conditions=("a",)), "bindingFailureConditions: "),
        (named("b", all_nodes=True), "perDeviceNodeSelection"),
        (named("b", taints="k"), "must be of type tuple"),
        (named("Bad_"), "name: 'Bad_' "),
        (named("b", **consuming("other", "slots")), "counter set 'other', which the pool does"),
        (named("b", **consuming("set", "cores")), "counter 'cores', which counter set 'set'"),
        (
            named("b", node_allocatable={"cpu": NodeAllocatable(AllocatableMapping("cores"))}),
            "mapping.capacityMultiplier: ",
        ),
    ],
)
def test_an_invalid_device_is_rejected_with_a_reason(
    validator: PoolValidator, device: Device, reason: str
) -> None:
    found = validator.validate(Pool(PoolName("rack/n1"), (GOOD, device), SETS))
    assert [d.name for d in found.pool.devices] == ["good"]
    (fault,) = found.rejected.values()
    assert reason in fault
    assert "spec.devices" not in fault, "the path is that of the device"


def test_a_valid_pool_is_not_changed(validator: PoolValidator) -> None:
    partition = named("p", attributes={"kind": "half"}, **consuming("set", "slots"))
    pool = Pool(
        PoolName("rack/n1"),
        (GOOD, partition),
        SETS,
        partition_type_attribute="gpu.example.com/kind",
        skip_node_operations=("*",),
    )
    assert validator.validate(pool).pool == pool
    assert validator.validate(pool).rejected == {}


def test_a_partition_without_its_type_is_rejected(validator: PoolValidator) -> None:
    partition = named("p", **consuming("set", "slots"))
    pool = Pool(
        PoolName("n1"), (GOOD, partition), SETS, partition_type_attribute="gpu.example.com/kind"
    )
    found = validator.validate(pool)
    assert [d.name for d in found.pool.devices] == ["good"]
    assert "partitionTypeAttribute" in found.rejected["p"]


@pytest.mark.parametrize(
    ("pool", "reason"),
    [
        (Pool(PoolName("a//b"), ()), "pool name 'a//b' is not valid"),
        (Pool(PoolName("p"), (GOOD, GOOD)), "two devices named 'good'"),
        (Pool(PoolName("p"), (), (*SETS, *SETS)), "two counter sets named 'set'"),
        (Pool(PoolName("p"), (), (CounterSet("A_", {}),)), "sharedCounters"),
        (Pool(PoolName("p"), (), nodes=NodeSelector(())), "nodeSelector"),
        (Pool(PoolName("p"), (), skip_node_operations=("Sleep",)), "'Sleep'"),
    ],
)
def test_an_invalid_pool_is_refused(validator: PoolValidator, pool: Pool, reason: str) -> None:
    with pytest.raises(InvalidValue, match=reason):
        validator.validate(pool)


def test_devices_need_a_node_if_the_pool_has_none(validator: PoolValidator) -> None:
    devices = (named("here", node_name="n1"), named("everywhere", all_nodes=True), named("lost"))
    found = validator.validate(Pool(PoolName("p"), devices, nodes=Nodes.EACH_DEVICE))
    assert [d.name for d in found.pool.devices] == ["here", "everywhere"]


def test_a_changed_device_is_validated_again(validator: PoolValidator) -> None:
    pool = Pool(PoolName("p"), (GOOD, replace(GOOD, name=DeviceName("Bad_"))))
    assert validator.validate(pool) == validator.validate(pool)
    mended = replace(pool, devices=(GOOD, replace(GOOD, name=DeviceName("bad"))))
    assert validator.validate(mended).rejected == {}
    assert validator.validate(replace(mended, nodes=Nodes.EACH_DEVICE)).rejected.keys() == {
        "good",
        "bad",
    }


def test_the_result_depends_on_the_server(validator: PoolValidator) -> None:
    """1.36 drops list attributes while their gate is off, and then misses a value."""
    listed = named("l", attributes={"ports": (1, 2)})
    assert validator.validate(Pool(PoolName("p"), (listed,))).rejected == {}
    validator.server = Server(36)
    assert "attributes[ports]" in validator.validate(Pool(PoolName("p"), (listed,))).rejected["l"]

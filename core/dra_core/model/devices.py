"""Devices of ResourceSlices (``spec.devices[]``)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from operator import attrgetter
from typing import Any, Final, NamedTuple

from dra_core.model.nodes import NodeSelector
from dra_core.model.objects import empty_map
from dra_core.model.taints import DeviceTaint
from dra_core.names import DeviceName, DriverName, PoolName
from dra_core.quantity import Quantity

#: Marks a removed device that stays published for its claims, if the cluster has no device taints.
REMOVED_ATTRIBUTE: Final = "dragoman.internal/removed"


class DeviceId(NamedTuple):
    driver: DriverName
    pool: PoolName
    device: DeviceName

    @property
    def pool_id(self) -> tuple[DriverName, PoolName]:
        return self.driver, self.pool

    def __str__(self) -> str:
        return "/".join(self)


@dataclass(frozen=True, slots=True)
class Version:
    """A semantic version as the value of a device attribute."""

    text: str


@dataclass(frozen=True, slots=True)
class RawAttribute:
    """The JSON data of a device attribute whose type this release does not know."""

    data: Mapping[str, Any]


Scalar = str | int | bool | Version
#: The value of an attribute: one of the API's ``string``, ``int``, ``bool``, ``version``, or a
#: tuple of values of one type for ``strings``, ``ints``, ``bools``, ``versions``.
AttributeValue = (
    Scalar
    | tuple[str, ...]
    | tuple[int, ...]
    | tuple[bool, ...]
    | tuple[Version, ...]
    | RawAttribute
)


@dataclass(frozen=True, slots=True)
class RequestRange:
    """A ``validRange``: amounts from ``minimum`` to ``maximum``, in steps of ``step``."""

    minimum: Quantity | None = None
    maximum: Quantity | None = None
    step: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class RequestPolicy:
    """The amounts of a shared capacity that a claim is allowed to request.

    Set either ``valid_values`` or ``valid_range``.
    """

    default: Quantity | None = None
    valid_values: tuple[Quantity, ...] = ()
    valid_range: RequestRange | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class Capacity:
    value: Quantity
    request_policy: RequestPolicy | None = None
    unknown: Mapping[str, Any] = empty_map()

    @classmethod
    def of(cls, text: str | int) -> Capacity:
        return cls(Quantity.parse(str(text)))


@dataclass(frozen=True, slots=True)
class Counter:
    """An amount of a shared counter.

    If a device consumes what a claim requests (``valueFrom`` in ``unknown``), ``value`` is 0.
    """

    value: Quantity
    unknown: Mapping[str, Any] = empty_map()

    @classmethod
    def of(cls, text: str | int) -> Counter:
        return cls(Quantity.parse(str(text)))


@dataclass(frozen=True, slots=True)
class CounterConsumption:
    """The amounts that a device consumes from one counter set of its pool."""

    counter_set: str
    counters: Mapping[str, Counter] = empty_map()
    compatibility_groups: tuple[str, ...] = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class AllocatableMapping:
    """The rule for computing how much node cpu, memory or hugepages a device consumes.

    Set either ``device_multiplier``, or both ``capacity_key`` and ``capacity_multiplier``.
    """

    capacity_key: str | None = None
    capacity_multiplier: Quantity | None = None
    device_multiplier: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class AllocatableOverhead:
    """Extra cpu, memory or hugepages for each pod and each container that uses the device."""

    per_pod: Quantity | None = None
    per_container: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class NodeAllocatable:
    """The node cpu, memory or hugepages that a device consumes (Kubernetes 1.37)."""

    mapping: AllocatableMapping | None = None
    overhead: AllocatableOverhead | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class NodeAllocatableMapping136:
    """The amount of a node resource that a device consumes (Kubernetes 1.36).

    The amount is ``allocation_multiplier``. If ``capacity_key`` names a capacity of the device, the
    amount is multiplied by how much of that capacity the claim consumes.
    """

    capacity_key: str | None = None
    allocation_multiplier: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True, eq=False)
class Device:
    """A device of a ResourceSlice.

    The keys of ``attributes`` and ``capacity`` may have a domain, e.g. ``example.com/model``.
    """

    name: DeviceName
    attributes: Mapping[str, AttributeValue] = empty_map()
    capacity: Mapping[str, Capacity] = empty_map()
    consumes_counters: tuple[CounterConsumption, ...] = ()
    node_name: str | None = None
    node_selector: NodeSelector | None = None
    all_nodes: bool | None = None
    taints: tuple[DeviceTaint, ...] = ()
    binds_to_node: bool | None = None
    binding_conditions: tuple[str, ...] = ()
    binding_failure_conditions: tuple[str, ...] = ()
    allow_multiple_allocations: bool | None = None
    node_allocatable: Mapping[str, NodeAllocatable] = empty_map()
    node_allocatable_136: Mapping[str, NodeAllocatableMapping136] = empty_map()
    unknown: Mapping[str, Any] = empty_map()

    def __eq__(self, other: object) -> bool:
        """Compares all fields. Unlike in Python, the attribute values 1 and True are different."""
        if not isinstance(other, Device):
            return NotImplemented
        if self is other:
            return True
        if _values(self) != _values(other):
            return False
        for name, value in self.attributes.items():
            others = other.attributes[name]
            if value is not others and _kind(value) != _kind(others):
                return False
        return True

    def __hash__(self) -> int:
        return hash(self.name)


_values = attrgetter(*(field.name for field in fields(Device)))


def _kind(value: AttributeValue) -> tuple[type, ...]:
    return tuple(type(v) for v in value) if isinstance(value, tuple) else (type(value),)


def is_advanced(device: Device) -> bool:
    """Returns whether the device has taints, consumes counters or has a list attribute.

    A ResourceSlice with such a device can have only 64 devices instead of 128.
    """
    return bool(device.taints or device.consumes_counters) or any(
        is_list(value) for value in device.attributes.values()
    )


def is_list(value: AttributeValue) -> bool:
    if isinstance(value, RawAttribute):
        return any(key.endswith("s") for key in value.data)
    return isinstance(value, tuple)

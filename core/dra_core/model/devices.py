"""Devices of ResourceSlices (``spec.devices[]``)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from operator import attrgetter
from typing import Any, Final, NamedTuple

from dra_core import semver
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

    @classmethod
    def of(cls, text: str) -> Version:
        """Converts a version as hardware reports it to a semantic version.

        ``535.104.05`` becomes ``535.104.5``, and ``12.8`` or ``v12.8`` becomes ``12.8.0``. Numbers
        after the third become build metadata, which comparisons ignore: ``6.1.4.300`` becomes
        ``6.1.4+300``.

        Text that cannot be converted, such as ``N/A``, is kept and raises no error. Only the device
        with that version is then rejected.
        """
        return cls(semver.from_reported(text))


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

    #: Required. A smaller request gets this much.
    minimum: Quantity | None = None
    #: A larger request cannot get the device. None: only the capacity limits it.
    maximum: Quantity | None = None
    #: Counted from ``minimum``. None allows any amount.
    step: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class RequestPolicy:
    """The amounts of a shared capacity that a claim is allowed to request.

    Set either ``valid_values`` or ``valid_range``.
    """

    #: What a request gets that names no amount.
    default: Quantity | None = None
    #: In ascending order. A request is rounded up to the next one.
    valid_values: tuple[Quantity, ...] = ()
    #: A request is rounded up to its minimum, or to the next step.
    valid_range: RequestRange | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class Capacity:
    #: How much the device has.
    value: Quantity
    #: Which amounts a claim can get. Only for a device that allows multiple allocations.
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

    #: In a counter set, how much there is. In a consumption, how much the device takes.
    value: Quantity
    unknown: Mapping[str, Any] = empty_map()

    @classmethod
    def of(cls, text: str | int) -> Counter:
        return cls(Quantity.parse(str(text)))


@dataclass(frozen=True, slots=True)
class CounterConsumption:
    """The amounts that a device consumes from one counter set of its pool."""

    #: The name of one of the pool's ``shared_counters``.
    counter_set: str
    #: What the device takes while it is allocated, by the name of the counter.
    counters: Mapping[str, Counter] = empty_map()
    #: Devices that draw on the set at the same time must have one of these in common.
    compatibility_groups: tuple[str, ...] = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class AllocatableMapping:
    """The rule for computing how much of a node's resource, such as cpu, a device consumes.

    Set either ``device_multiplier``, or both ``capacity_key`` and ``capacity_multiplier``.
    """

    #: The name of a capacity of the device. What a claim consumes of it counts.
    capacity_key: str | None = None
    #: The amount of the resource for each unit of that capacity.
    capacity_multiplier: Quantity | None = None
    #: The amount of the resource for each allocated device.
    device_multiplier: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class AllocatableOverhead:
    """An extra amount of a node's resource for each pod and each container that uses the device."""

    #: Added once for each pod that uses the claim.
    per_pod: Quantity | None = None
    #: Added for each container that references the claim.
    per_container: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class NodeAllocatable:
    """What a device consumes of a node's resource, such as cpu (Kubernetes 1.37 and later)."""

    #: For a device that is a part of the resource, such as a CPU core.
    mapping: AllocatableMapping | None = None
    #: For a device that needs some of the resource to work, such as memory for buffers.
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

    #: A DNS label, unique in the pool. Claims store it, so keep it for the same hardware.
    name: DeviceName
    #: What selectors and constraints can read.
    attributes: Mapping[str, AttributeValue] = empty_map()
    #: Amounts that the device has, such as memory.
    capacity: Mapping[str, Capacity] = empty_map()
    #: What the device takes of the pool's ``shared_counters``, e.g. as a partition.
    consumes_counters: tuple[CounterConsumption, ...] = ()
    #: With ``Nodes.EACH_DEVICE``: the one node that can use the device.
    node_name: str | None = None
    #: In place of ``node_name``: the nodes that can use it.
    node_selector: NodeSelector | None = None
    #: In place of ``node_name``: True if all nodes can use it.
    all_nodes: bool | None = None
    #: They keep away, or evict, the pods whose claims do not tolerate them.
    taints: tuple[DeviceTaint, ...] = ()
    #: True limits an allocation to the node that the scheduler has chosen.
    binds_to_node: bool | None = None
    #: Up to 4 conditions that must be True in the claim before its pod is bound to a node.
    binding_conditions: tuple[str, ...] = ()
    #: Up to 4 conditions. If one is True, the scheduler gives the allocation up.
    binding_failure_conditions: tuple[str, ...] = ()
    #: True lets several requests share the device, until its capacity is used up.
    allow_multiple_allocations: bool | None = None
    #: What the device takes of its node, by resource: ``cpu``, ``memory``, ``hugepages-SIZE``,
    #: and from Kubernetes 1.38 on ``ephemeral-storage``.
    node_allocatable: Mapping[str, NodeAllocatable] = empty_map()
    #: The same for Kubernetes 1.36. The framework derives it from ``node_allocatable``.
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

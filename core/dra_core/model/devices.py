"""Devices of ResourceSlices (``spec.devices[]``)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from operator import attrgetter
from typing import Any, Final, NamedTuple

from dra_core import semver
from dra_core.model.nodes import NodeSelector
from dra_core.model.objects import Strings, empty_map
from dra_core.model.taints import DeviceTaint
from dra_core.names import DeviceName, DriverName, PoolName
from dra_core.quantity import Quantity

#: Marks a removed device that stays published for its claims, if the cluster has no device taints.
REMOVED_ATTRIBUTE: Final = "dragoman.internal/removed"


class DeviceId(NamedTuple):
    """The three names that identify a device in a cluster."""

    #: The name of the driver that publishes the device.
    driver: DriverName
    #: The name of the device's pool.
    pool: PoolName
    #: The name of the device within its pool.
    device: DeviceName

    @property
    def pool_id(self) -> tuple[DriverName, PoolName]:
        """The driver and pool names, which together identify the device's pool."""
        return self.driver, self.pool

    def __str__(self) -> str:
        return "/".join(self)


@dataclass(frozen=True, slots=True)
class Version:
    """A semantic version as the value of a device attribute."""

    #: The version, such as ``1.2.3``.
    text: str

    @classmethod
    def of(cls, text: str | bytes) -> Version:
        """Converts a version as hardware reports it to a semantic version.

        ``535.104.05`` becomes ``535.104.5``, and ``12.8`` or ``v12.8`` becomes ``12.8.0``. Numbers
        after the third become build metadata, which comparisons ignore: ``6.1.4.300`` becomes
        ``6.1.4+300``.

        Text that cannot be converted, such as ``N/A``, is kept and raises no error. Only the device
        with that version is then rejected. The same goes for None and for numbers: the float
        ``12.10`` equals ``12.1``. Bytes, as C libraries return them, are decoded.
        """
        value: Any = text
        if isinstance(value, bytes):
            value = value.partition(b"\0")[0].decode(errors="replace")
        if isinstance(value, str):
            value = semver.from_reported(value)
        return cls(value)


@dataclass(frozen=True, slots=True)
class RawAttribute:
    """The JSON data of a device attribute whose type this release does not know."""

    data: Mapping[str, Any]


Scalar = str | int | bool | Version
#: The value of an attribute: one of the API's ``string``, ``int``, ``bool``, ``version``, or a
#: list of values of one type for ``strings``, ``ints``, ``bools``, ``versions``.
AttributeValue = (
    Scalar
    | tuple[str, ...]
    | tuple[int, ...]
    | tuple[bool, ...]
    | tuple[Version, ...]
    | list[str]
    | list[int]
    | list[bool]
    | list[Version]
    | RawAttribute
)


@dataclass(frozen=True, slots=True)
class RequestRange:
    """A ``validRange``: amounts from ``minimum`` to ``maximum``, in steps of ``step``."""

    #: The smallest amount, which you must set. A smaller request is rounded up to it.
    minimum: Quantity | None = None
    #: The largest amount that a request can get. By default, only the capacity limits it.
    maximum: Quantity | None = None
    #: The interval between allowed amounts, counted from ``minimum``. By default, any amount in the
    #: range is allowed.
    step: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class RequestPolicy:
    """The amounts of a shared capacity that a claim is allowed to request.

    Set either ``valid_values`` or ``valid_range``.
    """

    #: The amount that a request gets if it does not specify one.
    default: Quantity | None = None
    #: The allowed amounts, in ascending order. A request is rounded up to the next one.
    valid_values: Sequence[Quantity] = ()
    #: The allowed range. A request is rounded up to the minimum, or to the next step.
    valid_range: RequestRange | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class Capacity:
    """An amount of something that a device has, such as memory."""

    #: The total amount that the device has.
    value: Quantity
    #: The amounts that a claim may request. By default, any amount is allowed. Set it only for a
    #: device that allows multiple allocations.
    request_policy: RequestPolicy | None = None
    unknown: Mapping[str, Any] = empty_map()

    @classmethod
    def of(cls, text: str | int) -> Capacity:
        """Creates a capacity from an amount such as ``"80Gi"`` or ``8``."""
        return cls(Quantity.parse(str(text)))


@dataclass(frozen=True, slots=True)
class Counter:
    """An amount of a shared counter.

    If a device consumes what a claim requests (``valueFrom`` in ``unknown``), ``value`` is 0.
    """

    #: The available amount in a counter set, or the consumed amount in a consumption.
    value: Quantity
    unknown: Mapping[str, Any] = empty_map()

    @classmethod
    def of(cls, text: str | int) -> Counter:
        """Creates a counter from an amount such as ``"80Gi"`` or ``8``."""
        return cls(Quantity.parse(str(text)))


@dataclass(frozen=True, slots=True)
class CounterConsumption:
    """The amounts that a device consumes from one counter set of its pool."""

    #: The name of one of the pool's ``shared_counters``.
    counter_set: str
    #: The amounts that the device consumes while it is allocated, by counter name.
    counters: Mapping[str, Counter] = empty_map()
    #: The groups that the device belongs to. Devices can consume from the set at the same time only
    #: if they have a group in common.
    compatibility_groups: Strings = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class AllocatableMapping:
    """The rule for computing how much of a node's resource, such as cpu, a device consumes.

    Set either ``device_multiplier``, or both ``capacity_key`` and ``capacity_multiplier``.
    """

    #: The name of the device capacity whose consumed amount counts against the node's resource.
    capacity_key: str | None = None
    #: The amount of the resource for each unit of that capacity.
    capacity_multiplier: Quantity | None = None
    #: The amount of the resource for each allocated device.
    device_multiplier: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class AllocatableOverhead:
    """An extra amount of a node's resource for each pod and each container that uses the device."""

    #: The amount that is added once for each pod that uses the claim.
    per_pod: Quantity | None = None
    #: The amount that is added for each container that references the claim.
    per_container: Quantity | None = None
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class NodeAllocatable:
    """A device's consumption of a node resource, such as cpu (Kubernetes 1.37 and later)."""

    #: The consumption of a device that is itself part of the resource, such as a CPU core.
    mapping: AllocatableMapping | None = None
    #: The amount that a device needs in order to work, such as memory for buffers.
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

    #: The device's name, a DNS label that is unique in the pool. Claims store this name, so always
    #: use the same name for the same hardware.
    name: DeviceName
    #: The attributes that selectors and constraints can read, by name.
    attributes: Mapping[str, AttributeValue] = empty_map()
    #: The device's capacities, such as its memory, by name.
    capacity: Mapping[str, Capacity] = empty_map()
    #: The amounts that the device, such as a partition, consumes from the pool's
    #: ``shared_counters``.
    consumes_counters: Sequence[CounterConsumption] = ()
    #: The only node that can use the device. Set it only in a pool with ``Nodes.EACH_DEVICE``.
    node_name: str | None = None
    #: The nodes that can use the device, as an alternative to ``node_name``.
    node_selector: NodeSelector | None = None
    #: Whether all nodes can use the device, as an alternative to ``node_name``.
    all_nodes: bool | None = None
    #: The device's taints, which keep away or evict pods whose claims do not tolerate them.
    taints: Sequence[DeviceTaint] = ()
    #: Whether an allocation is limited to the node that the scheduler has chosen.
    binds_to_node: bool | None = None
    #: The conditions, at most 4, that must be True in the claim before its pod is bound to a node.
    binding_conditions: Strings = ()
    #: The conditions, at most 4, that make the scheduler abandon the allocation if one is True.
    binding_failure_conditions: Strings = ()
    #: Whether several requests can share the device until its capacity is used up. By default, a
    #: device is allocated exclusively.
    allow_multiple_allocations: bool | None = None
    #: The node resources that the device consumes, by name: ``cpu``, ``memory``, ``hugepages-SIZE``
    #: and, from Kubernetes 1.38 on, ``ephemeral-storage``.
    node_allocatable: Mapping[str, NodeAllocatable] = empty_map()
    #: The form of ``node_allocatable`` that Kubernetes 1.36 uses. The framework derives it for you.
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

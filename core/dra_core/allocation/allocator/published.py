"""Devices and pools in ResourceSlices: as a whole, and as the scheduler sees them for one node.

``features.stable`` means that kube-scheduler runs the oldest of its three allocators. See
:class:`gates.Features`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any

from dra_core.allocation.allocator import gates
from dra_core.allocation.allocator.counters import Counters, shared_total
from dra_core.allocation.allocator.node_selectors import declares, matches_node
from dra_core.cel import Candidate, compile_selector, device_input, is_readable
from dra_core.model.devices import Device, DeviceId
from dra_core.model.nodes import NodeSelector
from dra_core.model.slices import ResourceSlice, SliceSpec
from dra_core.names import DriverName, PoolName
from dra_core.pools import cards, pool_state
from dra_core.schema import behaviours

PoolId = tuple[DriverName, PoolName]


@dataclass(slots=True, eq=False)
class PublishedDevice:
    """A device together with the slice that publishes it."""

    id: DeviceId
    device: Device
    slice: SliceSpec
    #: Cached selector results, by expression. Equal devices of a slice share this dictionary.
    _selected: dict[str, bool] = field(default_factory=dict)
    _candidate: Candidate | None = None

    @property
    def candidate(self) -> Candidate:
        if self._candidate is None:
            self._candidate = Candidate(self.id.driver, self.id.pool, self.device)
        return self._candidate

    @property
    def counters(self) -> Counters:
        """Returns what the device consumes of the pool's shared counters. Do not modify it."""
        return shared_total(self.device.consumes_counters)

    def is_selected_by(self, expression: str) -> bool:
        """Returns whether the CEL expression selects the device. Raises CelError if it fails."""
        selected = self._selected.get(expression)
        if selected is None:
            program = compile_selector(expression)
            # Most DeviceClasses check only the driver, so that result is cached for each driver.
            if program.reads_only_driver and is_readable(self.device):
                selected = _selects_driver(expression, self.id.driver)
            elif self._selected:
                selected = program.matches(self.candidate.input)
            else:
                # Do not cache the CEL input for the first selector. It takes kilobytes, and most
                # devices are only ever checked against the selector of a DeviceClass.
                selected = program.matches(device_input(self.id.driver, self.device))
            self._selected[expression] = selected
        return selected

    @property
    def node_selection(self) -> tuple[str | None, NodeSelector | None, bool | None]:
        """Returns ``nodeName``, ``nodeSelector`` and ``allNodes`` of the device or its slice."""
        where = self.device if self.slice.per_device_node_selection else self.slice
        return where.node_name, where.node_selector, where.all_nodes

    @property
    def traits(self) -> cards.Traits:
        return cards.traits(self.id.driver, self.device, self.node_selection[0])

    @property
    def size(self) -> int:
        """Returns the sum of its counters. Among a card's devices, the whole card is largest."""
        return self.counters.total()

    def is_available_on(self, node: Mapping[str, Any]) -> bool:
        if self.slice.skip_node_operations and not declares(node, gates.NODE_OPERATIONS):
            return False
        return is_for(self.device if self.slice.per_device_node_selection else self.slice, node)


@lru_cache(maxsize=256)
def _selects_driver(expression: str, driver: DriverName) -> bool:
    return compile_selector(expression).matches(device_input(driver, Device("any")))


def is_for(device_or_slice: Device | SliceSpec, node: Mapping[str, Any]) -> bool:
    """Returns whether ``nodeName``, ``allNodes`` or ``nodeSelector`` selects the node."""
    if device_or_slice.node_name:
        return bool(device_or_slice.node_name == node["metadata"]["name"])
    selector = device_or_slice.node_selector
    return bool(device_or_slice.all_nodes) or (
        selector is not None and matches_node(selector, node)
    )


def _published(spec: SliceSpec) -> Iterator[PublishedDevice]:
    """Yields a slice's devices. Those that look the same to selectors share a result cache."""
    caches: dict[object, dict[str, bool]] = {}
    for device in spec.devices:
        selector_inputs = (
            id(device.attributes),
            id(device.capacity),
            device.allow_multiple_allocations,
        )
        identity = DeviceId(spec.driver, spec.pool.name, device.name)
        yield PublishedDevice(identity, device, spec, caches.setdefault(selector_inputs, {}))


class PublishedSlice:
    """A ResourceSlice whose PublishedDevices are created on first use."""

    __slots__ = ("_devices", "has_groups", "spec", "whole")

    def __init__(self, whole: ResourceSlice) -> None:
        self.whole = whole
        self.spec = whole.spec
        self.has_groups = gates.has_compatibility_groups(whole.spec)
        self._devices: tuple[PublishedDevice, ...] | None = None

    @property
    def devices(self) -> tuple[PublishedDevice, ...]:
        if self._devices is None:
            self._devices = tuple(_published(self.spec))
        return self._devices

    def is_seen(self, node: Mapping[str, Any], features: gates.Features) -> bool:
        """Returns whether the scheduler considers the slice when it allocates on the node."""
        spec = self.spec
        if not features.partitions and (
            spec.per_device_node_selection is not None or spec.shared_counters
        ):
            return False
        if self.has_groups and gates.COMPATIBILITY in features.off:
            return False
        if features.stable and spec.shared_counters:
            return True
        if spec.node_name or spec.all_nodes or spec.node_selector:
            return is_for(spec, node)
        return bool(spec.per_device_node_selection) and any(is_for(d, node) for d in spec.devices)


@dataclass(frozen=True, slots=True, eq=False)
class PublishedPool:
    """A pool's newest generation. If the pool has ``problems``, its devices are not allocated."""

    id: PoolId
    devices: tuple[PublishedDevice, ...]
    problems: tuple[str, ...]
    slices: tuple[ResourceSlice, ...]
    invalid: bool = False


def whole_pool(
    pool: PoolId, slices: Mapping[str, PublishedSlice], features: gates.Features
) -> PublishedPool:
    """Returns the newest generation of a pool, across all nodes."""
    (state,) = pool_state.pool_states(item.whole for item in slices.values())
    newest = [slices[item.metadata.name] for item in state.slices]
    problems = () if state.usable else state.problems
    if gates.COMPATIBILITY in features.off and any(item.has_groups for item in newest):
        problems = (*problems, gates.NO_COMPATIBILITY_GROUPS)
    devices = tuple(device for item in newest for device in item.devices)
    if not problems:
        negative = _negative_counter(newest, features)
        if negative:
            return PublishedPool(pool, devices, (negative,), state.slices, invalid=True)
    return PublishedPool(pool, devices, problems, state.slices, state.invalid)


@dataclass(frozen=True, slots=True, eq=False)
class NodePool:
    """A pool as the scheduler sees it for one node.

    ``devices`` are those that it tries; with ``perDeviceNodeSelection`` some can be for other
    nodes. ``slices`` also has the slices for other nodes, whose devices can use the same counters.
    """

    id: PoolId
    devices: tuple[PublishedDevice, ...] = ()
    slices: tuple[ResourceSlice, ...] = ()
    #: Why the pool is incomplete or invalid.
    problem: str = ""
    invalid: bool = False
    #: Pools with binding conditions are tried last.
    is_last: bool = False

    def __str__(self) -> str:
        return "/".join(self.id)


def node_pool(
    pool: PoolId,
    seen: Sequence[PublishedSlice],
    all_slices: Collection[PublishedSlice],
    features: gates.Features,
) -> NodePool | None:
    """Returns the pool as the scheduler sees it for a node, whose slices are ``seen``.

    Returns None if the node has no slices, or only outdated ones.

    Newer generations on other nodes count only if the node's own slices are not a complete pool.
    """
    if not seen:
        return None
    generation = max(item.spec.pool.generation for item in seen)
    node_slices = [item for item in seen if item.spec.pool.generation == generation]
    count = _expected_slice_count(node_slices, features)
    pool_slices = node_slices
    problem = ""
    if len(node_slices) != count:
        if any(item.spec.pool.generation > generation for item in all_slices):
            return None
        ignores_groups = gates.COMPATIBILITY in features.off
        pool_slices = [item for item in all_slices if item.spec.pool.generation == generation]
        pool_slices = [item for item in pool_slices if not (ignores_groups and item.has_groups)]
    if len(pool_slices) != count:
        problem = f"incomplete: {len(pool_slices)} of {count} slices"
        if len(pool_slices) > count:
            problem = f"has {len(pool_slices)} slices, but resourceSliceCount is {count}"
        if behaviours.SKIPS_INCOMPLETE_POOLS.applies_to(features.minor):
            return NodePool(pool, problem=problem)
    # Only the newer allocators sort slices by name.
    if not features.stable:
        node_slices.sort(key=lambda item: item.whole.metadata.name)
    if invalid := _why_invalid(node_slices, pool_slices, features):
        return NodePool(pool, problem=invalid, invalid=True)
    devices = tuple(device for item in node_slices for device in item.devices)
    if features.stable:
        devices = tuple(map(_not_shared, devices))
    other_slices = [item for item in pool_slices if item not in node_slices]
    slices = tuple(item.whole for item in (*node_slices, *other_slices))
    is_last = not features.stable and any(item.device.binding_conditions for item in devices)
    return NodePool(pool, devices, slices, problem, is_last=is_last)


def _expected_slice_count(slices: Sequence[PublishedSlice], features: gates.Features) -> int:
    """Returns the first slice's ``resourceSliceCount``. Newer allocators prefer a local slice."""
    first = slices[0]
    if not features.stable:
        first = min(slices, key=lambda item: not item.spec.node_name)
    return first.spec.pool.slice_count


def _not_shared(published: PublishedDevice) -> PublishedDevice:
    """Returns the device without ``allowMultipleAllocations``.

    With the oldest allocator, selectors always see that field as false.
    """
    if not published.device.allow_multiple_allocations:
        return published
    device = replace(published.device, allow_multiple_allocations=None)
    return PublishedDevice(published.id, device, published.slice)


def _why_invalid(
    node_slices: Sequence[PublishedSlice],
    pool_slices: Sequence[PublishedSlice],
    features: gates.Features,
) -> str:
    """Returns why the scheduler rejects the pool as invalid, or ""."""
    names = [device.name for item in node_slices for device in item.spec.devices]
    if len(set(names)) < len(names):
        duplicate = next(name for name in names if names.count(name) > 1)
        return f"invalid: has several devices named {duplicate!r}"
    if not features.partitions:
        return ""
    sets: dict[str, Collection[str]] = {}
    for counters in (counters for item in pool_slices for counters in item.spec.shared_counters):
        if counters.name in sets:
            return f"invalid: has several counter sets named {counters.name!r}"
        sets[counters.name] = counters.counters
    for device in (device for item in pool_slices for device in item.spec.devices):
        for problem in pool_state.unknown_counters(device, sets):
            return f"invalid: device {device.name!r} {problem}"
    if negative := _negative_counter(pool_slices, features):
        return f"invalid: {negative}"
    return ""


def _negative_counter(slices: Sequence[PublishedSlice], features: gates.Features) -> str:
    """Returns a message about a negative counter, if this version rejects those, or "".

    Only an API server before 1.38 accepts such a slice.
    """
    if not behaviours.REJECTS_NEGATIVE_COUNTERS.applies_to(features.minor):
        return ""
    for published_slice in slices:
        for counter_set in published_slice.spec.shared_counters:
            for name, counter in counter_set.counters.items():
                if counter.value.sign() < 0:
                    return f"counter {name!r} of counter set {counter_set.name!r} is negative"
        for published in published_slice.devices:
            if any(amount < 0 for amount in published.counters.values()):
                return f"device {published.id.device!r} consumes a negative amount of a counter"
    return ""

"""Splits pools into slices.

A slice has devices or counter sets, never both. Counter sets come first: their number seldom
changes, so slices of devices keep their index. A slice may have 128 devices, but only 64 if one of
them has taints, consumes counters or has a list attribute. Devices keep the vendor's order.

The API does not limit the size of a device's node selector. If the selectors are large, a slice
gets fewer devices, to stay below the object size limit of etcd.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from dra_core.model.devices import Device, is_advanced
from dra_core.model.slices import (
    MAX_ADVANCED_DEVICES,
    MAX_COUNTER_SETS,
    MAX_DEVICES,
    CounterSet,
    Pool,
    PublishedSlice,
)

Devices = Sequence[Device]
Counters = Sequence[CounterSet]
#: Bytes of node selectors in a slice. etcd stores no object above 1.5 MiB.
_SELECTOR_BYTES = 2**19


@dataclass(frozen=True, slots=True)
class SliceContent:
    """The devices or counter sets of one slice, before it has a name and a generation."""

    devices: Devices = ()
    counters: Counters = ()

    def as_slice(self, name: str, pool: Pool, generation: int, count: int) -> PublishedSlice:
        # The API accepts partitionTypeAttribute only if a device in the slice consumes counters.
        partitions = any(device.consumes_counters for device in self.devices)
        return PublishedSlice(
            name=name,
            pool=pool.name,
            generation=generation,
            slice_count=count,
            devices=self.devices,
            shared_counters=self.counters,
            nodes=pool.nodes,
            partition_type_attribute=pool.partition_type_attribute if partitions else None,
            skip_node_operations=pool.skip_node_operations,
        )


def split_pool(devices: Devices, counters: Counters = ()) -> list[SliceContent]:
    """Splits a pool into as few slices as possible; an empty pool gets one empty slice."""
    contents = [*split_counters(counters), *map(SliceContent, split_devices(devices))]
    return contents or [SliceContent()]


def split_counters(counters: Counters) -> list[SliceContent]:
    starts = range(0, len(counters), MAX_COUNTER_SETS)
    return [SliceContent(counters=counters[i : i + MAX_COUNTER_SETS]) for i in starts]


def split_devices(devices: Devices) -> list[Devices]:
    slices: list[Devices] = []
    start = 0
    while start < len(devices):
        size = _slice_size(devices, start)
        slices.append(devices[start : start + size])
        start += size
    return slices


def distribute(devices: Devices, count: int) -> list[Devices] | None:
    """Splits the devices into exactly ``count`` non-empty slices, or returns None if impossible."""
    if len(devices) < count:
        return None
    slices: list[Devices] = []
    start = 0
    for slices_left in reversed(range(count)):
        # As many as possible, but leave one device for each slice after this one.
        size = min(_slice_size(devices, start), len(devices) - start - slices_left)
        slices.append(devices[start : start + size])
        start += size
    return slices if start == len(devices) else None


def fits_one_slice(devices: Devices) -> bool:
    return _slice_size(devices, 0) == len(devices)


def _slice_size(devices: Devices, start: int) -> int:
    """Returns how many of the devices from ``start`` on fit into one slice."""
    limit = MAX_DEVICES
    selector_bytes = 0
    for size, device in enumerate(devices[start : start + MAX_DEVICES]):
        if limit == MAX_DEVICES and is_advanced(device):
            if size >= MAX_ADVANCED_DEVICES:
                return size
            limit = MAX_ADVANCED_DEVICES
        if device.node_selector is not None:
            selector_bytes += len(repr(device.node_selector))  # a little more than its JSON
        if size == limit or (size and selector_bytes > _SELECTOR_BYTES):
            return size
    return min(limit, len(devices) - start)

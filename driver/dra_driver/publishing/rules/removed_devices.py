"""Keeps an allocated device published, with a taint, after the driver removes it from its pool.

The scheduler computes free shared counters from the allocated devices in ResourceSlices. Without
the removed device, the scheduler would allocate the device's counters a second time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from dra_core.model import taint_pairs
from dra_core.model.devices import REMOVED_ATTRIBUTE, Device
from dra_core.model.nodes import NodeSelector
from dra_core.model.slices import CounterSet, Nodes, Pool, PublishedSlice
from dra_core.model.taints import UNREGISTERED_KEY, DeviceTaint, Effect
from dra_core.names import DeviceName, DriverName, NodeName
from dra_core.validation.devices import ATTRIBUTES_AND_CAPACITIES_MAX, TAINTS_MAX
from dra_driver.publishing.rules.taint_repair import strongest

#: Part of the taint's key, ``<driver>/removed``. Also the partition type of devices without one.
REMOVED: Final = "removed"
#: Part of the key of the taint for hardware that is still there, but published under another name.
REPLACED: Final = "replaced"


def merge_published(last: Pool | None, published: Sequence[PublishedSlice]) -> Pool:
    """Merges the devices of the published slices and those of ``last``, the previous pool.

    If several slices have the same device, the newest generation takes precedence.
    """
    ordered = sorted(published, key=lambda s: s.generation)
    devices = {d.name: d for d in last.devices} if last else {}
    devices |= {d.name: d for s in ordered for d in s.devices}
    counter_sets = {s.name: s for s in last.shared_counters} if last else {}
    for counters in (c for s in ordered for c in s.shared_counters):
        previous = counter_sets.get(counters.name, counters)
        counter_sets[counters.name] = replace(
            counters, counters={**previous.counters, **counters.counters}
        )
    newest = ordered[-1]
    merged = Pool(
        newest.pool,
        tuple(devices.values()),
        tuple(counter_sets.values()),
        newest.nodes,
        skip_node_operations=newest.skip_node_operations,
    )
    return without_devices(merged, ())


def without_devices(pool: Pool, names: Collection[str]) -> Pool:
    """Returns the pool without the named devices, and without counter sets that are then unused."""
    devices = tuple(d for d in pool.devices if d.name not in names)
    consumed = {c.counter_set for d in devices for c in d.consumes_counters}
    sets = tuple(s for s in pool.shared_counters if s.name in consumed)
    return replace(pool, devices=devices, shared_counters=sets)


def retained_devices(
    pool: Pool,
    last: Pool,
    taints: Mapping[DeviceName, DeviceTaint | None],
    node: NodeName | None,
) -> Pool:
    """Returns a pool of the devices of ``last`` that must stay published.

    ``pool`` is the pool without them. ``taints`` maps the name of each to the taint that it gets.
    """
    devices = []
    for device in last.devices:
        if device.name in taints:
            kept = _with_partition_type(_with_node_fields(device, last, pool, node), pool)
            if taint := taints[device.name]:
                kept = with_taint(kept, taint)
            devices.append(kept)
    counters = _counters(pool.shared_counters, last.shared_counters, devices)
    return replace(pool, devices=tuple(devices), shared_counters=counters, fallbacks={})


def with_taint(device: Device, taint: DeviceTaint) -> Device:
    """Returns the device with one of dragoman's own taints, which is paired if it evicts.

    At the limit, the device's weakest taint is dropped.
    """
    others = strongest([t for t in device.taints if t.key != taint.key], TAINTS_MAX - 1)
    added = taint_pairs.paired(taint, room=TAINTS_MAX - len(others))
    return replace(device, taints=(*others, *added))


def removed_taint(driver: DriverName, seconds: float, grace: float | None) -> DeviceTaint:
    """Returns the taint of a device that was removed ``seconds`` ago."""
    evicted = grace is not None and seconds >= grace
    effect = Effect.NO_EXECUTE if evicted else Effect.NO_SCHEDULE
    return DeviceTaint(f"{driver}/{REMOVED}", effect.value)


def unregistered_taint() -> DeviceTaint:
    return DeviceTaint(UNREGISTERED_KEY, Effect.NO_SCHEDULE.value)


def without_retention_taints(
    taints: Iterable[DeviceTaint], driver: DriverName
) -> tuple[DeviceTaint, ...]:
    """Drops the taints that say why a device was retained, since that reason can change."""
    keys = (f"{driver}/{REMOVED}", UNREGISTERED_KEY)
    return tuple(taint for taint in taints if taint.key not in keys)


def marked(device: Device, *, removed: bool) -> Device:
    """Sets or clears the attribute that stands for the taint, if the device has room for it."""
    attributes = {k: v for k, v in device.attributes.items() if k != REMOVED_ATTRIBUTE}
    if removed and len(attributes) + len(device.capacity) < ATTRIBUTES_AND_CAPACITIES_MAX:
        attributes[REMOVED_ATTRIBUTE] = True
    return replace(device, attributes=attributes)


def replaced_taint(driver: DriverName) -> DeviceTaint:
    return DeviceTaint(f"{driver}/{REPLACED}", Effect.NO_SCHEDULE.value)


def _with_node_fields(device: Device, last: Pool, pool: Pool, node: NodeName | None) -> Device:
    """Updates the node fields of a removed device, e.g. ``nodeName``, to suit the current pool.

    Only devices in a pool with ``Nodes.EACH_DEVICE`` have such fields, and there they are required.
    """
    if (last.nodes is Nodes.EACH_DEVICE) == (pool.nodes is Nodes.EACH_DEVICE):
        return device
    if pool.nodes is not Nodes.EACH_DEVICE:
        return replace(device, node_name=None, node_selector=None, all_nodes=None)
    if last.nodes is Nodes.THIS:
        return replace(device, node_name=node)
    if isinstance(last.nodes, NodeSelector):
        return replace(device, node_selector=last.nodes)
    return replace(device, all_nodes=True)


def _with_partition_type(device: Device, pool: Pool) -> Device:
    """Gives a removed partition the type attribute that the pool requires, if it lacks one."""
    name = pool.partition_type_attribute
    if name is None or not device.consumes_counters or name in device.attributes:
        return device
    return replace(device, attributes={**device.attributes, name: REMOVED})


def _counters(
    sets: Iterable[CounterSet], last: Iterable[CounterSet], devices: Iterable[Device]
) -> tuple[CounterSet, ...]:
    """Returns the pool's counter sets, plus the former counters that the devices still consume."""
    counter_sets = {s.name: s for s in sets}
    former_sets = {s.name: s.counters for s in last}
    for consumed in (c for device in devices for c in device.consumes_counters):
        former_counters = former_sets.get(consumed.counter_set, {})
        present = counter_sets.get(consumed.counter_set, CounterSet(consumed.counter_set))
        missing = {
            name: former_counters[name]
            for name in consumed.counters
            if name in former_counters and name not in present.counters
        }
        if missing:
            counter_sets[present.name] = replace(present, counters={**present.counters, **missing})
    return tuple(counter_sets.values())

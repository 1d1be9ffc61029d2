"""Tells a device that stands for whole hardware from its partitions, by the counters it uses."""

from __future__ import annotations

from collections.abc import Iterable

from dra_core.model.devices import Device
from dra_core.model.slices import CounterSet


def whole_sets(device: Device, counter_sets: Iterable[CounterSet]) -> set[str]:
    """Returns the names of the sets of which the device consumes all of every counter."""
    consumed = {item.counter_set: item.counters for item in device.consumes_counters}
    names = set()
    for counter_set in counter_sets:
        used = consumed.get(counter_set.name)
        totals = {name: c.value for name, c in counter_set.counters.items() if c.value.unscaled > 0}
        if used is None or not totals:
            continue
        if all(name in used and used[name].value >= total for name, total in totals.items()):
            names.add(counter_set.name)
    return names

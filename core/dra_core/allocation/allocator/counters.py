"""Checks that a pool has enough shared counters left for a partitionable device."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from dra_core.model.devices import CounterConsumption, Device
from dra_core.model.slices import CounterSet
from dra_core.wire.decode_cache import once_for_each

#: A counter set, and the name of one of its counters.
CounterId = tuple[str, str]
#: Amounts of shared counters in units of 10^-9.
Counters = Counter[CounterId]


def consumed_counters(device: Device) -> Counters:
    return _total(device.consumes_counters)


def _total(consumptions: Sequence[CounterConsumption]) -> Counters:
    total: Counters = Counter()
    for consumed in consumptions:
        for name, counter in consumed.counters.items():
            total[consumed.counter_set, name] += counter.value.nanos
    return total


#: A cached `_total`, for the devices of published slices, which never change.
shared_total = once_for_each(_total)


class PoolCounters:
    """Tracks what is ``left`` of a pool's counters. ``consumers`` are its devices in use."""

    def __init__(self, counter_sets: Iterable[CounterSet], consumers: Sequence[Device]) -> None:
        self.consumers = consumers
        self.left: Counters = Counter()
        for counter_set in counter_sets:
            for name, counter in counter_set.counters.items():
                self.left[counter_set.name, name] = counter.value.nanos
        for device in consumers:
            self.left.subtract(shared_total(device.consumes_counters))
        self._overcommitted = [key for key, amount in self.left.items() if amount < 0]
        self._positions = {key: position for position, key in enumerate(self.left)}

    def shortage(self, needed: Counters) -> CounterId | None:
        """Returns the pool's first counter that is too low for a device.

        As in kube-scheduler, an overcommitted counter counts even if the device does not use it.
        """
        exhausted = [key for key, amount in needed.items() if self.left.get(key, amount) < amount]
        if self._overcommitted:
            exhausted += [key for key in self._overcommitted if key not in needed]
        return min(exhausted, key=self._positions.__getitem__, default=None)

    def consumers_of(self, counter_set: str, counter: str = "") -> list[Device]:
        """Returns the devices in use that consume the counter, or any of its set."""
        devices = []
        for device in self.consumers:
            amounts = shared_total(device.consumes_counters)
            if counter:
                consumes = amounts.get((counter_set, counter), 0) > 0
            else:
                consumes = any(name == counter_set for name, _ in amounts)
            if consumes:
                devices.append(device)
        return devices


def incompatible(device: Device, others: Iterable[Device]) -> str | None:
    """Returns the first counter set in which the device is incompatible with ``others``.

    Devices are compatible if they all share a compatibility group, or if none has a group.
    """
    consumers = list(others)
    for consumed in device.consumes_counters:
        groups = [
            frozenset(consumption.compatibility_groups)
            for other in consumers
            for consumption in other.consumes_counters
            if consumption.counter_set == consumed.counter_set
        ]
        if not groups:
            continue
        device_groups = frozenset(consumed.compatibility_groups)
        if groups[0]:
            common = frozenset.intersection(*filter(None, groups))
            is_compatible = bool(device_groups & common)
        else:
            is_compatible = not device_groups
        if not is_compatible:
            return consumed.counter_set
    return None

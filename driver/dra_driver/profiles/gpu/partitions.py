"""How profile ``gpu`` divides a GPU: into partitions by counters, and into shares of a capacity.

With partitions, each GPU is published several times: as each partition, and as a whole. All of
these devices consume the counters of their GPU, so the scheduler never gives out more than it has.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from dra_driver import api
from dra_driver.profiles.gpu.settings import GpuSettings

#: The steps in which claims share a capacity.
_UNITS: Final = {"memory": api.Quantity("1Gi"), "compute": api.Quantity(1)}


@dataclass(frozen=True)
class Part:
    """A device that each GPU has: the whole GPU, or a partition."""

    capacity: Mapping[str, api.Capacity] = field(default_factory=dict)
    attributes: Mapping[str, api.AttributeValue] = field(default_factory=dict)
    counters: Mapping[str, api.Counter] = field(default_factory=dict)

    def consumption(self, index: int) -> tuple[api.CounterConsumption, ...]:
        """Returns the counters that this part consumes of the GPU with this index."""
        if not self.counters:
            return ()
        return (api.CounterConsumption(_counter_set_name(index), self.counters),)


def parts(settings: GpuSettings) -> dict[str, Part]:
    """Returns one GPU's devices by name suffix. The scheduler prefers those that come first."""
    whole = _whole(settings)
    if not settings.partitions:
        return {"": Part(_capacity(whole, settings))}

    def part(amounts: Mapping[str, api.Quantity], **attributes: int | bool) -> Part:
        capacity = _capacity(amounts, settings)
        return Part(capacity, {"partitionable": True, **attributes}, _counters(amounts))

    per_partition = {
        name: _rounded(whole[name], _UNITS[name], settings.partitions) for name in whole
    }
    by_suffix = {
        f"-partition-{n}": part(per_partition, partition=n) for n in range(settings.partitions)
    }
    by_suffix["-full"] = part(whole, full=True)
    return by_suffix


def counter_sets(settings: GpuSettings) -> tuple[api.CounterSet, ...]:
    """Returns one counter set for each GPU, which its parts consume."""
    if not settings.partitions:
        return ()
    counters = _counters(_whole(settings))
    return tuple(api.CounterSet(_counter_set_name(i), counters) for i in range(settings.count))


def _counter_set_name(index: int) -> str:
    return f"gpu-{index}-counters"


def _whole(settings: GpuSettings) -> dict[str, api.Quantity]:
    """Returns the capacities of a whole GPU."""
    amounts = {"memory": settings.memory}
    if settings.partitions or settings.shared:
        amounts["compute"] = api.Quantity(100)
    return amounts


def _counters(amounts: Mapping[str, api.Quantity]) -> dict[str, api.Counter]:
    return {name: api.Counter(amount) for name, amount in amounts.items()}


def _capacity(
    amounts: Mapping[str, api.Quantity], settings: GpuSettings
) -> dict[str, api.Capacity]:
    return {
        name: api.Capacity(amount, _policy(amount, _UNITS[name]) if settings.shared else None)
        for name, amount in amounts.items()
    }


def _rounded(amount: api.Quantity, unit: api.Quantity, parts: int = 1) -> api.Quantity:
    """Divides an amount, and rounds it down to whole units unless it is less than one unit."""
    part = amount.nanos // 10**9 // parts
    step = unit.nanos // 10**9
    rounded = part - part % step
    if rounded == 0:
        return api.Quantity.whole(part, unit.format)
    return api.Quantity.whole(rounded, unit.format)


def _policy(amount: api.Quantity, unit: api.Quantity) -> api.RequestPolicy:
    """Returns a request policy that gives a claim whole units, and by default all of them."""
    maximum = _rounded(amount, unit)
    if maximum <= unit:  # a range would be invalid: its minimum plus one step must fit the capacity
        return api.RequestPolicy(maximum, valid_values=(maximum,))
    return api.RequestPolicy(maximum, valid_range=api.RequestRange(unit, maximum, unit))

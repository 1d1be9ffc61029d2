"""Checks that a pool has enough shared counters left for a partitionable device."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final

from dra_core.model.devices import Device

#: Amounts of shared counters in units of 10^-9, by counter set and counter.
Counters = Counter[tuple[str, str]]
#: For the many devices without counters; never changed.
_NONE: Final[Counters] = Counter()


def consumed_counters(device: Device) -> Counters:
    if not device.consumes_counters:
        return _NONE
    total: Counters = Counter()
    for consumed in device.consumes_counters:
        for name, counter in consumed.counters.items():
            total[consumed.counter_set, name] += counter.value.nanos
    return total


def counter_shortage(
    needed: Counters, left: Counters, others: Iterable[Counters] = ()
) -> tuple[str, str] | None:
    """Returns the first shared counter that is too low for a device, as (counter set, name).

    ``left`` has the available amounts, ``needed`` the amounts that the device consumes, and
    ``others`` the amounts that the other chosen devices consume. As in kube-scheduler, an
    overcommitted counter is returned even if the device does not use it.
    """
    taken: Counters = Counter()
    for other in others:
        taken.update(other)
    return next((key for key in left if left[key] - taken[key] < needed[key]), None)


def incompatible(device: Device, others: Iterable[Device]) -> str | None:
    """Returns the first counter set in which the device is incompatible with ``others``.

    Devices are compatible if they all share a compatibility group, or if none has a group.
    """
    consumers = list(others)
    for consumed in device.consumes_counters:
        groups = [
            frozenset(item.compatibility_groups)
            for other in consumers
            for item in other.consumes_counters
            if item.counter_set == consumed.counter_set
        ]
        if not groups:
            continue
        own = frozenset(consumed.compatibility_groups)
        common = groups[0] and frozenset.intersection(*filter(None, groups))
        if not (own & common if groups[0] else not own):
            return consumed.counter_set
    return None

"""Shared counters, which partitions of the same hardware consume together."""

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
    """The first counter of which less is left than ``needed`` after what ``others`` consume.

    As in kube-scheduler, an overdrawn counter excludes also devices that do not need it.
    """
    taken: Counters = Counter()
    for other in others:
        taken.update(other)
    return next((key for key in left if left[key] - taken[key] < needed[key]), None)


def incompatible(device: Device, others: Iterable[Device]) -> str | None:
    """The first counter set that the device cannot consume together with ``others``.

    All consumers of a counter set need a common compatibility group, or none may have any.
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

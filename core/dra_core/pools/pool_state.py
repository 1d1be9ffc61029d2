"""Determines whether the scheduler can allocate from a pool, and which devices are in use.

The scheduler uses only the slices with the pool's highest generation. A pool is complete if the
number of these slices equals ``resourceSliceCount``. The scheduler reads ``resourceSliceCount``
from the first slice. ``PoolState.problems`` is stricter: all slices must have the same value.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from dra_core.model.devices import Device, DeviceId
from dra_core.model.slices import ResourceSlice
from dra_core.names import DriverName, PoolName
from dra_core.pools import generations


@dataclass(frozen=True, slots=True)
class PoolState:
    """The slices of a pool's highest generation, and what is wrong with them.

    ``invalid`` is true if two devices or counter sets have the same name, or if a device consumes a
    counter that does not exist.
    """

    driver: DriverName
    name: PoolName
    generation: int
    slices: tuple[ResourceSlice, ...]
    problems: tuple[str, ...]
    invalid: bool = False

    @property
    def usable(self) -> bool:
        """Returns whether the scheduler allocates devices from the pool."""
        return not self.invalid and generations.is_complete(self.slices)


def pool_states(slices: Iterable[ResourceSlice]) -> list[PoolState]:
    grouped: dict[tuple[DriverName, PoolName], list[ResourceSlice]] = {}
    for item in slices:
        grouped.setdefault((item.spec.driver, item.spec.pool.name), []).append(item)
    return [_state(driver, name, found) for (driver, name), found in sorted(grouped.items())]


def in_use(allocation: Mapping[str, Any]) -> list[tuple[DeviceId, dict[str, Any]]]:
    """Returns the ID and the allocation result of each device that a claim's allocation uses.

    Leaves out devices with admin access, because other claims can still get them.
    """
    return [
        (DeviceId(result["driver"], result["pool"], result["device"]), result)
        for result in (allocation.get("devices") or {}).get("results") or []
        if not result.get("adminAccess")
    ]


def _state(driver: DriverName, name: PoolName, found: Sequence[ResourceSlice]) -> PoolState:
    current = sorted(generations.current(found), key=lambda item: item.metadata.name)
    invalid = (*_duplicates(current), *_counters(current))
    problems = (*_completeness(current), *invalid)
    return PoolState(driver, name, current[0].generation, tuple(current), problems, bool(invalid))


def _completeness(current: Sequence[ResourceSlice]) -> Iterable[str]:
    counts = sorted({item.spec.pool.slice_count for item in current})
    if len(counts) > 1:
        yield (
            f"its slices have different values of resourceSliceCount "
            f"({', '.join(map(str, counts))}); the scheduler uses the value of the first slice"
        )
    elif len(current) < counts[0]:
        yield f"incomplete: {len(current)} of {counts[0]} slices; its devices are not allocated"
    elif len(current) > counts[0]:
        yield (
            f"has {len(current)} slices, but resourceSliceCount is {counts[0]}; the scheduler "
            "treats it as incomplete"
        )


def _duplicates(current: Sequence[ResourceSlice]) -> Iterable[str]:
    devices = Counter(d.name for item in current for d in item.spec.devices)
    sets = Counter(s.name for item in current for s in item.spec.shared_counters)
    for kind, found in (("device", devices), ("counter set", sets)):
        for name, count in found.items():
            if count > 1:
                yield f"invalid: has {count} {kind}s named {name!r}"


def _counters(current: Sequence[ResourceSlice]) -> Iterable[str]:
    known = {s.name: s.counters for item in current for s in item.spec.shared_counters}
    for item in current:
        for device in item.spec.devices:
            for problem in unknown_counters(device, known):
                yield f"invalid: device {device.name!r} {problem}"


def unknown_counters(device: Device, known: Mapping[str, Collection[str]]) -> Iterator[str]:
    """Yields a message for each counter that the device consumes but its pool does not have.

    ``known`` has the names of the counters in each counter set of the pool.
    """
    for consumed in device.consumes_counters:
        counter_set = f"counter set {consumed.counter_set!r}"
        if consumed.counter_set not in known:
            yield f"consumes {counter_set}, which the pool does not have"
            continue
        for name in consumed.counters:
            if name not in known[consumed.counter_set]:
                yield f"consumes counter {name!r}, which {counter_set} does not have"

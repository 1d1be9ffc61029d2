"""Checks whether claims can use the same hardware at the same time.

Claims exclude each other if they have the same device, if their shares exceed a device's capacity,
or if their devices overrun a shared counter, as a whole card and one of its partitions do.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from dra_core.allocation.allocator.counters import consumed_counters, incompatible
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import Device, DeviceId
from dra_core.model.nodes import NodeSelector
from dra_core.model.slices import CounterSet, Nodes
from dra_core.quantity import Quantity

IN_USE: Final = "is in use"


@dataclass(frozen=True, slots=True)
class Hardware:
    """A device as its pool describes it, with the counter sets from which it consumes."""

    device: Device
    counter_sets: tuple[CounterSet, ...] = ()
    nodes: Nodes | NodeSelector = Nodes.THIS


class Use(NamedTuple):
    """A device of a claim. ``hardware`` is None if it is unknown."""

    claim: str
    result: AllocationResult
    hardware: Hardware | None


@dataclass(frozen=True, slots=True)
class Conflict:
    """Why a device cannot be used; reads as "device ``device`` ``problem`` by ``holders``"."""

    device: str
    problem: str
    holders: tuple[str, ...]


def same_device(a: DeviceId, b: DeviceId) -> bool:
    """An empty pool stands for any pool: the first CDI files name only the device."""
    return a.device == b.device and (a.pool == b.pool or not (a.pool and b.pool))


def conflict(wanted: Sequence[Use], held: Sequence[Use]) -> Conflict | None:
    """Returns why one claim cannot have ``wanted`` while other claims have ``held``.

    Admin access takes nothing. A claim that exceeds a limit on its own is no conflict.
    """
    wanted, held = _without_admin_access(wanted), _without_admin_access(held)
    for use in wanted:
        own, others = _in_pool(use, wanted), _in_pool(use, held)
        same = [other for other in others if other.result.device == use.result.device]
        # A shared device consumes its counters once, with the first share.
        found = _shares(use, own, same) if same else _counters(use, own, others)
        if found:
            return found
    return None


def renamed(
    wanted: Sequence[Use], held: Sequence[Use], is_same: Callable[[DeviceId, DeviceId], bool]
) -> Conflict | None:
    """Returns a conflict with claims that have a wanted device under another name."""
    held = _without_admin_access(held)
    for use in _without_admin_access(wanted):
        device = use.result.device_id
        others = [other for other in held if other.result.device_id != device]
        if same := [other for other in others if is_same(device, other.result.device_id)]:
            return _conflict(use, f"is in use as {same[0].result.device}", same)
    return None


def possible_conflict(
    wanted: Sequence[Use], held: Sequence[Use], *, discovered: bool
) -> Conflict | None:
    """Returns a conflict that cannot be ruled out, because the hardware of a device is unknown.

    Once the driver has ``discovered`` its devices, this matters only beside devices with counters.
    """
    held = _without_admin_access(held)
    for use in _without_admin_access(wanted):
        others = _in_pool(use, held)
        if use.hardware is None and others and not discovered:
            problem = "cannot be checked, because the driver has not reported its devices yet"
            return _conflict(use, f"{problem}: its pool is in use", others)
        if any(other.result.device == use.result.device for other in others):
            continue
        if use.hardware is None and (partitions := list(filter(_counter_sets, others))):
            problem = "has unknown counters, and may share hardware with a device that is in use"
            return _conflict(use, problem, partitions)
        if _counter_sets(use) and (unknown := [o for o in others if o.hardware is None]):
            problem = f"may share hardware with device {unknown[0].result.device}, whose counters"
            return _conflict(use, f"{problem} are unknown and which is in use", unknown[:1])
    return None


def _shares(use: Use, own: Sequence[Use], same: Sequence[Use]) -> Conflict | None:
    share = use.result.share_id
    if exclusive := [o for o in same if share is None or o.result.share_id in (None, share)]:
        return _conflict(use, IN_USE, exclusive)
    shares = [u.result for u in (*own, *same) if u.result.device == use.result.device]
    hardware = next((u.hardware for u in (use, *same) if u.hardware), None)
    for name, capacity in hardware.device.capacity.items() if hardware else ():
        consumed = [s.consumed_capacity[name] for s in shares if name in s.consumed_capacity]
        if consumed and functools.reduce(Quantity.add, consumed) > capacity.value:
            return _conflict(use, f"has too little {name!r} capacity left: it is in use", same)
    return None


def _counters(use: Use, own: Sequence[Use], others: Sequence[Use]) -> Conflict | None:
    if not (use.hardware and use.hardware.device.consumes_counters):
        return None
    device = use.hardware.device
    amounts = {d.name: consumed_counters(d) for d in _devices((*own, *others))}
    totals = {
        (counters.name, name): counter.value
        for item in (*others, use)
        for counters in (item.hardware.counter_sets if item.hardware else ())
        for name, counter in counters.counters.items()
    }
    for consumed in device.consumes_counters:
        for name, needed in consumed.counters.items():
            key = consumed.counter_set, name
            holders = [o for o in others if o.hardware and amounts[o.result.device][key]]
            taken = sum(amount[key] for amount in amounts.values())
            if holders and needed.value.nanos and key in totals and taken > totals[key].nanos:
                problem = (
                    f"needs {needed.value} of counter {name!r} in counter set {key[0]!r}, which "
                    f"has {totals[key]}: too much of it is in use"
                )
                return _conflict(use, problem, holders)
    if unlike := incompatible(device, _devices(others)):
        problem = f"shares no compatibility group with a device of counter set {unlike!r} that"
        holders = [other for other in others if unlike in _counter_sets(other)]
        return _conflict(use, f"{problem} is in use", holders)
    return None


def _devices(uses: Iterable[Use]) -> list[Device]:
    return [use.hardware.device for use in uses if use.hardware]


def _counter_sets(use: Use) -> list[str]:
    return [c.counter_set for c in use.hardware.device.consumes_counters] if use.hardware else []


def _without_admin_access(uses: Iterable[Use]) -> list[Use]:
    return [use for use in uses if not use.result.admin_access]


def _in_pool(use: Use, uses: Iterable[Use]) -> list[Use]:
    return [other for other in uses if other.result.pool in (use.result.pool, "")]


def _conflict(use: Use, problem: str, holders: Iterable[Use]) -> Conflict:
    claims = dict.fromkeys(holder.claim for holder in holders)
    return Conflict(f"{use.result.pool}/{use.result.device}", problem, tuple(claims))

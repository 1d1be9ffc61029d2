"""Counts devices by node, pool, model and namespace. Partitions count as the device they are of."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from dra_core.cluster.inventory import ListedDevice, State, without_copies

#: Attributes by which drivers tie partitions to their device: the partition's, and the device's.
_PARENTS: Final = {"parentUUID": "uuid", "parentPciAddr": "pciAddr", "parentDeviceID": "deviceID"}
#: The keys of a device, for each way to group.
GROUPS: Final[Mapping[str, Callable[[ListedDevice], Iterable[str]]]] = {
    "node": lambda found: [found.published.node_selection[0] or ""],
    "pool": lambda found: [found.published.id.pool],
    "driver": lambda _: [""],
    "model": lambda found: [found.model],
    "namespace": lambda found: [claim.partition("/")[0] for claim in found.claims],
}


@dataclass(slots=True)
class Total:
    """The devices of one driver in a group. One that is in use and tainted is in both ``states``.

    ``partitions`` is the number of published entries for those devices that have several.
    """

    key: str
    driver: str
    devices: int = 0
    partitions: int = 0
    unhealthy: int = 0
    states: Counter[State] = field(default_factory=Counter)


def totals(
    found: Sequence[ListedDevice], by: str, wanted: Callable[[ListedDevice], bool]
) -> list[Total]:
    """Counts the devices of which a part is ``wanted``. All parts decide about the state."""
    rows: dict[tuple[str, str], Total] = {}
    for parts in _hardware(without_copies(found)):
        driver, states = parts[0].published.id.driver, _states(parts)
        keys = {key for part in parts if wanted(part) for key in GROUPS[by](part)}
        if by != "namespace" and len(keys) > 1:  # partitions can have a model of their own
            whole = max(parts, key=_size)
            keys = set(GROUPS[by](whole))
        for key in keys:
            row = rows.setdefault((key, driver), Total(key, driver))
            row.devices += 1
            row.partitions += len(parts) if len(parts) > 1 else 0
            row.unhealthy += any(part.unhealthy for part in parts)
            row.states.update(states)
    return [rows[key] for key in sorted(rows)]


def _size(part: ListedDevice) -> int:
    consumed = part.published.device.consumes_counters
    return sum(counter.value.nanos for item in consumed for counter in item.counters.values())


def _states(parts: Sequence[ListedDevice]) -> set[State]:
    found = {part.state for part in parts}
    has_room = any(part.has_room for part in parts)
    if len(parts) > 1 and found & {State.USED, State.SHARED}:
        state = State.SHARED if has_room else State.USED
    else:
        state = next(state for state in State if state in found)
    marks = {mark for part in parts for mark in part.states} & {State.TAINTED, State.MAINTENANCE}
    return {state, *marks}


def _hardware(found: Sequence[ListedDevice]) -> Iterator[list[ListedDevice]]:
    """Yields the published entries of each physical device."""
    pools: dict[tuple[str, str], list[ListedDevice]] = defaultdict(list)
    for item in found:
        pools[item.published.id[:2]].append(item)
    for items in pools.values():
        sets = [tuple(c.counter_set for c in i.published.device.consumes_counters) for i in items]
        # A set stands for a device if an entry needs no other. Else it is, say, a shared link.
        alone = {own[0] for own in sets if len(own) == 1}
        groups: dict[object, list[ListedDevice]] = defaultdict(list)
        for item, own in zip(items, sets, strict=True):
            keys: list[object] = [name for name in own if name in alone]
            for key in keys or [frozenset(own) or _parent(item) or item.published.id]:
                groups[key].append(item)
        parents = {key for key in groups if isinstance(key, tuple) and len(key) == 2}
        for item in items if parents else ():
            for key in parents.intersection((n, item.attribute(n)) for n in _PARENTS.values()):
                groups[key] += groups.pop(item.published.id, [])
        yield from groups.values()


def _parent(item: ListedDevice) -> tuple[str, str] | None:
    values = ((own, item.attribute(name)) for name, own in _PARENTS.items())
    return next(((own, value) for own, value in values if value), None)

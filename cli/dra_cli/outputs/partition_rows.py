"""Keeps a table of devices readable although a card can publish dozens of partitions."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from dra_core.cluster.inventory import ListedDevice
from dra_core.cluster.totals import by_card
from dra_core.errors import counted

#: Up to this many idle partitions of a card keep their own rows.
_UNFOLDED_MAX: Final = 4


def arranged(devices: Sequence[ListedDevice], *, fold: bool) -> Iterator[ListedDevice]:
    """Sorts pools with many partitions by card and name. Others keep the order of the driver."""
    pools: dict[tuple[str, str], list[ListedDevice]] = {}
    for item in devices:
        pools.setdefault(item.published.id.pool_id, []).append(item)
    for items in pools.values():
        has_parts = any(item.published.device.consumes_counters for item in items)
        cards = list(by_card(sorted(items, key=_natural_sort_key))) if has_parts else []
        if all(len(parts) <= _UNFOLDED_MAX + 1 for parts in cards):
            yield from items
            continue
        for parts in cards:
            whole = max(parts, key=lambda part: part.published.size)
            others = [part for part in parts if part is not whole]
            if fold:
                yield from _folded(whole, others)
            else:
                yield from (whole, *others)


def _folded(whole: ListedDevice, others: Sequence[ListedDevice]) -> list[ListedDevice]:
    """Replaces the rows of a card's idle partitions by one note, if there are many.

    A partition keeps its row if it is in use, or has other taints than its card.
    """

    def is_plain(part: ListedDevice) -> bool:
        same_taints = [*map(str, part.taints)] == [*map(str, whole.taints)]
        return same_taints and not (part.claims or part.unhealthy)

    states = Counter(part.state.value for part in others if is_plain(part))
    if states.total() <= _UNFOLDED_MAX:
        return [whole, *others]
    counts = ", ".join(f"{count} {state}" for state, count in states.most_common())
    note = f"{counted(states.total(), 'idle partition')}: {counts} (see -o wide)"
    return [replace(whole, notes=(*whole.notes, note)), *(p for p in others if not is_plain(p))]


def _natural_sort_key(item: ListedDevice) -> str:
    return re.sub("[0-9]+", lambda number: number[0].zfill(9), item.published.id.device)

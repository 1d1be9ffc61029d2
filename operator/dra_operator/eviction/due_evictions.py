"""Keeps the evictions that are due in order, so that finding the next one scans no queues.

There is one queue for each *group*, which is a taint source with a pool, and each namespace. A
group that has no room for an eviction is *set aside* until that may have changed.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import Final

from dra_operator.cache.cluster import EvictionGroup

#: The sort key of an eviction, which ends with the pod's UID.
Order = tuple[int, float, str]

#: Seconds for which a group stays aside, unless somebody resumes it.
ASIDE_FOR: Final = 1.0
#: How many groups are resumed in that time at most, since each needs a count of its pool.
_RESUMED_MAX: Final = 100


class DueEvictions:
    """Sorted lists at three levels: each has the first items of the one below. Not thread-safe."""

    def __init__(self) -> None:
        self._queues: dict[EvictionGroup, dict[str, list[Order]]] = {}
        #: By namespace: the first item of each of its queues, unless the group is aside.
        self._firsts: dict[str, list[Order]] = {}
        self._namespace_firsts: list[Order] = []
        #: When each group was set aside, the earliest first.
        self._aside: dict[EvictionGroup, float] = {}

    def __bool__(self) -> bool:
        return bool(self._queues)

    def add(self, group: EvictionGroup, namespace: str, order: Order) -> None:
        queue = self._queues.setdefault(group, {}).setdefault(namespace, [])
        old_first = queue[:1]
        insort(queue, order)
        if group not in self._aside:
            self._replace_first(namespace, old_first, queue[:1])

    def remove(self, group: EvictionGroup, namespace: str, order: Order) -> None:
        queue = self._queues[group][namespace]
        old_first = queue[:1]
        del queue[bisect_left(queue, order)]
        if group not in self._aside:
            self._replace_first(namespace, old_first, queue[:1])
        if not queue:
            del self._queues[group][namespace]
        if not self._queues[group]:
            del self._queues[group]
            self._aside.pop(group, None)

    def all(self) -> list[str]:
        """Returns the UIDs of all pods."""
        queues = (queue for group in self._queues.values() for queue in group.values())
        return [uid for queue in queues for _, _, uid in queue]

    def firsts(self) -> Iterator[str]:
        """Yields the UID of each namespace's first pod, in order, without the groups aside."""
        return (uid for _, _, uid in self._namespace_firsts)

    def set_aside(self, group: EvictionGroup, now: float) -> None:
        self._aside[group] = now
        for namespace, queue in self._queues[group].items():
            self._replace_first(namespace, queue[:1], [])

    def resume(self, group: EvictionGroup) -> None:
        if self._aside.pop(group, None) is not None:
            for namespace, queue in self._queues[group].items():
                self._replace_first(namespace, [], queue[:1])

    def resume_source(self, uid: str) -> None:
        for group in [group for group in self._aside if group[0] == uid]:
            self.resume(group)

    def resume_oldest(self, now: float) -> None:
        """Resume the groups whose time aside is over. With very many, that time is longer."""
        seconds = ASIDE_FOR * max(1.0, len(self._aside) / _RESUMED_MAX)
        while self._aside:
            group, since = next(iter(self._aside.items()))
            if now < since + seconds:
                return
            self.resume(group)

    def _replace_first(self, namespace: str, old: list[Order], new: list[Order]) -> None:
        """Replace a queue's first item. Either list is empty if there is none."""
        if old == new:
            return
        firsts = self._firsts.setdefault(namespace, [])
        old_first = firsts[:1]
        _replace(firsts, old, new)
        _replace(self._namespace_firsts, old_first, firsts[:1])
        if not firsts:
            del self._firsts[namespace]


def _replace(items: list[Order], old: list[Order], new: list[Order]) -> None:
    for order in old:
        del items[bisect_left(items, order)]
    for order in new:
        insort(items, order)

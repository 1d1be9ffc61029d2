"""Keeps each version of a pool in which a taint was new, until the policies have looked at it.

A driver can overwrite a taint before the next step, or before this instance takes over from a
leader that is dead already.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import Final, NamedTuple

from dra_core import times
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import SliceTaints
from dra_core.model.taints import DeviceTaint
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.pools import StoredPool
from dra_operator.cache.store import Change

#: The most that wait for one policy, or for this instance to lead.
SIGHTINGS_MAX: Final = 5000
#: Seconds; several terms of the Lease. A leader has seen what is older.
_WINDOW: Final = 120


class Sighting(NamedTuple):
    pool: StoredPool
    taint: DeviceTaint
    devices: frozenset[DeviceId]
    seen_at: datetime
    #: If so, another leader may have repaired the card since.
    as_standby: bool = False

    def is_recent(self, now: datetime) -> bool:
        since = min(self.taint.time_added or self.seen_at, self.seen_at)
        return since >= times.add_seconds(now, -_WINDOW)


def sightings_in(change: Change, cache: ClusterCache, now: datetime) -> Iterator[Sighting]:
    item = change.item
    if not (isinstance(item, SliceTaints) and item.taints):
        return
    pool = cache.pool((item.driver, item.pool))
    if item.generation < pool.current[0].summary.generation:
        return
    before = change.before.taints if isinstance(change.before, SliceTaints) else {}
    # The partitions of a card get their taint together.
    new: dict[tuple[str, datetime | None], Sighting] = {}
    for name, taints in item.taints.items():
        for taint in taints:
            if taint not in before.get(name, ()):
                key = str(taint), taint.time_added
                others = new[key].devices if key in new else frozenset()
                new[key] = Sighting(pool, taint, others | {DeviceId(*pool.id, name)}, now)
    yield from new.values()

"""Captures each new taint with its pool (a *sighting*), until the policies have processed it.

The driver could otherwise overwrite the taint before a policy's next step, or before this instance
takes over from a dead leader.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from typing import Final, NamedTuple

from dra_core import times
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import SliceTaints
from dra_core.model.taint_pairs import without_second_halves
from dra_core.model.taints import DeviceTaint
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.pools import StoredPool
from dra_operator.cache.store import Change

#: The most sightings that are queued for one policy, or on a standby instance.
SIGHTINGS_MAX: Final = 5000
#: Seconds for which a standby keeps a sighting. This is several Lease durations, so a leader has
#: seen any older taint.
_WINDOW: Final = 120


class Sighting(NamedTuple):
    """A taint that has appeared on some devices, with their pool as it was at that moment."""

    pool: StoredPool
    taint: DeviceTaint
    devices: frozenset[DeviceId]
    seen_at: datetime
    #: Whether this instance was a standby, so that the leader may have repaired the card since.
    as_standby: bool = False

    def is_recent(self, now: datetime) -> bool:
        since = min(self.taint.time_added or self.seen_at, self.seen_at)
        return since >= times.add_seconds(now, -_WINDOW)


def sightings_in(change: Change, cache: ClusterCache, now: datetime) -> Iterator[Sighting]:
    """Yields the taints that a change adds to a ResourceSlice, unless that slice is outdated."""
    changed_slice = change.item
    if not (isinstance(changed_slice, SliceTaints) and changed_slice.taints):
        return
    pool = cache.pool((changed_slice.driver, changed_slice.pool))
    if changed_slice.generation < pool.current[0].summary.generation:
        return
    old_taints = change.before.taints if isinstance(change.before, SliceTaints) else {}
    # The partitions of a card get their taint together.
    sightings: dict[tuple[str, datetime | None], Sighting] = {}
    for name, taints in changed_slice.taints.items():
        known = without_second_halves(old_taints.get(name, ()))
        for taint in without_second_halves(taints):
            if taint not in known:
                key = str(taint), taint.time_added
                devices = sightings[key].devices if key in sightings else frozenset()
                sightings[key] = Sighting(pool, taint, devices | {DeviceId(*pool.id, name)}, now)
    yield from sightings.values()

"""Remembers the taints that an instance sees while it does not lead.

The leader may be dead already, and a driver may overwrite a taint before this instance takes over.
"""

from __future__ import annotations

from collections import deque
from datetime import datetime
from typing import Final, NamedTuple

from dra_core import times
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint
from dra_core.model.usage import SliceTaints
from dra_operator.cache.store import Change

#: Seconds; several terms of the Lease. A leader has seen what is older.
_WINDOW: Final = 120
_MAX: Final = 5000


class SeenTaint(NamedTuple):
    device: DeviceId
    uuid: str
    taint: DeviceTaint


class RecentTaints:
    """Not thread-safe: the lock of the store guards it."""

    def __init__(self) -> None:
        #: When each was seen, the oldest first.
        self._seen: deque[tuple[SeenTaint, datetime]] = deque(maxlen=_MAX)

    def note(self, change: Change, now: datetime) -> None:
        if not (isinstance(change.item, SliceTaints) and change.item.taints):
            return
        oldest = times.add_seconds(now, -_WINDOW)
        before = change.before.taints if isinstance(change.before, SliceTaints) else {}
        for name, taints in change.item.taints.items():
            for taint in taints:
                if taint not in before.get(name, ()) and (taint.time_added or now) >= oldest:
                    for device in (item for item in change.devices if item.id.device == name):
                        self._seen.append((SeenTaint(device.id, device.traits.uuid, taint), now))

    def take(self, now: datetime) -> list[SeenTaint]:
        oldest = times.add_seconds(now, -_WINDOW)
        recent = [item for item, seen_at in self._seen if seen_at >= oldest]
        self._seen.clear()
        return recent

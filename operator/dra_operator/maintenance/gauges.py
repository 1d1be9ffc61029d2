"""Exports the phases of DeviceMaintenances, and the names of the drains that have not finished.

Every replica exports them from its store, so that a change of the leader does not restart the hour
for which the alert ``DeviceDrainStuck`` waits.
"""

from __future__ import annotations

from collections import Counter
from datetime import datetime
from typing import Final, NamedTuple

from dra_core import times
from dra_core.control.maintenance import Maintenance, Phase
from dra_core.wire.pods import is_deleting
from dra_operator.cache.custom_objects import CustomObject
from dra_operator.cache.store import Change, Store
from dra_operator.process.metrics import Metrics
from dra_operator.process.resources import MAINTENANCES

NAME: Final = "maintenance metrics"
#: The most unfinished drains that get a series. The oldest come first, so a new one displaces none.
SERIES_MAX: Final = 500


class _State(NamedTuple):
    name: str
    phase: str
    #: From when it counts as an unfinished drain. None if it does not count.
    due_at: datetime | None


class MaintenanceGauges:
    def __init__(self, store: Store, metrics: Metrics) -> None:
        self._store = store
        self._metrics = metrics
        #: The state of each maintenance, by its UID. The store's lock guards it.
        self._states: dict[str, _State] = {}
        self._exported: set[str] = set()
        store.subscribe(NAME, self._changed, MAINTENANCES)

    def _changed(self, change: Change) -> None:
        self._states.pop(change.uid, None)
        if isinstance(change.item, CustomObject) and not is_deleting(change.item.data):
            self._states[change.uid] = _state_of(change.item)

    def report(self, now: datetime) -> None:
        with self._store.lock:
            states = list(self._states.values())
        unfinished = [state for state in states if state.due_at and state.due_at <= now]
        due = sorted((state.due_at, state.name) for state in unfinished)
        names = {name for _, name in due[:SERIES_MAX]}
        for name in self._exported - names:
            self._metrics.drain_unfinished.remove(name)
        for name in names - self._exported:
            self._metrics.drain_unfinished.labels(name).set(1)
        self._exported = names
        counts = Counter(state.phase for state in states)
        for phase in Phase:
            self._metrics.maintenances.labels(phase.value).set(counts[phase.value])


def _state_of(stored: CustomObject) -> _State:
    maintenance = Maintenance.read(stored.data)
    phase = maintenance.status.get("phase", Phase.PENDING.value)
    if phase == Phase.DONE.value or maintenance.dry_run or maintenance.policy:
        due_at = None
    elif maintenance.evict:
        due_at = times.parse(stored.data["metadata"]["creationTimestamp"])
    else:
        due_at = maintenance.deadline  # None for a cordon, which never evicts
    return _State(maintenance.name, phase, due_at)

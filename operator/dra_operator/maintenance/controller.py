"""Drains the devices of all DeviceMaintenances, with one :class:`~.drain.Drain` for each.

The kopf handlers and the store only queue changes. One thread calls ``run_due``.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

import structlog

from dra_core.errors import ApiConflict, ApiError
from dra_operator.cache.store import Change, QueuedSlice
from dra_operator.maintenance.drain import Dependencies, Drain
from dra_operator.process.error_boundary import ErrorBoundary

_log = structlog.get_logger(__name__)

NAME: Final = "maintenance"


class MaintenanceController:
    def __init__(self, dependencies: Dependencies, wake: Callable[[], None] = lambda: None) -> None:
        self._wake = wake
        self._dependencies = dependencies
        #: UIDs of maintenances, each with its name, or with None if it was deleted.
        self._changes: deque[tuple[str, str | None]] = deque()
        self._slices: deque[QueuedSlice] = deque()
        self._asked: deque[str] = deque()
        self._names: dict[str, str] = {}
        #: Empty unless this instance is the leader.
        self._drains: dict[str, Drain] = {}

    def start(self, name: str, uid: str) -> None:
        self._changes.append((uid, name))
        self._wake()

    def stop(self, uid: str) -> None:
        """Forget a deleted DeviceMaintenance. Kubernetes garbage-collects its DeviceTaintRules."""
        self._changes.append((uid, None))

    def asked(self, uid: str) -> None:
        """Somebody waits for ``status.answered``."""
        self._asked.append(uid)
        self._wake()

    def slice_changed(self, change: Change) -> None:
        if self._drains:
            self._slices.append(change.queued)

    def run_due(self) -> None:
        self._apply_changes()
        for uid, name in self._names.items():
            if not self._dependencies.may_write():
                self._drains.clear()
                return
            if uid not in self._drains:
                self._drains[uid] = Drain(name, uid, self._dependencies)
            with ErrorBoundary(self._dependencies.metrics, NAME, maintenance=name):
                self._step(name, uid)

    def _apply_changes(self) -> None:
        while self._changes:
            uid, name = self._changes.popleft()
            self._drains.pop(uid, None)  # a new one continues from the status
            if name is None:
                self._names.pop(uid, None)
            else:
                self._names[uid] = name
        while self._asked:
            if drain := self._drains.get(self._asked.popleft()):
                drain.wake()
        for _ in range(len(self._slices)):
            change = self._slices.popleft()
            selections = (drain.selection for drain in self._drains.values())
            concerned = [item for item in selections if item and item.concerns(change.pool)]
            devices = change.devices() if concerned else ()
            for selection in concerned:
                selection.update(change.uid, devices)

    def _step(self, name: str, uid: str) -> None:
        try:
            if not self._drains[uid].step():
                self.stop(uid)
        except ApiError as error:
            log = _log.debug if isinstance(error, ApiConflict) else _log.warning
            log("failed to reconcile maintenance", maintenance=name, error=str(error))
            self._dependencies.metrics.controller_errors_total.labels(controller=NAME).inc()

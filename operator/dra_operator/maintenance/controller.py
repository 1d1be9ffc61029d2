"""Drains the devices of all DeviceMaintenances, with one :class:`~.drain.Drain` for each.

The kopf handlers only queue changes. One thread calls :meth:`MaintenanceController.run_due`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Any

import structlog

from dra_core.errors import ApiConflict, ApiError
from dra_operator.maintenance.drain import Dependencies, Drain
from dra_operator.maintenance.selection import devices_of
from dra_operator.process.error_boundary import ErrorBoundary

_log = structlog.get_logger(__name__)


class MaintenanceController:
    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        #: UIDs of maintenances, each with its name, or with None if it was deleted.
        self._changes: deque[tuple[str, str | None]] = deque()
        self._slices: deque[tuple[str | None, Mapping[str, Any]]] = deque()
        self._names: dict[str, str] = {}
        #: Empty unless this instance is the leader.
        self._drains: dict[str, Drain] = {}

    def start(self, name: str, uid: str) -> None:
        self._changes.append((uid, name))

    def stop(self, uid: str) -> None:
        """Forget a deleted DeviceMaintenance. Kubernetes garbage-collects its DeviceTaintRules."""
        self._changes.append((uid, None))

    def slice_changed(self, event: str | None, data: Mapping[str, Any]) -> None:
        if self._drains:
            self._slices.append((event, data))

    def run_due(self) -> None:
        self._apply_changes()
        for uid, name in self._names.items():
            if not self._dependencies.may_write():
                self._drains.clear()
                return
            if uid not in self._drains:
                self._drains[uid] = Drain(name, uid, self._dependencies)
            with ErrorBoundary(self._dependencies.metrics, "maintenance", maintenance=name):
                self._step(name, uid)

    def _apply_changes(self) -> None:
        while self._changes:
            uid, name = self._changes.popleft()
            self._drains.pop(uid, None)  # a new one continues from the status
            if name is None:
                self._names.pop(uid, None)
            else:
                self._names[uid] = name
        for _ in range(len(self._slices)):
            event, data = self._slices.popleft()
            devices = () if event == "DELETED" else devices_of(data)
            for drain in self._drains.values():
                if drain.selection:
                    drain.selection.update(data["metadata"]["uid"], devices)

    def _step(self, name: str, uid: str) -> None:
        try:
            if not self._drains[uid].step():
                self.stop(uid)
        except ApiError as error:
            log = _log.debug if isinstance(error, ApiConflict) else _log.warning
            log("failed to reconcile maintenance", maintenance=name, error=str(error))

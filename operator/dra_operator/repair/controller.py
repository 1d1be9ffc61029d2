"""Runs all DeviceRepairPolicies. The kopf handlers and the store only queue changes."""

from __future__ import annotations

from collections import Counter, deque
from typing import Final

import structlog

from dra_core.control.repair_states import Phase
from dra_core.errors import ApiConflict, ApiError
from dra_operator.cache.store import Change
from dra_operator.process.error_boundary import ErrorBoundary
from dra_operator.repair.policy import Dependencies, PolicyRunner

_log = structlog.get_logger(__name__)

NAME: Final = "repair"
#: Seconds until the next step, and until the next one after a step that has changed a repair.
_PAUSE, _SOON = 1.0, 0.1


class RepairController:
    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        #: UIDs of policies, each with its name, or with None if it was deleted.
        self._changes: deque[tuple[str, str | None]] = deque()
        self._slices: deque[Change] = deque()
        self._names: dict[str, str] = {}
        #: Empty unless this instance is the leader.
        self._runners: dict[str, PolicyRunner] = {}
        self._exported: set[str] = set()
        for result in ("returned", "failed", "cancelled"):
            dependencies.metrics.repairs_finished_total.labels(result=result)

    def start(self, name: str, uid: str) -> None:
        self._changes.append((uid, name))

    def stop(self, uid: str) -> None:
        self._changes.append((uid, None))

    def slice_changed(self, change: Change) -> None:
        if self._runners:
            self._slices.append(change)

    def run_due(self) -> float:
        self._apply_changes()
        before = self._repairs()
        for uid, name in self._names.items():
            if not self._dependencies.may_write():
                self._runners.clear()
                break
            if uid not in self._runners:
                self._runners[uid] = PolicyRunner(name, uid, self._dependencies)
            with ErrorBoundary(self._dependencies.metrics, NAME, policy=name):
                self._step(name, uid)
        self._export()
        return _PAUSE if before == self._repairs() else _SOON

    def _repairs(self) -> list[object]:
        return [runner.outcome.repairs for runner in self._runners.values()]

    def _apply_changes(self) -> None:
        while self._changes:
            uid, name = self._changes.popleft()
            if name is None:
                self._names.pop(uid, None)
                self._runners.pop(uid, None)
            else:
                self._names[uid] = name
                if uid in self._runners:
                    self._runners[uid].wake()
        for _ in range(len(self._slices)):
            change = self._slices.popleft()
            for runner in self._runners.values():
                if runner.fleet:
                    runner.fleet.update(change.uid, change.devices)

    def _step(self, name: str, uid: str) -> None:
        try:
            if not self._runners[uid].step():
                self.stop(uid)
        except ApiError as error:
            log = _log.debug if isinstance(error, ApiConflict) else _log.warning
            log("failed to reconcile repair policy", policy=name, error=str(error))
            self._dependencies.metrics.controller_errors_total.labels(controller=NAME).inc()

    def _export(self) -> None:
        metrics = self._dependencies.metrics
        outcomes = {self._names[uid]: runner.outcome for uid, runner in self._runners.items()}
        for name in self._exported - outcomes.keys():
            gauges = (
                metrics.repairs_waiting,
                metrics.repair_policy_refused,
                metrics.repair_policy_held,
            )
            for gauge in (metrics.repairs, *gauges):
                gauge.remove_by_labels({"policy": name})
        self._exported = set(outcomes)
        for name, outcome in outcomes.items():
            phases = Counter(repair.phase for repair in outcome.out)
            for phase in set(Phase) - {Phase.RETURNED}:
                metrics.repairs.labels(name, phase.value).set(phases[phase])
            metrics.repairs_waiting.labels(name).set(0 if outcome.dry_run else outcome.waiting)
            metrics.repair_policy_refused.labels(name).set(bool(outcome.refusal))
            is_held = outcome.mass_fault.holds and not outcome.dry_run
            metrics.repair_policy_held.labels(name).set(is_held)

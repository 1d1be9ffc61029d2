"""Runs all DeviceRepairPolicies. The kopf handlers and the store only queue changes."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import structlog

from dra_core.control import device_repair
from dra_core.control.repair import Spec
from dra_core.control.repair_progress import Repair
from dra_core.control.repair_states import Phase
from dra_core.errors import ApiConflict, ApiError
from dra_operator.cache.store import Change, QueuedSlice
from dra_operator.process.error_boundary import ErrorBoundary
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.history import History
from dra_operator.repair.policy import PolicyRunner
from dra_operator.repair.reboots import RebootRequests
from dra_operator.repair.sources import Peers
from dra_operator.repair.standby import RecentTaints

_log = structlog.get_logger(__name__)

NAME: Final = "repair"
#: Seconds until the next step, and until the next one after a step that has changed a repair.
_PAUSE, _SOON = 1.0, 0.1
#: Seconds between looks for requests and reboots. A watch would load the whole history.
_POLL: Final = 3.0
#: Seconds between looks at the repairs that no policy carries on.
_SWEEP: Final = 15.0
#: Seconds between deletions of old records: after a record has changed its state, and otherwise.
_PRUNE_SOON: Final = 60.0
_PRUNE: Final = 3600.0
#: Seconds for which faults are still latched for a deleted policy, in case it is recreated.
_RECREATION: Final = 600.0


class RepairController:
    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._clock = dependencies.clock
        #: UIDs of policies, each with its name, or with None if it was deleted.
        self._changes: deque[tuple[str, str | None]] = deque()
        self._slices: deque[QueuedSlice] = deque()
        self._names: dict[str, str] = {}
        #: By name. Empty unless this instance is the leader.
        self._runners: dict[str, PolicyRunner] = {}
        #: When the policy of each runner was last known to exist.
        self._seen_at: dict[str, float] = {}
        self._is_leading = False
        self._recent_taints = RecentTaints()
        self._history = History(dependencies)
        self._reboots = RebootRequests(dependencies)
        #: When each periodic task last ran.
        self._ran_at: dict[str, float] = {}
        self._pruned_version = -1
        self._exported: set[str] = set()
        for result in ("returned", "failed", "cancelled"):
            dependencies.metrics.repairs_finished_total.labels(result=result)

    def start(self, name: str, uid: str) -> None:
        self._changes.append((uid, name))

    def stop(self, uid: str) -> None:
        self._changes.append((uid, None))

    def slice_changed(self, change: Change) -> None:
        if self._runners:
            self._slices.append(change.queued)
        if not self._is_leading:
            self._recent_taints.note(change, self._clock.now())

    def run_due(self) -> float:
        self._apply_changes()
        before = self._repairs()
        if self._dependencies.may_write():
            self._lead()
        else:
            self._is_leading = False
            self._runners.clear()
            self._reboots = RebootRequests(self._dependencies)
        self._export()
        return _PAUSE if before == self._repairs() else _SOON

    def _lead(self) -> None:
        self._update_runners()
        if self._is_due("requests", _POLL):
            with self._isolated("requests"):
                self._notice_requests()
        for uid, name in self._names.items():
            with self._isolated("policy", name):
                if self._dependencies.may_write() and not self._runners[name].step(uid):
                    self.stop(uid)
        if self._is_due("reboots", _POLL):
            with self._isolated("reboots"):
                self._reboots.reconcile(self._repairs())
        if self._is_due("sweep", _SWEEP):
            with self._isolated("sweep"):
                self._sweep()
        has_changed = self._pruned_version != self._history.version
        if self._is_due("prune", _PRUNE_SOON if has_changed else _PRUNE):
            with self._isolated("prune"):
                has_more = self._history.prune()
                self._pruned_version = -1 if has_more else self._history.version

    def _update_runners(self) -> None:
        now = self._clock.monotonic()
        peers = Peers(self._specs, self._repairs)
        with self._dependencies.cache():  # no slice changes between the two ways of seeing it
            missed = self._recent_taints.take(self._clock.now())
            self._is_leading = True
            for name in set(self._names.values()) - self._runners.keys():
                runner = PolicyRunner(name, self._dependencies, self._history, peers, missed)
                self._runners[name] = runner
        self._seen_at |= dict.fromkeys(self._names.values(), now)
        for name, seen_at in list(self._seen_at.items()):
            if now > seen_at + _RECREATION:
                del self._seen_at[name]
                self._runners.pop(name, None)

    def _is_due(self, task: str, interval: float) -> bool:
        now = self._clock.monotonic()
        if now < self._ran_at.get(task, float("-inf")) + interval:
            return False
        self._ran_at[task] = now
        return self._dependencies.may_write()

    @contextmanager
    def _isolated(self, task: str, policy: str = "") -> Iterator[None]:
        metrics = self._dependencies.metrics
        with ErrorBoundary(metrics, NAME, policy=policy):
            try:
                yield
            except ApiError as error:
                log = _log.debug if isinstance(error, ApiConflict) else _log.warning
                log("failed to reconcile repairs", task=task, policy=policy, error=str(error))
                metrics.controller_errors_total.labels(controller=NAME).inc()

    def _notice_requests(self) -> None:
        for record in self._dependencies.client.device_repairs(device_repair.UNSEEN):
            self._ran_at.pop("sweep", None)
            if runner := self._runners.get(record.policy):
                runner.wake()

    def _sweep(self) -> None:
        runners = self._active()
        problems = {name: f"is refused: {r.problem}" for name, r in runners.items() if r.problem}
        idle = []
        for record in self._history.unclosed():
            if record.policy in problems or record.policy not in runners:
                idle.append(record)
            else:
                runners[record.policy].wake()  # the record may just have been restored
        self._history.record_idle(idle, problems)

    def _active(self) -> dict[str, PolicyRunner]:
        return {name: self._runners[name] for name in self._names.values() if name in self._runners}

    def _repairs(self) -> list[Repair]:
        return [repair for runner in self._active().values() for repair in runner.plan.repairs]

    def _specs(self) -> list[Spec]:
        return [runner.fleet.spec for runner in self._active().values() if runner.fleet]

    def _apply_changes(self) -> None:
        while self._changes:
            uid, name = self._changes.popleft()
            if name is None:
                name = self._names.pop(uid, "")
                self._ran_at.pop("sweep", None)
            else:
                self._names[uid] = name
            if name in self._runners:
                self._runners[name].wake()
        for _ in range(len(self._slices)):
            change = self._slices.popleft()
            driver, _ = change.pool
            fleets = [r.fleet for r in self._runners.values() if r.fleet and r.fleet.wants(driver)]
            devices = change.devices() if fleets else ()
            for fleet in fleets:
                fleet.update(change.uid, devices)

    def _export(self) -> None:
        metrics = self._dependencies.metrics
        plans = {name: runner.plan for name, runner in self._active().items()}
        gauges = (
            metrics.repairs,
            metrics.repairs_waiting,
            metrics.repair_policy_refused,
            metrics.repair_policy_held,
            metrics.repair_resets_hanging,
        )
        for name in self._exported - plans.keys():
            for gauge in gauges:
                gauge.remove_by_labels({"policy": name})
        self._exported = set(plans)
        for name, plan in plans.items():
            phases = Counter(repair.phase for repair in plan.out)
            for phase in set(Phase) - {Phase.RETURNED}:
                metrics.repairs.labels(name, phase.value).set(phases[phase])
            metrics.repairs_waiting.labels(name).set(0 if plan.dry_run else plan.waiting)
            metrics.repair_policy_refused.labels(name).set(bool(plan.refusal))
            metrics.repair_policy_held.labels(name).set(plan.mass_fault.holds and not plan.dry_run)
            metrics.repair_resets_hanging.labels(name).set(len(plan.hanging))

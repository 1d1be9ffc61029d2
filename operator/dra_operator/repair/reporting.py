"""Reports the changes in a policy's status as Events, logs and metrics."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

import structlog

from dra_core.repair.latches import Latch
from dra_core.repair.repair_policy import KIND, Policy
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Phase, PolicyPhase, Trigger
from dra_core.repair.repair_waits import is_finished
from dra_core.wire import JSON
from dra_operator.process.interfaces import OwnObject
from dra_operator.repair import record_status
from dra_operator.repair.dependencies import Dependencies
from dra_operator.repair.status import Plan
from dra_service.kube.events import truncate

_log = structlog.get_logger(__name__)

#: The type and reason of the Event that is recorded when a repair enters a phase.
_EVENTS: Final = {
    Phase.DRAINING: ("Warning", "RepairDraining"),
    Phase.REPAIRING: ("Normal", "RepairRunning"),
    Phase.RESTARTING: ("Normal", "RepairRestarting"),
    Phase.TESTING: ("Normal", "RepairTesting"),
    Phase.RETURNED: ("Normal", "RepairSucceeded"),
    Phase.FAILED: ("Warning", "RepairFailed"),
}
_NOTES: Final = {
    Phase.DRAINING: "Draining {card}",
    Phase.REPAIRING: "Running the repair pod for {card}",
    Phase.RESTARTING: "Restarting the driver of {card}",
    Phase.TESTING: "Running the test pod for {card}",
    Phase.RETURNED: "Device {card} is back in service",
    Phase.FAILED: "The repair of {card} failed",
}
#: The reason of the Warning Event that is recorded when a policy enters a phase.
_WARNINGS: Final[Mapping[str, str]] = {
    PolicyPhase.BRAKING: "RepairBraking",
    PolicyPhase.HELD: "RepairHeld",
    PolicyPhase.REFUSED: "RepairRefused",
}


class Reporter:
    def __init__(self, dependencies: Dependencies, policy: Policy) -> None:
        self._events = dependencies.events
        self._metrics = dependencies.metrics
        self._policy = policy
        self._subject = OwnObject(KIND["kind"], policy.name, policy.uid)

    def report(self, before: Iterable[Repair], plan: Plan, status: JSON) -> None:
        """Report the repairs that have started, changed phase or ended, and new warnings.

        ``before`` includes adopted repairs, so that they are not reported as new.
        """
        ended = {repair.name: repair for repair in before}
        for repair in plan.repairs:
            old = ended.pop(repair.name, None)
            has_new_verdict = old and repair.phase is Phase.FAILED and old.reason != repair.reason
            if old is None or old.phase is not repair.phase or has_new_verdict:
                self._announce(repair)
            if is_finished(repair) and not (old and is_finished(old)):
                self._count(repair)
        for repair in ended.values():
            if repair.is_open:
                self._count_ended(repair)
                note = f"{repair.title}: {record_status.ending_of(repair)[1]}"
                self._events.record(self._subject, "Normal", "RepairCancelled", note)
        self._warn(plan, status)

    def report_dismissed(self, latches: Iterable[Latch]) -> None:
        for latch in latches:
            uuid = f" ({latch.card.uuid})" if latch.card.uuid else ""
            note = f"{latch.device}: dismissed by a person: {latch.fault}{uuid}"
            self._events.record(self._subject, "Normal", "RepairCancelled", note)

    def _warn(self, plan: Plan, status: JSON) -> None:
        """Record a Warning Event for each problem that the previous status did not have."""
        before = self._policy.status
        phase = status["phase"]
        if phase != before.get("phase") and phase in _WARNINGS:
            self._events.record(self._subject, "Warning", _WARNINGS[phase], status["message"])
        for reason, texts in (("RepairCardMoved", plan.moved), ("RepairResetHangs", plan.hanging)):
            for text in texts:
                if truncate(text) not in before.get("details", ()):
                    self._events.record(self._subject, "Warning", reason, text)

    def _announce(self, repair: Repair) -> None:
        """Log the phase that a repair has entered, and record its Event."""
        text = repair.message or repair.fault.text
        _log.info(
            "repair changed phase",
            repair=repair.name,
            device=str(repair.device),
            uuid=repair.uuid,
            phase=repair.phase.value,
            reason=text,
        )
        if repair.phase in _EVENTS:
            self._events.record(self._subject, *_EVENTS[repair.phase], _note(repair))

    def _count_ended(self, repair: Repair) -> None:
        """Count a repair that ends before it is Returned: as cancelled, unless it had failed."""
        if repair.phase is not Phase.FAILED:
            self._metrics.repairs_finished_total.labels(result="cancelled").inc()
        elif not is_finished(repair):
            self._count(repair)

    def _count(self, repair: Repair) -> None:
        """Add a finished repair's result and duration to the metrics."""
        result = repair.phase.value.lower()
        duration = repair.since - (repair.started_at or repair.since)
        self._metrics.repairs_finished_total.labels(result=result).inc()
        self._metrics.repair_duration_seconds.labels(result).observe(duration.total_seconds())


def _note(repair: Repair) -> str:
    """Returns the text of the Event for the phase that a repair has entered."""
    note = _NOTES[repair.phase].format(card=repair.title)
    if repair.attempt.number > 1:
        note += f" in attempt {repair.attempt.number}"
    if repair.phase is Phase.RETURNED:
        return note
    if repair.message:
        return f"{note}: {repair.message}"
    if repair.phase is not Phase.DRAINING:
        return note
    fault = repair.fault
    # Other faults are described by a whole sentence, or by a user's own text.
    if fault.trigger is Trigger.FAULT and fault.text.startswith(("taint ", "alert ")):
        return f"{note} because of {fault.text}"
    return f"{note}: {fault.text}"

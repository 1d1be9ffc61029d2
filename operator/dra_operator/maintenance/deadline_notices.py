"""Tells the pods that a drain lets finish how much time they have."""

from __future__ import annotations

from typing import Final, NamedTuple

from dra_core.control import drain_deadlines
from dra_operator.maintenance.observed import Observed
from dra_operator.process.interfaces import Clock, EventRecorder

#: Seconds after which an Event is sent again. By default the API server deletes it after an hour.
_REPEAT: Final = 1800.0
#: How many Events one step sends.
_EVENTS_MAX: Final = 20


class _Notice(NamedTuple):
    text: str
    sent_at: float


class DeadlineNotices:
    """Sends the Events about the deadline of one DeviceMaintenance."""

    def __init__(self, events: EventRecorder, clock: Clock) -> None:
        self._events = events
        self._clock = clock
        #: By pod UID: the last notice that the pod got.
        self._sent: dict[str, _Notice] = {}

    def send(self, seen: Observed) -> bool:
        """Send the Events that are due. Returns whether some are left for the next step."""
        pods = [pod for group in seen.groups for pod in group.running]
        self._sent = {pod.uid: self._sent[pod.uid] for pod in pods if pod.uid in self._sent}
        maintenance = seen.maintenance
        if seen.evicts or seen.is_paused:
            return False
        if maintenance.deadline and not maintenance.dry_run and not seen.refusal:
            kind = "Warning"
            text = drain_deadlines.notice(
                maintenance.name, maintenance.deadline, maintenance.reason
            )
            due = [pod for pod in pods if self._is_due(pod.uid, text)]
        else:
            kind = "Normal"
            text = drain_deadlines.withdrawal(maintenance.name)
            due = [
                pod for pod in pods if pod.uid in self._sent and self._sent[pod.uid].text != text
            ]
        for pod in due[:_EVENTS_MAX]:
            # After a failure, the pod's turn comes again a minute later.
            sent_at = self._clock.monotonic()
            if not self._events.record(pod, kind, drain_deadlines.EVENT, text):
                sent_at -= _REPEAT - 60.0
            self._sent[pod.uid] = _Notice(text, sent_at)
        return len(due) > _EVENTS_MAX

    def _is_due(self, uid: str, text: str) -> bool:
        last = self._sent.get(uid)
        if last is None or last.text != text:
            return True
        return self._clock.monotonic() >= last.sent_at + _REPEAT

"""Tells the pods that a drain lets finish how much time they have, and when that is withdrawn."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from dra_core.control import drain_deadlines
from dra_core.control.maintenance import Phase
from dra_core.model.reduced import Pod
from dra_core.wire.pods import is_deleting
from dra_operator.maintenance.dependencies import Dependencies
from dra_operator.maintenance.observed import Observed

#: Seconds after which an Event is sent again. By default the API server deletes it after an hour.
_REPEAT: Final = 1800.0
#: The same after a failure.
_RETRY: Final = 60.0
#: How many Events one step sends.
_EVENTS_MAX: Final = 20


class _Notice(NamedTuple):
    text: str
    repeat_at: float


class DeadlineNotices:
    """Sends the Events about the deadline of one DeviceMaintenance."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._events = dependencies.events
        self._clock = dependencies.clock
        self._store = dependencies.store
        self._name = ""
        #: By pod UID: the last Event for the pod, until a withdrawal has reached it.
        self._sent: dict[str, _Notice] = {}

    def send(self, seen: Observed) -> bool:
        """Send the Events that are due. Returns whether some are left for the next step."""
        maintenance = seen.maintenance
        if not self._name:
            self._assume_told(seen)
        self._name = maintenance.name
        if seen.evicts:
            return False
        is_inactive = maintenance.dry_run or seen.refusal or seen.is_paused
        if maintenance.deadline is None or is_inactive:
            return self._tell((), "")
        text = drain_deadlines.notice(self._name, maintenance.deadline, maintenance.reason)
        return self._tell((pod for group in seen.groups for pod in group.running), text)

    def _assume_told(self, seen: Observed) -> None:
        """Prepare a withdrawal if the spec has changed since an earlier leader let pods finish.

        That change may have removed a deadline, and the operator cannot read its own Events.
        """
        maintenance = seen.maintenance
        status = maintenance.status
        has_changed = status.get("observedGeneration") != maintenance.generation
        if has_changed and status.get("phase") == Phase.CORDONED.value:
            self._sent = {pod.uid: _Notice("", 0.0) for pod in seen.pods}

    def withdraw(self) -> bool:
        """Tell the pods that the maintenance is deleted. Returns whether some are left."""
        with self._store.lock:
            successor = self._store.maintenances.get(self._name)
        # The Events name only the maintenance, so a withdrawal would cancel a successor's notice.
        if successor and successor.data["spec"].get("deadline") and not is_deleting(successor.data):
            return False
        self._tell((), "")
        return bool(self._sent)

    def _tell(self, waiting: Iterable[Pod], notice: str) -> bool:
        """Send ``notice`` to the waiting pods, and a withdrawal to the others that have had one."""
        withdrawal = drain_deadlines.withdrawal(self._name)
        texts = {pod.uid: (pod, withdrawal) for pod in self._told_pods()}
        texts |= {pod.uid: (pod, notice) for pod in waiting}
        self._sent = {uid: last for uid, last in self._sent.items() if uid in texts}
        due = [(pod, text) for pod, text in texts.values() if self._is_due(pod.uid, text)]
        for pod, text in due[:_EVENTS_MAX]:
            kind = "Warning" if text == notice else "Normal"
            if not self._events.record(pod, kind, drain_deadlines.EVENT, text):
                self._sent[pod.uid] = _Notice(text, self._clock.monotonic() + _RETRY)
            elif text == notice:
                self._sent[pod.uid] = _Notice(text, self._clock.monotonic() + _REPEAT)
            else:
                del self._sent[pod.uid]
        return len(due) > _EVENTS_MAX

    def _told_pods(self) -> list[Pod]:
        """Returns the pods that have had a notice, and still run."""
        with self._store.locked() as cache:
            pods = [cache.pods[uid] for uid in self._sent if uid in cache.pods]
        return [pod for pod in pods if not pod.deleting and not pod.finished]

    def _is_due(self, uid: str, text: str) -> bool:
        last = self._sent.get(uid)
        if last is None or last.text != text:
            return True
        return self._clock.monotonic() >= last.repeat_at

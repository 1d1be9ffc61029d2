"""Tells pods of a drain's deadline, and when that is withdrawn.

These are the pods that the drain lets finish, and those whose eviction a budget holds up.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime
from typing import Final, NamedTuple

from dra_core.control import drain_deadlines
from dra_core.control.maintenance import TAINT_KEY, Group, Phase, Taint
from dra_core.model.reduced import Pod
from dra_core.model.taints import DeviceTaint, Effect
from dra_core.pools.taints import toleration_seconds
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
        self._keeps_budgets = dependencies.keeps_budgets
        self._name = ""
        #: By pod UID: the last Event for the pod, until a withdrawal has reached it.
        self._sent: dict[str, _Notice] = {}

    def send(self, seen: Observed, refusal_of: Callable[[Group], str]) -> bool:
        """Send the Events that are due. Returns whether some are left for the next step.

        ``refusal_of`` returns why the last eviction of a group was refused, or "".
        """
        maintenance = seen.maintenance
        if not self._name:
            self._assume_told(seen)
        self._name = maintenance.name
        deadline = maintenance.deadline
        if deadline is None or maintenance.dry_run or seen.refusal or seen.is_paused:
            return self._tell({})
        if seen.evicts:
            blocked = self._about_budgets(seen, deadline, refusal_of)
            return self._tell(blocked, still_drained=seen.pods)
        text = drain_deadlines.notice(self._name, deadline, maintenance.reason)
        return self._tell({pod: text for group in seen.own_groups for pod in group.running})

    def _about_budgets(
        self, seen: Observed, deadline: datetime, refusal_of: Callable[[Group], str]
    ) -> dict[Pod, str]:
        maintenance = seen.maintenance
        enforced: frozenset[Taint] = frozenset()
        if not seen.missing_rights and not self._keeps_budgets():
            enforced = maintenance.taints(seen.devices, seen.groups, max(seen.now, deadline))
        notices: dict[Pod, str] = {}
        for group in seen.groups:
            if budget := drain_deadlines.budget_in(refusal_of(group)):
                deletes = _is_deleted(group, enforced, self._name)
                text = drain_deadlines.blocked_notice(
                    self._name, deadline, maintenance.reason, budget, deletes=deletes
                )
                notices |= dict.fromkeys(group.running, text)
        return notices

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
        self._tell({})
        return bool(self._sent)

    def _tell(self, notices: Mapping[Pod, str], still_drained: Iterable[Pod] = ()) -> bool:
        """Send the notices, and a withdrawal to the other pods that have had one.

        What the pods in ``still_drained`` have been told stays true.
        """
        withdrawal = drain_deadlines.withdrawal(self._name)
        texts = {pod.uid: (pod, withdrawal) for pod in self._told_pods()}
        self._sent = {uid: last for uid, last in self._sent.items() if uid in texts}
        for pod in still_drained:
            texts.pop(pod.uid, None)
        texts |= {pod.uid: (pod, notice) for pod, notice in notices.items()}
        due = [(pod, text) for pod, text in texts.values() if self._is_due(pod.uid, text)]
        for pod, text in due[:_EVENTS_MAX]:
            kind = "Normal" if text == withdrawal else "Warning"
            if not self._events.record(pod, kind, drain_deadlines.EVENT, text):
                self._sent[pod.uid] = _Notice(text, self._clock.monotonic() + _RETRY)
            elif text == withdrawal:
                del self._sent[pod.uid]
            else:
                self._sent[pod.uid] = _Notice(text, self._clock.monotonic() + _REPEAT)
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


def _is_deleted(group: Group, taints: Collection[Taint], maintenance: str) -> bool:
    """Returns whether one of the drain's taints makes Kubernetes delete the group's pods."""
    taint = DeviceTaint(TAINT_KEY, Effect.NO_EXECUTE.value, maintenance)
    results = (result for claim in group.claims for result in claim.results)
    tainted = (result for result in results if (result.device_id, Effect.NO_EXECUTE) in taints)
    return any(toleration_seconds(result.tolerations, taint) < math.inf for result in tainted)

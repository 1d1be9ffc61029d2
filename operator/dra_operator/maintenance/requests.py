"""Sends the evictions of a drain in other threads, since a webhook can hold one for long.

Nothing here decides which group is evicted: that is :mod:`.drain`, which reads the answers.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Final

import structlog

from dra_core.control.maintenance import Group, Maintenance
from dra_core.errors import ApiBusy, ApiError
from dra_core.model.reduced import Pod
from dra_operator.maintenance.budgets import exceeded_budget
from dra_operator.maintenance.dependencies import Dependencies
from dra_operator.process.interfaces import EvictionRefused
from dra_operator.process.running_requests import RunningRequests
from dra_service.process.retries import retry_after

_log = structlog.get_logger(__name__)

EVICTION: Final = "DeviceMaintenanceEviction"
#: Part of the API server's error if a PodDisruptionBudget refuses an eviction.
_BUDGET: Final = "disruption budget"


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of evicting a group of pods, or of a dry run. ``at`` is a monotonic time."""

    at: float = -math.inf
    #: Why a pod is not evicted; "" if none was refused.
    reason: str = ""
    retry_after: float = 0.0
    is_by_budget: bool = False
    #: Whether any pod was evicted.
    has_evicted: bool = False
    #: The pods that were certainly not evicted.
    spared: tuple[Pod, ...] = ()
    #: The pods whose dry run a webhook, rather than a budget, has refused with 429. Such a webhook
    #: may migrate the workload first, as KubeVirt's does, and only a real eviction starts that.
    postponed: tuple[Pod, ...] = ()


class GroupRequests:
    """Starts evictions and dry runs for groups of pods. Each returns a future of its Answer."""

    def __init__(self, dependencies: Dependencies, running: RunningRequests) -> None:
        self._dependencies = dependencies
        self._running = running
        self._evictable_uids: frozenset[str] = frozenset()

    def limit_to(self, pods: Sequence[Pod]) -> None:
        """Allow evictions only for these pods, also in the threads that are already running.

        A device can return to service while a request hangs, and its other pods must then stay.
        """
        self._evictable_uids = frozenset(pod.uid for pod in pods)

    def check(self, group: Group) -> Future[Answer]:
        """Start a dry run of the eviction of the group."""
        return self._start(group, lambda: self._check(group.running))

    def evict_new(
        self, group: Group, maintenance: Maintenance, postponed: Sequence[Pod]
    ) -> Future[Answer]:
        """Start to evict a group of which no pod has been evicted: all pods, or none."""
        return self._start(group, lambda: self._evict_new(group, maintenance, postponed))

    def evict(self, group: Group, maintenance: Maintenance, pods: Sequence[Pod]) -> Future[Answer]:
        """Start to evict these pods of a group whose eviction has begun. Safe to repeat."""
        return self._start(group, lambda: self._evict(pods, _eviction_reason(group, maintenance)))

    def _start(self, group: Group, ask: Callable[[], Answer]) -> Future[Answer]:
        future: Future[Answer] = Future()

        def run() -> None:
            try:
                future.set_result(ask())
            except Exception as error:  # noqa: BLE001 - the step that reads the answer gets it
                future.set_exception(error)

        self._dependencies.start(self._running.counted(group.namespace, run))
        return future

    def _check(self, pods: Sequence[Pod]) -> Answer:
        """Checks the group's budgets, and then each pod's eviction with a dry run."""
        answer = self._check_budgets(pods)
        if answer.reason:
            return answer
        for pod in pods:
            try:
                self._dependencies.pods.evict(pod, dry_run=True)
            except ApiError as error:
                if not _is_postponed(error):
                    return self._refusal(error)
                answer = replace(self._refusal(error), postponed=(*answer.postponed, pod))
        return answer

    def _check_budgets(self, pods: Sequence[Pod]) -> Answer:
        """Checks that the budgets allow evicting all pods. The API server does so for one pod."""
        try:
            reason = exceeded_budget(self._dependencies.client, pods) if len(pods) > 1 else ""
        except ApiError as error:
            return self._refusal(error)
        return Answer(self._dependencies.clock.monotonic(), reason)

    def _evict_new(
        self, group: Group, maintenance: Maintenance, postponed: Sequence[Pod]
    ) -> Answer:
        """Check the budgets again, and evict the group, beginning with the ``postponed`` pods.

        If a webhook still refuses all of those, the other pods are not evicted either.
        """
        pods = tuple(group.running)
        why = _eviction_reason(group, maintenance)
        with self._dependencies.budget_locks.attempt(pods) as is_locked:
            # If another group is using the namespace's budgets, leave this one to a later step.
            if not is_locked:
                return Answer(self._dependencies.clock.monotonic(), spared=pods)
            answer = self._check_budgets(pods)  # another group may have used up a budget
            if answer.reason:
                return replace(answer, spared=pods)
            if not postponed:
                return self._evict(pods, why)
            answer = self._evict(postponed, why)
            if len(answer.spared) == len(postponed):
                return replace(answer, spared=pods)
            uids = {pod.uid for pod in postponed}
            others = self._evict([pod for pod in pods if pod.uid not in uids], why)
            return others if others.reason else answer

    def _evict(self, pods: Sequence[Pod], why: str) -> Answer:
        """Evict each pod, and record an Event for it. The result has the last refusal, if any."""
        dependencies = self._dependencies
        refusal = Answer()
        spared = []
        has_evicted = False
        for pod in pods:
            if not dependencies.may_write():
                break
            if pod.uid not in self._evictable_uids:
                continue
            try:
                dependencies.pods.evict(pod)
            except ApiError as error:
                refusal = self._refusal(error)
                if self._has_survived(pod, error):
                    spared.append(pod)
                continue
            has_evicted = True
            _log.info("pod evicted", pod=str(pod), uid=pod.uid, reason=why)
            dependencies.events.record(pod, "Normal", EVICTION, f"evicted because {why}")
        now = dependencies.clock.monotonic()
        return replace(refusal, at=now, has_evicted=has_evicted, spared=tuple(spared))

    def _has_survived(self, pod: Pod, error: ApiError) -> bool:
        """Returns whether the pod is certain to have survived a failed eviction.

        A request without a response may still succeed. After errors other than a refusal, only
        reading the pod tells.
        """
        if isinstance(error, EvictionRefused | ApiBusy):
            return True
        if not error.status:
            return False
        try:
            return self._dependencies.client.is_running(pod)
        except ApiError:
            return False

    def _refusal(self, error: ApiError) -> Answer:
        is_refused = error.status == HTTPStatus.TOO_MANY_REQUESTS and not isinstance(error, ApiBusy)
        return Answer(
            at=self._dependencies.clock.monotonic(),
            reason=error.detail if is_refused else str(error),
            retry_after=retry_after(error),
            is_by_budget=isinstance(error, EvictionRefused) and not _is_postponed(error),
        )


def _is_postponed(error: ApiError) -> bool:
    """Returns whether a refusal comes from something other than a budget, such as a webhook."""
    if not isinstance(error, EvictionRefused):
        return False
    return error.status == HTTPStatus.TOO_MANY_REQUESTS and _BUDGET not in error.detail


def _eviction_reason(group: Group, maintenance: Maintenance) -> str:
    """Returns the reason of an eviction, for its Event and the log."""
    text = f"DeviceMaintenance {maintenance.name} drains a device of claim {group.claims[0]}"
    return f"{text} ({maintenance.reason})" if maintenance.reason else text

"""Runs one attempt to evict a pod, and reports the result in the log and as an Event.

Each attempt first asks the API server whether the taint still exists. If all attempts fail for the
time ``--delete-after``, the pod is deleted instead.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

import structlog

from dra_core.errors import (
    ApiConflict,
    ApiError,
    ApiForbidden,
    ApiNotFound,
    ApiUnreachable,
    DraError,
)
from dra_operator.eviction.eviction_queue import PlannedEviction
from dra_operator.process.installation import DELETING_HINT
from dra_operator.process.interfaces import Dependencies, EvictionRefused

_log = structlog.get_logger(__name__)

#: Seconds until the next attempt if the taint was not found. Meanwhile, a resync updates the cache.
_NO_TAINT_PAUSE: Final = 5.0
#: Seconds until the next attempt if the pod was not found.
_NO_POD_PAUSE: Final = 30.0
#: Failures with the same type of error until an Event reports it.
_FAILURES_UNTIL_EVENT: Final = 4
#: Further failures until the Event is repeated. They take less than an hour, after which API
#: servers delete Events.
_FAILURES_BETWEEN_EVENTS: Final = 60
#: The values of ``AttemptResult.result`` that the controller treats differently.
EVICTED: Final = "evicted"
BLOCKED: Final = "blocked"
RESULTS: Final = (EVICTED, BLOCKED, "failed", "not found", "no taint", "not leading")
EVICTION: Final = "DeviceTaintEviction"
EVICTION_BLOCKED: Final = "DeviceTaintEvictionBlocked"
#: The part of the API server's error that has the name and the state of a PodDisruptionBudget.
_BUDGET: Final = re.compile(r"The disruption budget (?P<name>\S+) (?P<state>.+?)\.?$")


@dataclass(frozen=True, slots=True)
class AttemptResult:
    """The result of an eviction attempt. ``pause`` is the minimum retry delay in seconds."""

    result: str
    pause: float = 0.0
    error: DraError | None = None


class EvictionAttempts:
    """Evicts pods, or deletes them after ``delete_after`` seconds of failures. Thread-safe."""

    def __init__(self, dependencies: Dependencies, delete_after: float | None) -> None:
        self._dependencies = dependencies
        self._delete_after = delete_after

    def run(self, plan: PlannedEviction) -> AttemptResult:
        """Try once to evict the pod. Errors are logged, not raised."""
        try:
            return self._try(plan)
        except (ApiNotFound, ApiConflict) as error:
            # Usually the pod no longer exists, and the resync removes it from the cache. But a
            # webhook can also refuse evictions with status 404 or 409.
            _log.info("pod not found", pod=str(plan.pod), uid=plan.uid, error=str(error))
            self._dependencies.request_resync()
            self._report_error(plan, error, _FAILURES_UNTIL_EVENT)
            return AttemptResult("not found", _NO_POD_PAUSE)
        except DraError as error:
            return self._handle_error(plan, error)
        except Exception:  # noqa: BLE001 - must not end the thread
            _log.exception("failed to evict pod", pod=str(plan.pod), uid=plan.uid)
            return AttemptResult("failed")

    def _try(self, plan: PlannedEviction) -> AttemptResult:
        dependencies = self._dependencies
        if not dependencies.may_write():
            return AttemptResult("not leading", _NO_TAINT_PAUSE)
        if not dependencies.taints.has_taint(plan.cause):
            _log.info("taint is gone, pod not evicted", pod=str(plan.pod), reason=str(plan.cause))
            dependencies.request_resync()
            return AttemptResult("no taint", _NO_TAINT_PAUSE)
        self._evict(plan)
        delay = (dependencies.clock.now() - plan.due).total_seconds()
        _log.info(
            "pod evicted",
            pod=str(plan.pod),
            uid=plan.uid,
            reason=plan.cause.when_due(),
            delay_seconds=round(delay, 3),
        )
        dependencies.events.record(
            plan.pod, "Normal", EVICTION, f"Evicted: {plan.cause.when_due()}"
        )
        return AttemptResult(EVICTED)

    def _evict(self, plan: PlannedEviction) -> None:
        pods = self._dependencies.pods
        try:
            pods.evict(plan.pod)
        except (ApiNotFound, ApiConflict):
            raise
        except ApiError as error:
            if not self._must_delete(plan):
                raise
            _log.warning(
                "evictions failed for longer than --delete-after, deleting pod",
                pod=str(plan.pod),
                uid=plan.uid,
                error=str(error),
            )
            self._delete(plan)

    def _delete(self, plan: PlannedEviction) -> None:
        pods = self._dependencies.pods
        try:
            pods.set_disruption_target(plan.pod, f"deleted because {plan.cause.when_due()}")
            pods.delete(plan.pod)
        except ApiForbidden as error:
            raise ApiForbidden(f"{error}; for --delete-after, {DELETING_HINT}") from error

    def _must_delete(self, plan: PlannedEviction) -> bool:
        """Returns whether ``--delete-after`` has passed. The first call starts that period."""
        if self._delete_after is None:
            return False
        # The period does not start at ``plan.due``: a taint can be much older than the first
        # attempt.
        now = self._dependencies.clock.monotonic()
        if plan.delete_at is None:
            plan.delete_at = now + self._delete_after
        return now >= plan.delete_at

    def _handle_error(self, plan: PlannedEviction, error: DraError) -> AttemptResult:
        refused = isinstance(error, EvictionRefused)
        # One denied request is not logged as an error: an API server that has just started denies
        # all requests until it has read its RBAC roles.
        lasting = plan.errors[type(error)] >= _FAILURES_UNTIL_EVENT and not error.retryable
        if refused:
            log = _log.info
        elif lasting:
            log = _log.error
        else:
            log = _log.warning
        log("failed to evict pod", pod=str(plan.pod), uid=plan.uid, error=str(error))
        if not isinstance(error, ApiUnreachable):
            self._report_error(plan, error, 1 if refused else _FAILURES_UNTIL_EVENT)
        return AttemptResult(BLOCKED if refused else "failed", error=error)

    def _report_error(self, plan: PlannedEviction, error: DraError, failures: int) -> None:
        """Count the error, and send an Event at the given number of ``failures`` of its type.

        The Event is repeated while the failures go on.
        """
        plan.errors[type(error)] += 1
        if plan.errors[type(error)] % _FAILURES_BETWEEN_EVENTS == failures:
            note = _failure_note(plan, error)
            self._dependencies.events.record(plan.pod, "Warning", EVICTION_BLOCKED, note)


def _failure_note(plan: PlannedEviction, error: DraError) -> str:
    """Returns the text of the Event for a failed eviction."""
    cause = plan.cause.when_due()
    budget = _BUDGET.search(str(error))
    if budget is None:
        return f"{cause}, but the eviction failed: {error}"
    return (
        f"PodDisruptionBudget {budget['name']} blocks the eviction: it {budget['state']}. "
        f"The pod must leave because {cause}"
    )

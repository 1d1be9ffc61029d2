"""The queue of the operator: which object is to be reconciled, and when."""

from __future__ import annotations

import math
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

import structlog

from dra_core.errors import ApiConflict, ApiError
from dra_operator.process.error_boundary import ErrorBoundary
from dra_operator.process.interfaces import Clock
from dra_operator.process.metrics import Metrics
from dra_service.process.retries import Again, Retry, retry_after

_log = structlog.get_logger(__name__)

#: Seconds. Changes and conflicts cause at most one run of a key in this time.
_INTERVAL: Final = 1.0
#: Seconds after which a run counts as slow.
_SLOW: Final = 0.5

#: Reconciles a key. It can return seconds for ``Again.after``, or None for ``Again.on_change``.
Reconciler = Callable[[str], Again | float | None]


@dataclass(slots=True)
class _Entry:
    due_at: float = math.inf
    begun_at: float = -math.inf
    is_running: bool = False
    retry: Retry = field(default_factory=Retry)
    #: The end of the server's Retry-After. A change cuts a backoff short, but not this wait.
    not_before: float = -math.inf

    def is_spent(self, now: float) -> bool:
        """Returns whether the entry can be dropped, because a new one would behave the same."""
        if self.is_running or self.due_at < math.inf:
            return False
        return now >= self.begun_at + _INTERVAL


class WorkQueue:
    """Schedules the keys of each controller, whose own threads reconcile them.

    No key is reconciled by two threads at once.
    """

    def __init__(
        self, clock: Clock, metrics: Metrics, wake: Callable[[str], None] = lambda _: None
    ) -> None:
        self._clock = clock
        self._metrics = metrics
        self._wake = wake
        self._lock = threading.Lock()
        self._entries: defaultdict[str, dict[str, _Entry]] = defaultdict(dict)

    def add(self, controller: str, keys: Iterable[str]) -> None:
        """Queue the keys of changed objects. A key that is running will run again."""
        now = self._clock.monotonic()
        with self._lock:
            for key in keys:
                entry = self._entries[controller].setdefault(key, _Entry())
                due_at = max(now, entry.begun_at + _INTERVAL, entry.not_before)
                if due_at < entry.due_at:
                    entry.due_at = due_at
                    self._wake(controller)

    def discard(self, controller: str, key: str) -> None:
        """Drop the key of a deleted object. A running key stays, and its next run notices."""
        with self._lock:
            entries = self._entries[controller]
            if key in entries and not entries[key].is_running:
                del entries[key]

    def run_due(self, controller: str, reconcile: Reconciler) -> Again:
        """Run each key that is due, once."""
        now = self._clock.monotonic()
        with self._lock:
            entries = self._entries[controller]
            for key in [key for key, entry in entries.items() if entry.is_spent(now)]:
                del entries[key]
            due = [key for key, entry in entries.items() if entry.due_at <= now]
        for key in due:
            if self._take(entries, key):
                again = self._run(controller, key, entries[key], reconcile)
                self._finish(entries, key, again)
        with self._lock:
            waiting = (entry.due_at for entry in entries.values() if not entry.is_running)
            pause = min(waiting, default=math.inf) - self._clock.monotonic()
        return Again.after(min(pause, _INTERVAL))

    def held_up_threads(self, controller: str) -> int:
        """Returns how many keys are running, if all of them are slow and another one is due."""
        now = self._clock.monotonic()
        with self._lock:
            entries = self._entries[controller].values()
            running = [entry for entry in entries if entry.is_running]
            is_due = any(entry.due_at <= now and not entry.is_running for entry in entries)
        are_slow = all(now >= entry.begun_at + _SLOW for entry in running)
        return len(running) if is_due and are_slow else 0

    def _take(self, entries: dict[str, _Entry], key: str) -> bool:
        """Mark a due key as running, and return whether this thread may run it."""
        now = self._clock.monotonic()
        with self._lock:
            entry = entries.get(key)
            if entry is None or entry.is_running or entry.due_at > now:
                return False  # another thread was quicker
            entries[key] = _Entry(begun_at=now, is_running=True, retry=entry.retry)
            return True

    def _run(self, controller: str, key: str, entry: _Entry, reconcile: Reconciler) -> Again:
        """Reconcile a key, and return when to run it again. An error leads to a backoff."""
        failure = None
        with ErrorBoundary(self._metrics, controller, key=key):
            try:
                result = reconcile(key)
            except ApiError as error:
                log = _log.debug if isinstance(error, ApiConflict) else _log.warning
                log("failed to reconcile", controller=controller, key=key, error=str(error))
                self._metrics.controller_errors_total.labels(controller=controller).inc()
                failure = error
            else:
                entry.retry.reset()
                return Again.of(result, default=Again.on_change())
        if isinstance(failure, ApiConflict):
            return Again.after(_INTERVAL)
        now = self._clock.monotonic()
        entry.not_before = now + retry_after(failure)
        return entry.retry.fail(now, failure)

    def _finish(self, entries: dict[str, _Entry], key: str, again: Again) -> None:
        with self._lock:
            entry = entries[key]
            entry.is_running = False
            entry.due_at = min(entry.due_at, self._clock.monotonic() + again.seconds)
            entry.due_at = max(entry.due_at, entry.not_before)

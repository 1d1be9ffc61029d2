"""Reports lasting problems as Events and log messages that do not repeat.

The Events are about the Node, or with ``--no-node`` about the pod of the driver.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

import structlog

from dra_core.errors import DraError
from dra_driver.process.event_sender import Object
from dra_service.process.backoff import TokenBucket

_log = structlog.get_logger(__name__)

#: How many Events can be sent without a pause.
BURST = 20.0
#: Seconds until one more Event can be sent after a burst.
INTERVAL = 60.0
#: Seconds after which an Event is sent again. By default the API server deletes it after an hour.
REPEAT = 1800.0


class EventRecorder:
    """Logs problems and records them as Events, once for each distinct text. Not thread-safe.

    ``owner`` returns the object that the Events are about, and may raise ApiError.
    """

    def __init__(
        self,
        send: Callable[[Object | None, str, str], None],
        owner: Callable[[], Object | None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._send = send
        self._owner = owner
        self._clock = clock
        self._sent_at: dict[tuple[str, str], float] = {}
        self._limit = TokenBucket(BURST, 1 / INTERVAL, clock)
        #: The text of each unsolved problem, by reason and subject.
        self._recorded: dict[tuple[str, str], str] = {}
        self._waiting: dict[tuple[str, str], str] = {}
        self._logged: dict[tuple[str, str], Mapping[str, str]] = {}

    def log_new(self, event: str, errors: Mapping[str, str], group: str = "") -> None:
        """Log errors with the message ``event``, except those that have not changed.

        ``errors`` maps a subject, such as a pool, to its error. It is compared with the ``errors``
        of the previous call that had the same ``event`` and ``group``.
        """
        before = self._logged.pop((event, group), {})
        for subject, error in errors.items():
            if error and error != before.get(subject):
                _log.error(event, subject=subject, error=error)
        if errors:
            self._logged[event, group] = errors

    def record_all(self, reason: str, notes: Mapping[str, str]) -> None:
        """Record a Warning Event for each problem. ``notes`` maps a subject to the Event's text.

        ``notes`` must contain all current problems with this ``reason``. Others count as solved.
        """
        solved = {subject: "" for its_reason, subject in self._recorded if its_reason == reason}
        for subject, note in {**solved, **notes}.items():
            self.record(reason, subject, note)

    def record(self, reason: str, subject: str, note: str) -> None:
        """Record a Warning Event. An empty ``note`` means that the problem is solved."""
        key = reason, subject
        if note == self._recorded.get(key, ""):
            return
        if note:
            self._recorded[key] = self._waiting[key] = note
        else:
            del self._recorded[key]
            self._waiting.pop(key, None)
            self._sent_at.pop(key, None)

    def keep_alive(self, reason: str) -> None:
        """Record the unsolved problems with this reason again, if their Events may soon expire."""
        for key, sent_at in self._sent_at.items():
            its_reason, _ = key
            if its_reason == reason and self._clock() >= sent_at + REPEAT:
                self._waiting[key] = self._recorded[key]

    def flush(self) -> None:
        """Send as many of the waiting Events as the rate limit allows."""
        due = list(self._waiting.items())[: int(self._limit.available())]
        if not due:
            return
        try:
            owner = self._owner()
        except DraError:
            return  # publishing fails for the same reason and logs it
        for key, note in due:
            reason, _ = key
            self._send(owner, reason, note)
            self._sent_at[key] = self._clock()
            del self._waiting[key]
        self._limit.take(len(due))

"""The one way to say "call me again", and the one policy for failures.

Work that is repeated returns an :class:`Again`, like a reconciler of controller-runtime returns a
``Result``. After a failure, :class:`Retry` gives that value. Each part of a program has its own
queue and its own :class:`.Backoff`.

A read is repeated as it was. A write never is: its object is queued again, and decided anew.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeVar

from dra_core.errors import ApiUnavailable
from dra_service.process.backoff import Backoff

T = TypeVar("T")

#: For work that names no other.
BACKOFF: Final = Backoff(initial=1.0, maximum=8.0)


@dataclass(frozen=True, slots=True, order=True)
class Again:
    """When to repeat some work at the latest; a change may come sooner. ``min`` gives the first."""

    seconds: float

    @classmethod
    def now(cls) -> Again:
        return cls(0.0)

    @classmethod
    def after(cls, seconds: float) -> Again:
        return cls(max(0.0, seconds))

    @classmethod
    def on_change(cls) -> Again:
        """Nothing is left to do."""
        return cls(math.inf)

    @classmethod
    def of(cls, result: Again | float | None, *, default: Again) -> Again:
        """For controllers that return plain seconds, or nothing."""
        if result is None:
            return default
        return result if isinstance(result, Again) else cls.after(result)

    @property
    def is_done(self) -> bool:
        return self.seconds == math.inf


def retry_after(error: Exception | None) -> float:
    """Returns the seconds that the server has asked to wait, or 0."""
    return error.retry_after if isinstance(error, ApiUnavailable) else 0.0


@dataclass(slots=True)
class Retry:
    """The consecutive failures of one request or task."""

    failures: int = 0
    #: The monotonic time from which it may be tried again.
    due_at: float = -math.inf

    def fail(
        self, now: float, error: Exception | None = None, backoff: Backoff | None = None
    ) -> Again:
        """The next try waits for the backoff, and at least as long as the server has asked."""
        self.failures += 1
        seconds = (backoff or BACKOFF).delay(self.failures, retry_after(error))
        self.due_at = now + seconds
        return Again.after(seconds)

    def reset(self) -> None:
        self.failures = 0
        self.due_at = -math.inf


def repeat(read: Callable[[], T], sleep: Callable[[float], bool], tries: float = math.inf) -> T:
    """Repeat a read while the server is unavailable. ``sleep`` returns False to give up."""
    retry = Retry()
    while True:
        try:
            return read()
        except ApiUnavailable as error:
            again = retry.fail(0.0, error)
            if retry.failures >= tries or not sleep(again.seconds):
                raise

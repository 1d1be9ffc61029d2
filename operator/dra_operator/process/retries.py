"""When the operator tries again after a failed request.

A read is repeated as it was. A write never is: its key is queued again, and decided anew.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeVar

from dra_core.errors import ApiUnavailable
from dra_service.process.backoff import Backoff

T = TypeVar("T")

BACKOFF: Final = Backoff(initial=1.0, maximum=8.0)
#: Seconds. One absurd ``Retry-After`` of a proxy must not stop the operator for a day.
_RETRY_AFTER_MAX: Final = 300.0


def retry_after(error: Exception | None) -> float:
    """Returns the seconds that the server has asked to wait, or 0."""
    if isinstance(error, ApiUnavailable):
        return min(error.retry_after, _RETRY_AFTER_MAX)
    return 0.0


@dataclass(slots=True)
class Retry:
    """The consecutive failures of one request or task."""

    failures: int = 0
    #: The monotonic time from which it may be tried again.
    due_at: float = -math.inf

    def fail(self, now: float, error: Exception | None = None) -> float:
        """Returns the seconds until the next try."""
        self.failures += 1
        seconds = BACKOFF.delay(self.failures, retry_after(error))
        self.due_at = now + seconds
        return seconds

    def reset(self) -> None:
        self.failures = 0
        self.due_at = -math.inf


def repeat(read: Callable[[], T], sleep: Callable[[float], bool], tries: float = math.inf) -> T:
    """Repeat a read while the server is unavailable. ``sleep`` returns False to give up."""
    failures = 0
    while True:
        try:
            return read()
        except ApiUnavailable as error:
            failures += 1
            if failures >= tries or not sleep(BACKOFF.delay(failures, retry_after(error))):
                raise

"""Rate limit and backoff."""

from __future__ import annotations

import collections
import math
from dataclasses import dataclass


class RateLimiter:
    """Limits operations to ``per_second``. For example, 0.1 allows one every 10 seconds."""

    def __init__(self, per_second: float) -> None:
        self._window = max(1.0, 1.0 / per_second)
        self._starts: collections.deque[float] = collections.deque(
            maxlen=max(1, math.floor(per_second * self._window))
        )

    def next_start(self, now: float) -> float:
        """Returns the monotonic time from which the next start is allowed."""
        full = len(self._starts) == self._starts.maxlen
        return max(now, self._starts[0] + self._window) if full else now

    def record_start(self, now: float) -> None:
        self._starts.append(now)


@dataclass(frozen=True, slots=True)
class Backoff:
    """Exponential backoff: the delay doubles from ``initial`` up to ``maximum`` seconds."""

    initial: float = 1.0
    maximum: float = 60.0

    def delay(self, failures: int, minimum: float = 0.0) -> float:
        """Returns the seconds to wait after this number of consecutive failures."""
        return max(minimum, min(self.maximum, self.initial * 2.0 ** min(failures - 1, 16)))

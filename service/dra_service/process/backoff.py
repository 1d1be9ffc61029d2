"""Limits the rate of operations, and computes the delays between retries."""

from __future__ import annotations

import collections
import math
import random
from collections.abc import Callable
from dataclasses import dataclass


class RateLimiter:
    """Limits how many operations start per second. A rate of 0.1 allows one every 10 seconds."""

    def __init__(self, per_second: float) -> None:
        self._window = max(1.0, 1.0 / per_second)
        self._starts: collections.deque[float] = collections.deque(
            maxlen=max(1, math.floor(per_second * self._window))
        )

    def next_start(self, now: float) -> float:
        """Returns the earliest monotonic time at which the next operation may start."""
        full = len(self._starts) == self._starts.maxlen
        return max(now, self._starts[0] + self._window) if full else now

    def record_start(self, now: float) -> None:
        self._starts.append(now)


class TokenBucket:
    """Allows ``burst`` actions without a pause, and then ``rate`` per second. Not thread-safe."""

    def __init__(self, burst: float, rate: float, clock: Callable[[], float]) -> None:
        self._burst, self._rate, self._clock = burst, rate, clock
        self._tokens, self._refilled = burst, clock()

    def available(self) -> float:
        before, self._refilled = self._refilled, self._clock()
        self._tokens = min(self._burst, self._tokens + (self._refilled - before) * self._rate)
        return self._tokens

    def delay(self, count: int) -> float:
        """Returns the seconds until the bucket has ``count`` tokens or is full."""
        return max(0.0, (min(count, self._burst) - self.available()) / self._rate)

    def take(self, count: int = 1) -> float:
        """Take tokens, even if too few are available. Returns how many seconds to wait for them."""
        self._tokens = self.available() - count
        return max(0.0, -self._tokens / self._rate)


@dataclass(frozen=True, slots=True)
class Backoff:
    """Exponential backoff: the delay doubles from ``initial`` up to ``maximum`` seconds."""

    initial: float = 1.0
    maximum: float = 60.0

    def delay(self, failures: int, minimum: float = 0.0) -> float:
        """Returns the seconds to wait after this number of consecutive failures."""
        return max(minimum, min(self.maximum, self.initial * 2.0 ** min(failures - 1, 16)))


class JitteredBackoff(Backoff):
    """Up to half shorter at random, so that the drivers of all nodes do not retry at once."""

    def delay(self, failures: int, minimum: float = 0.0) -> float:
        return max(minimum, super().delay(failures) * random.uniform(0.5, 1.0))  # noqa: S311

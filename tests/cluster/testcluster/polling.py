"""Waits for changes by other processes: a port, a file, an API object."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from .errors import ClusterError

T = TypeVar("T")
_PAUSE_MAX = 0.3
_SLOWDOWN_MAX = 10.0


class DeadlineExceeded(ClusterError, AssertionError):
    """A condition was not met within the timeout."""


def slowdown() -> float:
    """How many threads compete for each of our processors at this moment; at least 1."""
    try:
        runnable = int(Path("/proc/loadavg").read_text().split()[3].partition("/")[0])
    except OSError:
        return 1.0
    others = (runnable - 1) / len(os.sched_getaffinity(0))
    return min(max(others, 1.0), _SLOWDOWN_MAX)


def wait_for(
    what: str,
    condition: Callable[[], T | None],
    timeout: float = 20.0,
    *,
    forgiving: tuple[type[Exception], ...] = (),
    interval: float = 0.05,
) -> T:
    """Wait until ``condition`` returns a true value, and return it; times are in seconds.

    Assertion and lookup errors and the types in ``forgiving`` lead to a retry, all other errors are
    raised. Raises DeadlineExceeded with ``what`` and the last value or error.

    ``timeout`` is for a machine with a free processor. On a busy one it passes more slowly.
    """
    not_yet: tuple[type[Exception], ...] = (AssertionError, LookupError, *forgiving)
    left = timeout
    pause = min(0.01, interval)
    last: object = None
    while True:
        began = time.monotonic()
        try:
            if answer := condition():
                return answer
            last = answer
        except not_yet as error:
            last = error
        if left <= 0:
            raise DeadlineExceeded(f"not within {timeout:g} s: {what}; last: {last!r}")
        # A costly condition, such as a call of kubectl, must leave processor time to the cluster.
        time.sleep(max(pause, min(time.monotonic() - began, _PAUSE_MAX)))
        pause = min(pause * 1.5, interval)
        left -= (time.monotonic() - began) / slowdown()

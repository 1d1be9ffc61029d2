"""Timeouts that give programs on a slow or busy machine the time that they need."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

#: A program in an endless loop is always at work, so a wait ends after this many timeouts.
_STRETCH_MAX: Final = 10
#: Seconds between two looks at the processes.
_SAMPLE_INTERVAL: Final = 0.25
#: States in proc_pid_stat(5): running or waiting for a processor, and waiting for a disk.
_WORKING: Final = (b"R", b"D")


class IdleTimeout:
    """Counts only the time in which none of the processes that ``pids`` returns is at work.

    On a system without /proc, all time counts.
    """

    def __init__(self, seconds: float, pids: Callable[[], Iterable[int]]) -> None:
        self._seconds = seconds
        self._pids = pids
        self._started = time.monotonic()
        self._sampled = self._started
        self._worked = 0.0

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self._started

    def has_expired(self) -> bool:
        """Call it regularly, since it samples the processes."""
        now = time.monotonic()
        if now - self._sampled >= _SAMPLE_INTERVAL:
            if any(map(_is_working, self._pids())):
                self._worked += now - self._sampled
            self._sampled = now
        idle = self._sampled - self._started - self._worked
        return idle >= self._seconds or self.elapsed >= self._seconds * _STRETCH_MAX


def with_time_for_work(idle: float) -> float:
    """Returns a timeout for programs that start. Without /proc, it has to cover their work, too."""
    return idle if Path("/proc/self/task").exists() else idle * _STRETCH_MAX


def _is_working(pid: int) -> bool:
    with contextlib.suppress(OSError):  # it has ended
        for thread in Path(f"/proc/{pid}/task").iterdir():
            after_name = (thread / "stat").read_bytes().rpartition(b") ")[2]
            if after_name.startswith(_WORKING):
                return True
    return False

"""Timeouts that give programs on a slow or busy machine the time that they need."""

from __future__ import annotations

import contextlib
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

#: A program in an endless loop is always at work, so a wait ends after this many timeouts.
_STRETCH_MAX: Final = 10
#: Seconds between two looks at the processes.
_SAMPLE_INTERVAL: Final = 0.25
#: Running or waiting for a processor, and waiting for a disk on Linux and on macOS. See ps(1).
_WORKING: Final = (b"R", b"D", b"U")


class IdleTimeout:
    """Counts only the time in which none of the processes that ``pids`` returns is at work."""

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
            if _is_any_working(list(self._pids())):
                self._worked += now - self._sampled
            self._sampled = now
        idle = self._sampled - self._started - self._worked
        return idle >= self._seconds or self.elapsed >= self._seconds * _STRETCH_MAX


def _is_any_working(pids: list[int]) -> bool:
    if not pids:
        return False
    read_states = _states_in_proc if Path("/proc/self/task").exists() else _states_of_ps
    return any(state.startswith(_WORKING) for state in read_states(pids))


def _states_in_proc(pids: list[int]) -> Iterator[bytes]:
    for pid in pids:
        with contextlib.suppress(OSError):  # it has ended
            for thread in Path(f"/proc/{pid}/task").iterdir():
                yield (thread / "stat").read_bytes().rpartition(b") ")[2]


def _states_of_ps(pids: list[int]) -> Iterator[bytes]:
    """On macOS, ps reports the state of the most active thread."""
    command = ["ps", "-o", "state=", "-p", ",".join(map(str, pids))]
    with contextlib.suppress(OSError):  # without ps, all time counts
        yield from subprocess.run(command, capture_output=True, check=False).stdout.split()

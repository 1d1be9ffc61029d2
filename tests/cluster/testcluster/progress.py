"""Reports the progress of long steps on standard error."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TextIO


class Progress:
    """Prints lines such as ``[  3.2 s] text`` with the time since the object was created."""

    def __init__(self, stream: TextIO | None = None) -> None:
        self._stream = stream
        self._start = time.monotonic()

    @property
    def elapsed(self) -> float:
        """Seconds since the start."""
        return time.monotonic() - self._start

    def say(self, text: str) -> None:
        """Print one line; ignores a closed stream."""
        stream = self._stream or sys.stderr
        try:
            stream.write(f"[{self.elapsed:6.1f} s] {text}\n")
            stream.flush()
        except (OSError, ValueError):
            self._stream = None

    @contextmanager
    def step(self, text: str) -> Iterator[None]:
        """Print ``text`` and, if the block takes more than 2 s, its duration."""
        self.say(f"{text} …")
        begun = time.monotonic()
        yield
        took = time.monotonic() - begun
        if took > 2:
            self.say(f"{text}: {took:.1f} s")


class Ticker:
    """Calls ``report`` at most once every ``every`` seconds."""

    def __init__(self, every: float, report: Callable[[], None]) -> None:
        self._every = every
        self._report = report
        self._next = time.monotonic() + every

    def touch(self) -> None:
        """Report if it is time."""
        if time.monotonic() >= self._next:
            self._report()
            self._next = time.monotonic() + self._every

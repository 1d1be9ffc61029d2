"""Reports the progress of long steps on standard error."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress


class Progress:
    """Prints lines such as ``[  3.2 s] text`` with the time since the object was created."""

    def __init__(self) -> None:
        self._start = time.monotonic()

    def say(self, text: str) -> None:
        """Print one line; ignores a closed stream."""
        with suppress(OSError, ValueError):
            sys.stderr.write(f"[{time.monotonic() - self._start:6.1f} s] {text}\n")
            sys.stderr.flush()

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

"""Reports the progress of long steps on standard error."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

TICK = 10.0
"""Seconds between two lines of progress."""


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

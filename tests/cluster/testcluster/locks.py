"""Locks between processes.

A lock is a ``flock`` on a file in the cache. The kernel releases it when the process ends.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from . import paths
from .polling import wait_for
from .progress import TICK


@contextmanager
def held(
    name: str, *, seconds: float = 3600, waiting: Callable[[], None] = lambda: None
) -> Iterator[None]:
    """Hold the lock ``name``; ``waiting`` is called every 10 s while another process holds it.

    Raises :class:`~.polling.DeadlineExceeded` after ``seconds``.
    """
    folder = paths.cache() / "locks"
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / name
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    due = time.monotonic()

    def take() -> bool:
        nonlocal due
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if time.monotonic() >= due:
                waiting()
                due = time.monotonic() + TICK
            return False
        return True

    try:
        wait_for(f"the lock {path}, which another process holds", take, seconds, interval=0.25)
        yield
    finally:
        os.close(descriptor)

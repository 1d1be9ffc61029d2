"""Lets the kubelet's calls overtake the claims that the driver prepares again by itself.

Calls that are serialized all wait for one file lock, which has no order. So only one recovery
at a time may wait for it, and only after the calls that waited during the previous recovery. A new
pod thus waits for at most one recovery, and a stream of new pods does not starve the recoveries.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Iterator
from typing import Final

from dra_driver.claims.operations import Check

#: Seconds between the checks of a waiting recovery.
_POLL_INTERVAL: Final = 0.05


class Turns:
    """Gives the kubelet's calls, and every unprepare, priority over recoveries. Thread-safe.

    A call keeps its priority for ``limit`` seconds, which is as long as the kubelet waits.
    """

    def __init__(self, limit: float) -> None:
        self._limit = limit
        self._recovery_lock = threading.Lock()
        #: Each event is set when its work ends. The value is the time at which its priority ends.
        self._urgent: dict[threading.Event, float] = {}

    @contextlib.contextmanager
    def urgent(self) -> Iterator[None]:
        """Make the next recovery wait for this block, which may call the vendor several times."""
        done = threading.Event()
        self._urgent[done] = time.monotonic() + self._limit
        try:
            yield
        finally:
            del self._urgent[done]
            done.set()

    @contextlib.contextmanager
    def recovery(self, check: Check) -> Iterator[None]:
        """Wait for the turn of a recovery. ``check`` can end the wait."""
        while not self._recovery_lock.acquire(timeout=_POLL_INTERVAL):
            check()
        try:
            for done, deadline in self._urgent.copy().items():
                while time.monotonic() < deadline and not done.wait(_POLL_INTERVAL):
                    check()
            yield
        finally:
            self._recovery_lock.release()

"""Keeps the requests of one namespace from delaying those of another.

An admission webhook can hold each write in its namespaces for half a minute. So a controller checks
here before it starts a write, and serves the namespaces with quick responses first.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

#: Seconds after which a request counts as slow.
SLOW: Final = 0.5
#: Seconds for which a namespace counts as slow after a slow request, unless a quick one follows.
_SLOW_FOR: Final = 120.0
#: The number of concurrent requests that each namespace may have, even beyond the shared limit.
_GUARANTEED: Final = 2


class RunningRequests:
    """Counts the requests in flight by namespace. Thread-safe.

    All namespaces share a limit of ``shared`` requests, but each may always have two.
    """

    def __init__(self, monotonic: Callable[[], float], shared: int) -> None:
        self._monotonic = monotonic
        self._shared = shared
        self._lock = threading.Lock()
        self._total = 0
        #: By namespace: when each running request began, the oldest first.
        self._begun_at: dict[str, list[float]] = {}
        #: By namespace whose last request was slow: when that ended.
        self._slow_at: dict[str, float] = {}

    def count(self, namespace: str) -> int:
        return len(self._begun_at.get(namespace, ()))

    def has_room(self, namespace: str) -> bool:
        return self._total < self._shared or self.count(namespace) < _GUARANTEED

    def is_slow(self, namespace: str) -> bool:
        """Returns whether the namespace has a slow request now, or its last recent one was slow."""
        now = self._monotonic()
        with self._lock:
            running = self._begun_at.get(namespace)
            if running and now >= running[0] + SLOW:
                return True
            return namespace in self._slow_at and now < self._slow_at[namespace] + _SLOW_FOR

    def counted(
        self, namespace: str, work: Callable[[], None], then: Callable[[], None] = lambda: None
    ) -> Callable[[], None]:
        """Count a request from now until the returned function has done the ``work``.

        ``then`` is called once there is room for another.
        """
        begun_at = self._monotonic()
        with self._lock:
            self._total += 1
            self._begun_at.setdefault(namespace, []).append(begun_at)

        def run() -> None:
            try:
                work()
            finally:
                self._end(namespace, begun_at)
                then()

        return run

    def _end(self, namespace: str, begun_at: float) -> None:
        now = self._monotonic()
        with self._lock:
            self._total -= 1
            self._begun_at[namespace].remove(begun_at)
            if not self._begun_at[namespace]:
                del self._begun_at[namespace]
            self._slow_at = {
                name: at
                for name, at in self._slow_at.items()
                if name != namespace and now < at + _SLOW_FOR
            }
            if now >= begun_at + SLOW:
                self._slow_at[namespace] = now

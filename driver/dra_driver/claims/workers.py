"""The threads that prepare and unprepare claims: a few, and more only while these are stuck.

Many busy threads would only contend for the interpreter. But a vendor's call may take long, and
must not keep other claims waiting.
"""

from __future__ import annotations

import contextlib
import queue
import threading
import time
from collections.abc import Callable
from typing import Final

import structlog

from dra_core.errors import ThreadLimitReached
from dra_service.process import threads

_log = structlog.get_logger(__name__)

#: Threads that start with the driver, so that it keeps serving at the process limit.
_MIN_THREADS: Final = 2
MAX_THREADS: Final = 256
#: If no queued task starts for this many seconds, the pool grows, at most to twice its size.
_GROW_AFTER: Final = 0.025
#: Seconds after which an additional thread without work ends.
_IDLE_TIMEOUT: Final = 5.0


class Workers:
    """A thread pool that grows while all its threads are blocked.

    Thread-safe. Tasks must not raise. :meth:`start` can raise ThreadLimitReached.
    """

    def __init__(self) -> None:
        self._queue: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._thread_count = _MIN_THREADS
        #: How many tasks are waiting or running.
        self._unfinished = 0
        #: How many tasks have started so far.
        self._started = 0
        self._has_backlog = threading.Event()
        self._closed = False
        #: Why no further thread can be started; empty if the last attempt succeeded.
        self.last_error = ""

    def start(self) -> None:
        for _ in range(_MIN_THREADS):
            threads.start("claim", lambda: self._work(None))
        threads.start("claim-workers", self._grow)

    def submit(self, work: Callable[[], None]) -> None:
        with self._lock:
            self._unfinished += 1
            if self._unfinished > self._thread_count and not self._has_backlog.is_set():
                self._has_backlog.set()
        self._queue.put(work)

    def close(self) -> None:
        """Let the threads end once they have taken all queued tasks."""
        self._closed = True
        self._has_backlog.set()
        self._queue.put(None)

    def _work(self, idle_timeout: float | None) -> None:
        with contextlib.suppress(queue.Empty):
            while work := self._queue.get(timeout=idle_timeout):
                self._started += 1
                work()
                with self._lock:
                    self._unfinished -= 1
            self._queue.put(None)
        with self._lock:
            self._thread_count -= 1
            if self._unfinished > self._thread_count:
                self._has_backlog.set()

    def _grow(self) -> None:
        """Add threads whenever tasks are waiting and none of them has started for a while."""
        while self._has_backlog.wait() and not self._closed:
            started_before = self._started
            time.sleep(_GROW_AFTER)
            with self._lock:
                waiting = self._unfinished - self._thread_count
                if waiting <= 0:
                    self._has_backlog.clear()
                threads_to_add = min(waiting, self._thread_count, MAX_THREADS - self._thread_count)
            if self._started != started_before:
                continue
            for _ in range(threads_to_add):
                if not self._add_thread():
                    break

    def _add_thread(self) -> bool:
        try:
            threads.start("claim", lambda: self._work(_IDLE_TIMEOUT))
        except ThreadLimitReached as error:
            if not self.last_error:
                _log.warning("claims wait for a thread", error=str(error))
            self.last_error = str(error)
            return False
        with self._lock:
            self._thread_count += 1
        self.last_error = ""
        return True

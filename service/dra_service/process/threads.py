"""Starts threads, and raises a clear error if the process limit (``pids.max``) prevents it.

The pod or the node can reach this limit at any time. A program should therefore start all threads
that it depends on during startup.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from dra_core.errors import ThreadLimitReached


def start(name: str, work: Callable[[], object]) -> threading.Thread:
    """Start a daemon thread; raises ThreadLimitReached."""
    thread = threading.Thread(target=work, name=name, daemon=True)
    try:
        thread.start()
    except RuntimeError as error:
        raise _limit_reached(name) from error
    return thread


def pool(count: int, name: str, maximum: int = 0) -> ThreadPoolExecutor:
    """Create a thread pool and start ``count`` threads immediately.

    Starting them later could fail at the process limit. Raises ThreadLimitReached. While all are
    busy, further ones start, up to ``maximum``.
    """
    executor = ThreadPoolExecutor(max(count, maximum), name)
    started = threading.Event()
    try:
        for _ in range(count):
            executor.submit(started.wait)  # keeps its thread busy, so that another one is started
    except RuntimeError as error:
        executor.shutdown(wait=False, cancel_futures=True)
        raise _limit_reached(name) from error
    finally:
        started.set()
    return executor


def _limit_reached(name: str) -> ThreadLimitReached:
    return ThreadLimitReached(
        f"cannot start thread {name!r}: the process limit (pids.max) of the pod or the node is "
        "reached; raise it, or stop other processes"
    )

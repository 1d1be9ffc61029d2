"""Makes each call to NVML in a thread of its own, since those for a failed GPU can block."""

import threading
import time
from collections.abc import Callable, Hashable, Mapping
from typing import Generic, TypeVar

K = TypeVar("K", bound=Hashable)
T = TypeVar("T")


class Calls(Generic[K, T]):
    def __init__(self) -> None:
        self.threads: dict[K, threading.Thread] = {}
        self.results: dict[K, T] = {}

    def run(self, calls: Mapping[K, Callable[[], T]], seconds: float) -> dict[K, T]:
        """Returns the results that come within ``seconds``. A late one counts in the next run.

        A call that is still running from an earlier run is neither repeated nor awaited.
        """
        self.threads = {key: thread for key, thread in self.threads.items() if thread.is_alive()}
        idle = calls.keys() - self.threads.keys()
        for key in idle:
            thread = threading.Thread(target=self.store, args=(key, calls[key]), daemon=True)
            thread.start()
            self.threads[key] = thread
        deadline = time.monotonic() + seconds
        for key in idle:
            self.threads[key].join(deadline - time.monotonic())
        return {key: self.results.pop(key) for key in calls if key in self.results}

    def store(self, key: K, call: Callable[[], T]) -> None:
        self.results[key] = call()

"""Tells a claim that keeps failing from many claims that each succeed at their second attempt."""

from __future__ import annotations

import threading
from typing import Final

from dra_core.errors import DeviceAbsent
from dra_core.names import ClaimUID
from dra_driver.process.metrics import Metrics

#: Failures that are remembered; several times the pods of a node.
_REMEMBERED: Final = 1024


class RepeatedFailures:
    """Counts the operations that fail again for the same claim. Thread-safe."""

    def __init__(self, metrics: Metrics) -> None:
        self._counter = metrics.claim_repeated_failures_total
        self._lock = threading.Lock()
        #: The operations whose last attempt failed, oldest first.
        self._failed: dict[tuple[str, ClaimUID], bool] = {}

    def record(self, operation: str, claim: ClaimUID, error: BaseException | None) -> None:
        if operation == "recover" and isinstance(error, DeviceAbsent):
            return  # an unplugged device is expected to fail until it is back
        with self._lock:
            had_failed = self._failed.pop((operation, claim), False)
            if error is None:
                return
            self._failed[operation, claim] = True
            if len(self._failed) > _REMEMBERED:
                del self._failed[next(iter(self._failed))]
        if had_failed:
            self._counter.labels(operation).inc()

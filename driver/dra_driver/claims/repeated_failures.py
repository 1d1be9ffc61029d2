"""Tells a claim that keeps failing from many claims that each succeed at their second attempt."""

from __future__ import annotations

import threading
from typing import Final

from dra_core.errors import DeviceAbsent, InvalidClaimParameters
from dra_core.names import ClaimUID
from dra_driver.process.metrics import Metrics

#: The most failed operations to remember: several times the number of pods on a node.
_REMEMBERED: Final = 1024


def result_label(operation: str, error: BaseException | None) -> str:
    """Returns the ``result`` under which the metrics count an operation on a claim.

    Invalid parameters in a claim are its author's mistake, and no failure of the driver. In a
    recovery they are a failure, because the driver has accepted the same parameters before.
    """
    if error is None:
        return "done"
    if operation == "prepare" and isinstance(error, InvalidClaimParameters):
        return "invalid_parameters"
    return "failed"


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
            if result_label(operation, error) != "failed":
                return
            self._failed[operation, claim] = True
            if len(self._failed) > _REMEMBERED:
                del self._failed[next(iter(self._failed))]
        if had_failed:
            self._counter.labels(operation).inc()

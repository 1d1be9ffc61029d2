"""Knows whether this node's kubelet may unprepare a claim that a pod still uses."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

import structlog

from dra_core.allocation.placement import node_problems
from dra_core.errors import ApiError
from dra_core.schema import behaviours
from dra_core.wire import JSON

_log = structlog.get_logger(__name__)

#: Seconds until the Node is read again: after an error, and once after each registration. A kubelet
#: that was upgraded or rolled back can register its drivers before it reports its version.
_PAUSE = 30.0


class KubeletVersion:
    """Reads the version from the Node when a kubelet has registered the driver. Thread-safe."""

    def __init__(self, read_node: Callable[[], JSON]) -> None:
        self._read_node = read_node
        self._lock = threading.Lock()
        self.minor: int | None = None
        self._registrations = 0
        self._reads_left = 0
        self._next_read = 0.0

    @property
    def may_unprepare_claims_in_use(self) -> bool:
        """An unknown version counts as old."""
        minor = self.minor
        return minor is None or not behaviours.KUBELET_KEEPS_CLAIMS_IN_USE.applies_to(minor)

    def forget(self) -> None:
        """A kubelet has registered the driver, and it may be another one than before."""
        with self._lock:
            self.minor = None
            self._registrations += 1
            self._reads_left = 2
            self._next_read = 0.0

    def read_if_due(self) -> None:
        with self._lock:
            if not self._reads_left or time.monotonic() < self._next_read:
                return
            self._next_read = time.monotonic() + _PAUSE
            registrations = self._registrations
        try:
            node = self._read_node()
        except ApiError as error:
            _log.info("failed to read the kubelet's version", error=str(error))
            return
        with self._lock:
            if registrations == self._registrations:
                self.minor = node_problems.kubelet_minor(node)
                self._reads_left -= 1

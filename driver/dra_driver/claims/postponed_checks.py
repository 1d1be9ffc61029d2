"""Unprepares each postponed claim within seconds of its end.

It must not wait for the next claim: by then a repair may be resetting the device. The driver may
not watch claims, so it reads them.
"""

from __future__ import annotations

import threading
import time

import structlog

from dra_core.errors import StorageError
from dra_driver.claims.claim_reads import ClaimReads, End
from dra_driver.claims.kubelet_version import KubeletVersion
from dra_driver.claims.postponements import Postponements
from dra_driver.claims.unpreparer import Unpreparer

_log = structlog.get_logger(__name__)

#: Seconds between checks.
INTERVAL = 5.0
#: If a claim's last pods end together, the claim ends right after its unprepare is postponed. So
#: the checks are closer for the first ``_EARLY_SECONDS``.
_EARLY_INTERVAL = 0.5
_EARLY_SECONDS = 15.0


class PostponedChecks:
    """Its thread also reads the kubelet's version, which decides whether to postpone at all."""

    def __init__(
        self,
        postponements: Postponements,
        unpreparer: Unpreparer,
        reads: ClaimReads,
        kubelet: KubeletVersion,
    ) -> None:
        self._postponements = postponements
        self._unpreparer = unpreparer
        self._reads = reads
        self._kubelet = kubelet
        self._wake = threading.Event()
        self._is_stopping = False
        self._early_until = 0.0
        postponements.on_added = self._check_early

    def registered(self) -> None:
        self._kubelet.forget()
        self._wake.set()

    def _check_early(self) -> None:
        self._early_until = time.monotonic() + _EARLY_SECONDS
        self._wake.set()

    def run(self) -> None:
        while not self._is_stopping:
            self._kubelet.read_if_due()
            try:
                self._check()
            except StorageError as error:
                _log.warning("failed to list prepared claims", error=str(error))
            is_early = time.monotonic() < self._early_until
            self._wake.wait(min(INTERVAL, _EARLY_INTERVAL) if is_early else INTERVAL)
            self._wake.clear()

    def stop(self) -> None:
        self._is_stopping = True
        self._wake.set()

    def _check(self) -> None:
        for reference, end in self._reads.poll(self._postponements.claims()):
            if end is End.ENDED:
                self._unpreparer.unprepare_in_background(reference)

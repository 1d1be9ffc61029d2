"""Writes the data that ``prepare`` returns into ``status.devices`` of claims.

This happens in the background, from the checkpoints: a pod does not wait for it, and it is repeated
after an error or a restart.
"""

from __future__ import annotations

import threading
import time
from typing import Final

import structlog

from dra_core.claims import device_details
from dra_core.errors import ClaimGone, DraError, ThreadLimitReached
from dra_core.model.claims import ClaimReference
from dra_core.names import DriverName, NodeName
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.prepared_claims import PreparedClaims
from dra_driver.claims.status_refusals import StatusRefusals
from dra_service.process import threads
from dra_service.process.backoff import Backoff
from dra_service.process.retries import Retry

_log = structlog.get_logger(__name__)

_BACKOFF: Final = Backoff(0.2, 60.0)
#: After this many failures, an error that might have been temporary is reported too.
_REPORT_AFTER_FAILURES: Final = 5


class DeviceStatuses:
    """Writes the device status of claims in a background thread, with retries.

    Thread-safe. The thread runs only while there is something to write.
    """

    def __init__(
        self,
        driver: DriverName,
        node: NodeName,
        claims: ClaimClient,
        prepared: PreparedClaims,
        refusals: StatusRefusals,
    ) -> None:
        self._driver = driver
        self._node = node
        self._claims = claims
        self._prepared = prepared
        self._refusals = refusals
        #: Guards the fields below.
        self._changed = threading.Condition()
        self._due: dict[ClaimReference, Retry] = {}
        self._running = False
        self._stopping = False

    def update(self, claim: ClaimReference) -> None:
        """Queue a write of the claim's status. Without a checkpoint, its data is removed."""
        with self._changed:
            self._due[claim] = Retry()
            self._changed.notify()
            if not self._running:
                try:
                    threads.start("device-status", self._run)
                    self._running = True
                except ThreadLimitReached as error:  # the next update() tries to start the thread
                    _log.warning("failed to write device status", error=str(error))

    def stop(self) -> None:
        with self._changed:
            self._stopping = True
            self._changed.notify()

    def _run(self) -> None:
        while due := self._next():
            claim, retry = due
            try:
                self._write(claim)
            except ClaimGone:
                continue
            except Exception as error:  # noqa: BLE001 - other claims must get their status
                self._schedule_retry(claim, retry, error)

    def _next(self) -> tuple[ClaimReference, Retry] | None:
        """Wait until a claim is due, and return it. Returns None when the thread should end."""
        with self._changed:
            while self._due and not self._stopping:
                claim = min(self._due, key=lambda claim: self._due[claim].due_at)
                wait = self._due[claim].due_at - time.monotonic()
                if wait <= 0:
                    return claim, self._due.pop(claim)
                self._changed.wait(wait)
            self._running = False
            return None

    def _write(self, reference: ClaimReference) -> None:
        claim = self._claims.read(reference)
        checkpoint = self._prepared.read(reference.uid)
        results = claim.results_of(self._driver)
        entries = []
        if checkpoint and checkpoint.cdi and checkpoint.claim.results_of(self._driver) == results:
            entries = device_details.status_entries(results, checkpoint.details)
        if self._claims.apply_data(claim, (self._driver, self._node), entries):
            _log.info("device status written", claim=str(reference), devices=len(entries))
            self._refusals.forget(reference)

    def _schedule_retry(self, claim: ClaimReference, retry: Retry, error: Exception) -> None:
        retry.fail(time.monotonic(), error, _BACKOFF)
        text = str(error) if isinstance(error, DraError) else repr(error)
        if retry.failures.bit_count() == 1:  # log only failures 1, 2, 4, 8 and so on
            _log.warning("failed to write device status", claim=str(claim), error=text)
        temporary = isinstance(error, DraError) and error.retryable
        if retry.failures == _REPORT_AFTER_FAILURES or not temporary:
            self._refusals.report(claim, error)
        with self._changed:
            self._due.setdefault(claim, retry)

"""Prepares claims again if necessary, without waiting for the kubelet.

The kubelet does not repeat NodePrepareResources for a running pod, or after a driver restart. A
claim is prepared again after a reboot, if its record is damaged, if its CDI file is missing, or if
the driver reports that its container edits have changed. A claim that was half prepared when the
driver ended is unprepared.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Collection

import structlog

from dra_core.errors import ApiError, StorageError
from dra_core.names import ClaimUID
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.prepared_claims import PreparedClaims
from dra_driver.claims.preparer import Preparer

_log = structlog.get_logger(__name__)

#: Seconds between checks for claims that lack a file, and the longest pause between attempts to
#: recover the same claim.
_INTERVAL, _LONGEST_PAUSE = 5.0, 300.0


class Recovery:
    def __init__(
        self,
        preparer: Preparer,
        prepared: PreparedClaims,
        claims: ClaimClient,
        edits_changed: threading.Event,
    ) -> None:
        self._preparer = preparer
        self._prepared = prepared
        self._claims = claims
        self._edits_changed = edits_changed
        #: When each claim is due, and the pause after that attempt.
        self._attempts: dict[ClaimUID, tuple[float, float]] = {}
        #: Claims without a record that the API server does not have either.
        self._deleted: set[ClaimUID] = set()
        self._stopping = False

    def run(self) -> None:
        choose = self._prepared.claims
        while not self._stopping:
            try:
                self._prepared.load()
                if self._edits_changed.is_set():
                    self._edits_changed.clear()
                    self._preparer.mark_outdated()
                    self._attempts.clear()
                self._recover(self._due(choose()))
                choose = self._unfinished
            except StorageError as error:
                _log.warning("failed to list prepared claims", error=str(error))
                time.sleep(_INTERVAL)
            self._edits_changed.wait(_INTERVAL)

    def stop(self) -> None:
        self._stopping = True
        self._edits_changed.set()

    def _unfinished(self) -> frozenset[ClaimUID]:
        return self._prepared.incomplete() | self._preparer.outdated()

    def _due(self, claims: Collection[ClaimUID]) -> list[ClaimUID]:
        now = time.monotonic()
        planned = {claim: self._attempts.get(claim, (now, _INTERVAL)) for claim in claims}
        due = [claim for claim, (start, _) in planned.items() if start <= now]
        repeated = {c: (now + planned[c][1], min(2 * planned[c][1], _LONGEST_PAUSE)) for c in due}
        self._attempts = planned | repeated
        return due

    def _recover(self, claims: Collection[ClaimUID]) -> None:
        lost = set()
        for claim in claims:
            record = self._prepared.read(claim)
            if record is None:
                lost.add(claim)
            else:
                self._preparer.recover(record.claim.reference)
        if lost:
            self._recover_lost(lost)

    def _recover_lost(self, lost: Collection[ClaimUID]) -> None:
        asked = frozenset(lost) - self._deleted
        if not asked:
            return
        try:
            found = self._claims.find(asked)
        except ApiError as error:
            _log.warning(
                "failed to look up claims whose local record is unusable", error=str(error)
            )
            return
        for reference in found:
            self._preparer.recover(reference)
        for claim in asked - {reference.uid for reference in found}:
            self._deleted.add(claim)
            self._prepared.release_unknown(claim)

"""Prepares claims again if necessary, without waiting for the kubelet.

The kubelet does not repeat NodePrepareResources for a running pod, or after a driver restart. A
claim is prepared again after a reboot, if its checkpoint or its CDI file is damaged or missing, or
if the driver reports that its container edits have changed. A claim that was half prepared when the
driver ended is unprepared, and so is one for which ``dra state repair`` asks.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Collection

import structlog

from dra_core.errors import ApiError, StorageError
from dra_core.model.claims import ClaimReference
from dra_core.names import ClaimUID
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.claim_recovery import Recoverer
from dra_driver.claims.node_hardware import NodeHardware
from dra_driver.claims.prepared_claims import PreparedClaims

_log = structlog.get_logger(__name__)

#: Seconds between checks of the claims' files.
INTERVAL = 5.0
#: The longest pause between attempts to recover the same claim.
_LONGEST_PAUSE = 300.0
#: The longest pause while a checkpoint is lost, because its claim may then block all devices.
_LONGEST_PAUSE_IF_LOST = 20.0


class Recovery:
    """Decides when to recover a claim."""

    def __init__(
        self,
        recoverer: Recoverer,
        prepared: PreparedClaims,
        hardware: NodeHardware,
        claims: ClaimClient,
        edits_changed: threading.Event,
    ) -> None:
        self._recoverer = recoverer
        self._prepared = prepared
        self._hardware = hardware
        self._claims = claims
        self._edits_changed = edits_changed
        #: When each claim is due, and the pause after that attempt.
        self._attempts: dict[ClaimUID, tuple[float, float]] = {}
        #: The names of claims without a checkpoint, cached because finding them takes a list of all
        #: claims. The name of a deleted claim is empty.
        self._references: dict[ClaimUID, ClaimReference] = {}
        self._stopping = threading.Event()

    def run(self) -> None:
        """Recover all claims once, and then those that need it, until the driver stops."""
        list_candidates = self._prepared.claims
        while not self._stopping.is_set():
            was_scanned = self._hardware.scanned.is_set()
            try:
                self._hardware.read_published()
                self._prepared.load()
                if self._edits_changed.is_set():
                    self._edits_changed.clear()
                    if self._stopping.is_set():  # stop() sets that event only to end the wait
                        return
                    self._recoverer.preparer.mark_outdated()
                    self._attempts.clear()
                if was_scanned:
                    # Any edits_changed() from the constructor or the first pools() is handled by
                    # now.
                    self._recoverer.end_startup()
                requested = self._prepared.unprepare_requests()
                for claim in requested:  # somebody waits for the answer
                    self._attempts.pop(claim, None)
                self._recover(self._due({*list_candidates(), *requested}))
                list_candidates = self._recoverer.unfinished
                self._recoverer.renew_events()
            except StorageError as error:
                _log.warning("failed to list prepared claims", error=str(error))
                time.sleep(INTERVAL)
            self._edits_changed.wait(INTERVAL)

    def stop(self) -> None:
        self._stopping.set()
        self._edits_changed.set()

    def _due(self, claims: Collection[ClaimUID]) -> list[ClaimUID]:
        """Returns the claims whose next attempt is due, and doubles their pauses."""
        now = time.monotonic()
        planned = {claim: self._attempts.get(claim, (now, INTERVAL)) for claim in claims}
        due = [claim for claim, (start, _) in planned.items() if start <= now]
        for claim in due:
            _, pause = planned[claim]
            planned[claim] = now + pause, min(2 * pause, _LONGEST_PAUSE)
        self._attempts = planned
        self._references = {
            claim: reference for claim, reference in self._references.items() if claim in planned
        }
        return due

    def _recover(self, claims: Collection[ClaimUID]) -> None:
        lost = set()
        for claim in claims:
            checkpoint = self._prepared.read(claim)
            if checkpoint is not None:
                self._recoverer.recover(checkpoint.claim.reference)
            elif self._prepared.is_known(claim):
                lost.add(claim)
                start, pause = self._attempts[claim]
                self._attempts[claim] = start, min(pause, _LONGEST_PAUSE_IF_LOST)
        self._look_up(lost - self._references.keys())
        for claim in lost & self._references.keys():
            self._recoverer.recover(self._references[claim])

    def _look_up(self, claims: Collection[ClaimUID]) -> None:
        """Find the names of claims of which only the UID is known."""
        if not claims:
            return
        try:
            references = {reference.uid: reference for reference in self._claims.find(claims)}
        except ApiError as error:
            _log.warning(
                "failed to look up claims whose local record is unusable", error=str(error)
            )
            return
        self._references |= {claim: ClaimReference("", "", claim) for claim in claims} | references

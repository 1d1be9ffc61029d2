"""Finds claims that are prepared on this node, but deleted or deallocated in the API.

The scheduler considers their devices free, but the driver refuses to prepare them for new pods.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Collection
from dataclasses import dataclass
from itertools import islice
from typing import Final

import structlog

from dra_core.errors import StorageError
from dra_core.model.claims import ClaimReference
from dra_driver.claims.claim_reads import ClaimReads, End
from dra_driver.claims.claim_recovery import Recoverer
from dra_driver.claims.prepared_claims import PreparedClaims
from dra_driver.claims.recovery_loop import INTERVAL
from dra_driver.process.metrics import Metrics

_log = structlog.get_logger(__name__)

#: How many claims each check reads besides the suspected and blocking ones. The number is small,
#: because an idle driver should send few requests.
_ROUTINE_READS: Final = 3


@dataclass(frozen=True, slots=True)
class OrphanPolicy:
    """Settings for orphaned claims. ``interval`` is the time between checks, in seconds."""

    interval: float
    unprepare: bool


class Orphans:
    """Reports prepared claims that were deleted or deallocated, and optionally unprepares them.

    A claim is reported only if two checks in a row find it: the kubelet may still unprepare it.
    Between the checks, unconfirmed claims are recovered as soon as the API server answers.
    """

    def __init__(
        self,
        recoverer: Recoverer,
        reads: ClaimReads,
        prepared: PreparedClaims,
        policy: OrphanPolicy,
        metrics: Metrics,
    ) -> None:
        self._recoverer = recoverer
        self._unpreparer = recoverer.unpreparer
        self._reads = reads
        self._prepared = prepared
        self._policy = policy
        self._suspected: set[ClaimReference] = set()
        #: The claim that was checked longest ago comes first.
        self._check_order: list[ClaimReference] = []
        self._stop = threading.Event()
        self._metrics = metrics

    def run(self) -> None:
        due = time.monotonic() + self._policy.interval
        while not self._stop.wait(min(INTERVAL, self._policy.interval)):
            try:
                self._confirm()
                if time.monotonic() >= due:
                    self._check()
                    due = time.monotonic() + self._policy.interval
            except StorageError as error:
                _log.warning("failed to list prepared claims", error=str(error))

    def stop(self) -> None:
        self._stop.set()

    def _confirm(self) -> None:
        """Recover the claims that the API server has not confirmed since a reboot."""
        for reference, _ in self._reads.poll(self._prepared.unconfirmed()):
            self._recoverer.recover(reference)

    def _due(self, claims: Collection[ClaimReference]) -> set[ClaimReference]:
        """Returns the claims to read now: suspected orphans, blocking claims, and a few others."""
        check_order = dict.fromkeys(
            claim for claim in (*self._check_order, *claims) if claim in claims
        )
        blocking = self._prepared.pop_blocking_claims()
        urgent = {claim for claim in claims if claim in self._suspected or claim.uid in blocking}
        routine = (claim for claim in check_order if claim not in urgent)
        due = urgent.union(islice(routine, _ROUTINE_READS))
        # The claims that are read now move to the end.
        self._check_order = sorted(check_order, key=lambda claim: claim in due)
        return due

    def _is_orphan(self, claim: ClaimReference) -> bool:
        return self._reads.end_of(claim, self._prepared.read(claim.uid)) is End.ENDED

    def _check(self) -> None:
        """Check the claims that are due. It holds one checkpoint at a time: they can be large."""
        others = dict.fromkeys(self._prepared.without_checkpoint())
        for checkpoint in filter(None, map(self._prepared.read, self._prepared.claims())):
            claim = checkpoint.claim.reference
            if not self._unpreparer.is_left_to_driver(checkpoint):
                others[claim] = None
            elif self._reads.end_of(claim, checkpoint) is End.ENDED:
                # The kubelet leaves unpreparing to the driver, so the claim is not reported.
                self._unpreparer.unprepare_in_background(claim)
        orphans = set(filter(self._is_orphan, self._due(others)))
        confirmed = orphans & self._suspected
        self._suspected = orphans
        self._metrics.orphaned_claims.set(len(confirmed))
        for claim in confirmed:
            self._prepared.report_orphan(claim, unprepare=self._policy.unprepare)
            if self._policy.unprepare:
                self._unpreparer.unprepare_in_background(claim)

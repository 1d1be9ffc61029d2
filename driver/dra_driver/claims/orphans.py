"""Finds claims that are prepared on this node, but deleted or deallocated in the API.

The scheduler considers their devices free, but the driver refuses to prepare them for new pods.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass

import structlog

from dra_core.errors import StorageError
from dra_core.model.claims import ClaimReference
from dra_driver.claims.prepared_claims import PreparedClaims
from dra_driver.claims.preparer import Preparer
from dra_service.process.metrics import Registry

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class OrphanPolicy:
    """Settings for orphaned claims. ``interval`` is the time between checks, in seconds."""

    interval: float
    unprepare: bool


class Orphans:
    """Reports prepared claims that were deleted or deallocated, and optionally unprepares them.

    A claim is reported only if two checks in a row find it: the kubelet may still unprepare it.
    """

    def __init__(
        self,
        preparer: Preparer,
        prepared: PreparedClaims,
        policy: OrphanPolicy,
        report: Callable[[str, str], None],
        metrics: Registry,
    ) -> None:
        self._preparer = preparer
        self._prepared = prepared
        self._policy = policy
        self._report = report
        self._suspected: set[ClaimReference] = set()
        self._stop = threading.Event()
        self._metrics = metrics

    def run(self) -> None:
        while not self._stop.wait(self._policy.interval):
            try:
                self._check()
            except StorageError as error:
                _log.warning("failed to list prepared claims", error=str(error))

    def stop(self) -> None:
        self._stop.set()

    def _check(self) -> None:
        records = filter(None, map(self._prepared.read, self._prepared.claims()))
        found = {record.claim.reference for record in records if self._preparer.is_orphan(record)}
        confirmed, self._suspected = found & self._suspected, found
        self._metrics.set("orphaned_claims", len(confirmed))
        for claim in confirmed:
            _log.warning("claim orphaned", claim=str(claim), unprepare=self._policy.unprepare)
            text = f"claim {claim} is deleted or deallocated, but still has devices on this node"
            if self._policy.unprepare:
                self._report("ClaimOrphaned", f"{text}; the driver will unprepare it")
                self._preparer.unprepare_orphan(claim)
            else:
                advice = f"when the devices are unused, run: dra state repair --forget {claim.uid}"
                self._report("ClaimOrphaned", f"{text}; {advice}")

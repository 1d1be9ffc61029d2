"""Writes the binding conditions of devices to claims.

A new allocation of a device must not get the conditions of the previous allocation. To ensure this,
the claim is read and checked before each write. The write fails if the claim has changed since.
"""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable
from datetime import datetime
from typing import Final

from dra_core.control import binding
from dra_core.control.binding import AttachTarget, ExternalConditions, StatusReport
from dra_core.errors import ApiConflict, ApiNotFound
from dra_core.model.claims import ClaimReference
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import ClaimInUse
from dra_operator.attaching.interfaces import ClaimApi
from dra_operator.process.metrics import Metrics

#: Maximum attempts for one write, if other clients keep changing the claim.
_ATTEMPTS: Final = 4


class ClaimChanged(Exception):
    """Raised if the cached claim is outdated. ``claim`` is the current one, None if deleted."""

    def __init__(self, claim: ClaimInUse | None) -> None:
        super().__init__("the ResourceClaim in the API server differs from the cached one")
        self.claim = claim


class ConditionWriter:
    """Writes binding conditions to claims. Thread-safe. All methods may raise ApiError."""

    def __init__(
        self,
        api: ClaimApi,
        external: ExternalConditions,
        metrics: Metrics,
        now: Callable[[], datetime],
    ) -> None:
        self._api = api
        self._external = external
        self._metrics = metrics
        if external:
            for state in binding.ReportedState:
                for result in ("written", "conflict"):
                    metrics.claim_condition_writes_total.labels(state=state.value, result=result)
        self._now = now
        self._lock = threading.Lock()
        #: One lock per claim UID, because concurrent writes for its devices would conflict.
        self._claim_locks: weakref.WeakValueDictionary[str, threading.Lock] = (
            weakref.WeakValueDictionary()
        )

    def write(
        self,
        target: AttachTarget,
        report: StatusReport,
        deadline: datetime | None = None,
        *,
        yields_to_detach: bool = False,
    ) -> ClaimInUse:
        """Write the device's conditions and return the updated claim.

        Raises ClaimChanged if the device was deallocated, the deadline has passed, or the
        conditions already report that the device is ready or has failed. With
        ``yields_to_detach`` also if they report a detach, which a new leader may have begun.
        """
        with self._lock:
            claim_lock = self._claim_locks.setdefault(target.claim.uid, threading.Lock())
        with claim_lock:
            return self._write(target, report, deadline, yields_to_detach)

    def _write(
        self,
        target: AttachTarget,
        report: StatusReport,
        deadline: datetime | None,
        yields_to_detach: bool,
    ) -> ClaimInUse:
        attempt = 1
        while True:
            try:
                current = self._api.read(target.claim)
            except ApiNotFound as error:
                raise ClaimChanged(None) from error
            claim = current.claim
            allocated = binding.attach_targets(claim, self._external).get(target.device)
            if allocated is None or not allocated.same_allocation(target):
                raise ClaimChanged(claim)
            is_expired = deadline is not None and self._now() >= deadline
            if is_expired or not binding.may_report(report, allocated, claim.devices):
                raise ClaimChanged(claim)
            reason = binding.waiting_reason(allocated, claim.devices)
            if yields_to_detach and reason == binding.DETACHING:
                raise ClaimChanged(claim)
            entries = binding.status_entries(allocated, report, claim.devices, self._now())
            try:
                written = self._api.apply_conditions(target.device, current, entries)
            except ApiConflict:
                self._count(report, "conflict")
                if attempt == _ATTEMPTS:
                    raise
                attempt += 1
            else:
                self._count(report, "written")
                return written.claim

    def read_claim(self, claim: ClaimReference) -> ClaimInUse | None:
        """Reads the claim from the API server; None if it is deleted."""
        try:
            return self._api.read(claim).claim
        except ApiNotFound:
            return None

    def find_claim(self, claim: ClaimReference, device: DeviceId) -> ClaimInUse | None:
        """Reads the claim from the API server; None if the device is no longer allocated to it."""
        current = self.read_claim(claim)
        if current is None:
            return None
        return current if any(r.device_id == device for r in current.results) else None

    def is_allocated(self, target: AttachTarget) -> bool:
        """Asks the API server whether the claim still has this allocation."""
        claim = self.find_claim(target.claim, target.device)
        if claim is None:
            return False
        current = binding.attach_targets(claim, self._external).get(target.device)
        return current is not None and current.same_allocation(target)

    def _count(self, report: StatusReport, result: str) -> None:
        self._metrics.claim_condition_writes_total.labels(
            state=report.state.value, result=result
        ).inc()

"""Prepares and unprepares claims when the kubelet asks for it, and again after a reboot.

To prepare a claim, :class:`Preparer` reads the claim, reserves its devices, writes a record, calls
the driver, writes the CDI file, and completes the record. If a step fails, the previous ones are
undone. To unprepare a claim, it renames the record, calls the driver, and deletes the files. If the
driver fails, the record stays: the devices still count as in use.

For an already prepared claim, the kubelet gets the same response as before. The driver is called
again only after a reboot, or after it reports that container edits have changed.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import structlog

from dra_core import names
from dra_core.claims import cdi, records
from dra_core.claims.records import ClaimRecord
from dra_core.errors import (
    ApiError,
    ApiUnauthorized,
    ApiUnavailable,
    ClaimGone,
    ClaimNotAllocated,
    InvalidObject,
    PreparationFailed,
)
from dra_core.model.claims import AllocationResult, Claim, ClaimReference
from dra_core.names import ClaimUID, DriverName
from dra_driver.api import Driver
from dra_driver.claims.claim_client import ClaimClient
from dra_driver.claims.claim_locks import ClaimLocks
from dra_driver.claims.operations import Check, ClaimOperations, ClaimResult, IsActive
from dra_driver.claims.prepared_claims import PreparedClaims

_log = structlog.get_logger(__name__)

#: Seconds for which the driver retries to read a claim. The kubelet would retry only after a minute
#: or more.
_READ_TIMEOUT: Final = 1.5


@dataclass(frozen=True, slots=True)
class PreparedDevice:
    result: AllocationResult
    cdi_devices: tuple[str, ...]


Prepared = tuple[PreparedDevice, ...]


class Preparer:
    """Prepares and unprepares several claims at the same time. Thread-safe.

    ``boot_id`` identifies the current boot of the machine.
    """

    def __init__(
        self,
        name: DriverName,
        driver: Driver,
        claims: ClaimClient,
        *,
        prepared: PreparedClaims,
        locks: ClaimLocks,
        boot_id: str,
        operations: ClaimOperations,
    ) -> None:
        self._name = name
        self._kind = cdi.cdi_kind(name)
        self._driver = driver
        self._claims = claims
        self._prepared = prepared
        self._locks = locks
        self._boot_id = boot_id
        self._outdated: set[ClaimUID] = set()
        self._operations = operations

    def prepare(
        self, claims: Sequence[ClaimReference], timeout: float, is_active: IsActive
    ) -> Mapping[ClaimUID, ClaimResult[Prepared]]:
        """Prepare the claims, and wait at most ``timeout`` seconds for the results."""
        return self._operations.run("prepare", self._prepare, claims, timeout, is_active)

    def unprepare(
        self, claims: Sequence[ClaimReference], timeout: float, is_active: IsActive
    ) -> Mapping[ClaimUID, ClaimResult[None]]:
        """Unprepare the claims. A claim that is not prepared counts as a success."""
        return self._operations.run("unprepare", self._unprepare, claims, timeout, is_active)

    def recover(self, reference: ClaimReference) -> None:
        """Start to repair a claim after a crash or reboot, unless the driver is working on it."""
        if not self._operations.is_busy(reference.uid):
            self._operations.start("recover", self._recover, reference)

    def mark_outdated(self) -> None:
        """Mark all claims to be prepared again, because their container edits have changed."""
        self._outdated |= self._prepared.with_devices()

    def outdated(self) -> frozenset[ClaimUID]:
        self._outdated &= self._prepared.with_devices()
        return frozenset(self._outdated.copy())

    def close(self, grace: float) -> bool:
        """Reject new calls. Returns whether running calls finished within ``grace`` seconds."""
        return self._operations.close(grace)

    def _prepare(self, reference: ClaimReference, check: Check) -> Prepared:
        names.check_uid("claim UID", reference.uid)
        with self._locks.hold(reference.uid, check):
            claim = self._read(reference)
            if claim.results is None:
                raise ClaimNotAllocated(f"claim {reference} is not allocated")
            check()
            return self._set_up(claim)

    def _read(self, reference: ClaimReference) -> Claim:
        deadline = time.monotonic() + _READ_TIMEOUT
        pause = 0.2
        while True:
            try:
                return self._claims.read(reference)
            except (ApiUnavailable, ApiUnauthorized):
                if time.monotonic() + pause > deadline:
                    raise
                time.sleep(pause)
                pause *= 2

    def _set_up(self, claim: Claim) -> Prepared:
        reference, results = claim.reference, claim.results_of(self._name)
        old = self._prepared.read(reference.uid)
        if old is not None and not (old.cdi and self._has_allocation(old, claim)):
            self._undo(reference)
            old = None
        if old is not None and old.boot_id != self._boot_id:
            self._prepared.remove_cdi_file(reference.uid)  # devices may have other numbers
        elif old is not None and reference.uid not in self._outdated:
            self._prepared.restore_cdi_file(old)
            return self._answer(old)
        if not results:
            if self._prepared.is_known(reference.uid):
                self._undo(reference)
            return ()
        record = records.new(claim, self._boot_id, old)
        is_new = self._prepared.reserve(record)
        self._outdated.discard(reference.uid)
        try:
            return self._call_driver(record, results)
        except BaseException:
            if is_new:
                self._undo_failed(reference)
            else:  # a running pod may have the devices
                self._outdated.add(reference.uid)
            raise

    def _has_allocation(self, record: ClaimRecord, claim: Claim) -> bool:
        """Returns whether the claim's devices and configuration still match ``record``."""
        return self._allocation(record.claim) == self._allocation(claim)

    def _allocation(self, claim: Claim) -> tuple[object, ...]:
        allocation = claim.status.allocation if claim.status else None
        return claim.results_of(self._name), allocation and allocation.devices.config

    def _call_driver(self, record: ClaimRecord, results: Sequence[AllocationResult]) -> Prepared:
        uid = record.claim.reference.uid
        edits = self._driver.prepare(record.claim, results)
        if len(edits) != len(results):
            raise PreparationFailed(
                f"prepare() of driver {self._name!r} returned {len(edits)} items for "
                f"{len(results)} allocated devices; this is an error in the driver"
            )
        named = [cdi.device_name(uid, index, result) for index, result in enumerate(results)]
        annotations = dict(zip(named, map(cdi.device_annotation, results), strict=True))
        document = cdi.document(self._kind, list(zip(named, edits, strict=True)), annotations)
        finished = replace(record, cdi=document)
        self._prepared.complete(finished)
        return self._answer(finished)

    def _answer(self, record: ClaimRecord) -> Prepared:
        results = record.claim.results_of(self._name)
        ids = cdi.device_ids(record.cdi)
        return tuple(PreparedDevice(result, i) for result, i in zip(results, ids, strict=True))

    def _recover(self, reference: ClaimReference, check: Check) -> None:
        with self._locks.hold(reference.uid, check):
            record = self._prepared.read(reference.uid)
            if record is None:
                if self._prepared.is_known(reference.uid):
                    self._set_up(self._read(reference))
            elif not record.cdi or self._is_stale(record):
                self._undo(reference)
            else:
                self._set_up(record.claim)

    def _is_stale(self, record: ClaimRecord) -> bool:
        """Returns whether the claim was prepared before a reboot and has lost its allocation."""
        return record.boot_id != self._boot_id and self.is_orphan(record)

    def is_orphan(self, record: ClaimRecord) -> bool:
        """Returns whether the claim was deleted, deallocated or reallocated in the API server."""
        try:
            return not self._has_allocation(record, self._claims.read(record.claim.reference))
        except ClaimGone:
            return True
        except (ApiError, InvalidObject):
            return False

    def unprepare_orphan(self, reference: ClaimReference) -> None:
        """Unprepare a claim without a request from the kubelet, if it is still orphaned."""
        self._operations.start("unprepare orphan", self._unprepare_orphan, reference)

    def _unprepare_orphan(self, reference: ClaimReference, check: Check) -> None:
        with self._locks.hold(reference.uid, check):
            record = self._prepared.read(reference.uid)
            if record is not None and self.is_orphan(record):
                self._undo(reference)

    def _unprepare(self, reference: ClaimReference, check: Check) -> None:
        names.check_uid("claim UID", reference.uid)
        with self._locks.hold(reference.uid, check):
            if self._prepared.is_known(reference.uid):
                self._undo(reference)
            else:
                self._undo_failed(reference)

    def _undo(self, reference: ClaimReference) -> None:
        self._prepared.mark_unprepared(reference.uid)
        self._driver.unprepare(reference)
        self._prepared.remove(reference.uid)

    def _undo_failed(self, reference: ClaimReference) -> None:
        """Roll back a failed preparation. Errors are only logged; the next call retries."""
        try:
            self._undo(reference)
        except Exception:  # noqa: BLE001 - a vendor's error
            _log.exception("failed to roll back an unsuccessful claim preparation")

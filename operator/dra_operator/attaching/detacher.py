"""Detaches the device of a claim that has ended or failed, unless another claim still uses it.

Its methods run within a step of :class:`~dra_operator.attaching.reconciler.Reconciler`, and pass on
the errors of the attacher and of the API server.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping

import structlog

from dra_core.control import binding
from dra_core.control.binding import ConditionState
from dra_core.model.reduced import ClaimInUse
from dra_core.names import DriverName
from dra_operator.api import Attacher
from dra_operator.attaching import misnamed, sharing
from dra_operator.attaching.condition_writer import ConditionWriter
from dra_operator.attaching.holds import Holds
from dra_operator.attaching.interfaces import Dependencies, Limits
from dra_operator.attaching.records import AttachmentRecord, AttachmentRecords
from dra_service.process.retries import Again

_log = structlog.get_logger(__name__)


class Detacher:
    """Calls the attacher's ``detach`` until it is done."""

    def __init__(
        self,
        *,
        attachers: Mapping[DriverName, Attacher],
        records: AttachmentRecords,
        conditions: ConditionWriter,
        holds: Holds,
        dependencies: Dependencies,
        limits: Limits,
        lock: threading.RLock,
    ) -> None:
        self._attachers = attachers
        self._records = records
        self._conditions = conditions
        self._holds = holds
        self._metrics = dependencies.metrics
        self._events = dependencies.events
        self._clock = dependencies.clock
        self._limits = limits
        self._lock = lock

    def detach(self, record: AttachmentRecord) -> Again:
        """Stop using the attachment, and detach the device unless another claim uses it.

        A detach that has begun is finished in any case, since the device may be half wiped.
        """
        if record.unfinished_detach is None:
            if self._is_used_by_others(record):
                self._forget_attachment(record)
                return Again.on_change()
            if self._is_ready_for_other_claim(record):
                return Again.after(self._limits.poll)
        with self._lock:
            owner = record.unfinished_detach or record.attachment_owner
            record.unfinished_detach = owner
            record.detaching_since = min(record.detaching_since, self._clock.monotonic())
        attacher = self._attachers[record.device.driver]
        progress = attacher.detach(record.device, owner, self._limits.call)
        record.retry.reset()
        if not progress.done:
            return Again.after(self._limits.poll)
        with self._lock:
            if record.has_had_device:
                self._holds.note_detached(record.device)
            self._forget_attachment(record)
        return Again.on_change()

    def _forget_attachment(self, record: AttachmentRecord) -> None:
        with self._lock:
            record.attachment = None
            record.listed = False
            record.end_detach()

    def _is_used_by_others(self, record: AttachmentRecord) -> bool:
        with self._lock:
            return bool(sharing.users_of(record.attachment_owner, self._records.others(record)))

    def _is_ready_for_other_claim(self, record: AttachmentRecord) -> bool:
        """Returns whether another claim of the device is ready, although the cache says pending.

        This asks the API server, because the previous leader may just have set the conditions.
        """
        with self._lock:
            others = self._records.others(record)
            pending = [
                other.target for other in others if other.condition_state is ConditionState.PENDING
            ]
        for target in filter(None, pending):
            claim = self._conditions.find_claim(target.claim, target.device)
            if claim and binding.condition_state(target, claim.devices) is ConditionState.READY:
                return True
        return False

    def release(self, record: AttachmentRecord) -> Again:
        """Detach the device unless the claim, read again from the API server, still needs it."""
        claim = self._conditions.read_claim(record.claim)
        if claim is not None and any(r.device_id == record.device for r in claim.results):
            return self._keep_for_claim(record, claim)
        if self._keep_if_misnamed(record, claim):
            return Again.on_change()
        was_attached = record.listed or record.was_attached
        stays_attached = self._is_used_by_others(record)
        again = self.detach(record)
        if not again.is_done:
            return again
        with self._lock:
            if record.target is not None:
                return Again.now()
            self._records.delete(record)
        if was_attached and not stays_attached:
            self._metrics.detached_total.labels(driver=record.device.driver).inc()
            _log.info("device detached", **record.log_fields)
            note = f"{record.device} detached"
            self._events.record(record.claim, "Normal", "DeviceDetached", note)
        return Again.on_change()

    def _keep_for_claim(self, record: AttachmentRecord, claim: ClaimInUse) -> Again:
        """Update the record of a device that its claim turns out to have."""
        with self._lock:
            is_applied = self._records.apply_response(record, claim, self._clock.now())
            if not is_applied or record.target is not None:
                return Again.now()
            record.end_detach()
            return Again.on_change()

    def _keep_if_misnamed(self, record: AttachmentRecord, claim: ClaimInUse | None) -> bool:
        """Keep an attachment that may be a pod's device, and return whether it is kept."""
        with self._lock:
            record.kept = False
            if claim is not None:
                record.kept = misnamed.must_keep(self._records, record, claim)
                misnamed.warn_once(self._records, record, claim)
            if record.kept:
                record.end_detach()
            return record.kept

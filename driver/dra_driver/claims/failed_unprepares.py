"""Remembers the claims whose ``unprepare`` has failed, and reports them on the Node."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

import structlog

from dra_core.errors import StorageError
from dra_core.model.claims import ClaimReference
from dra_core.names import ClaimUID
from dra_driver.claims.checkpoint_directory import CheckpointDirectory, Note
from dra_driver.claims.prepared_claims import PreparedClaims
from dra_driver.claims.recovery_failures import public_cause
from dra_driver.process.event_recorder import EventRecorder

_log = structlog.get_logger(__name__)

_REASON: Final = "ClaimUnprepareFailed"


class FailedUnprepares:
    """Keeps each failure until its claim is released or prepared anew. Thread-safe.

    A file tells the next instance of the driver, which would otherwise offer the devices until its
    own attempt has failed.
    """

    def __init__(
        self,
        checkpoints: CheckpointDirectory,
        prepared: PreparedClaims,
        *,
        report: Callable[[str, str], None],
        pools_changed: Callable[[], None],
    ) -> None:
        self._checkpoints = checkpoints
        self._prepared = prepared
        self._pools_changed = pools_changed
        self._events = EventRecorder(lambda _, reason, note: report(reason, note), lambda: None)
        self._lock = threading.Lock()
        #: The text of each claim's Event. The mapping is replaced, never changed.
        self._notes: dict[ClaimUID, str] = {}
        self._taint_causes: object = None

    def claims(self) -> frozenset[ClaimUID]:
        return frozenset(self._notes)

    def add(self, claim: ClaimReference, error: BaseException) -> None:
        # `dra explain` matches the Event to the claim by the UID, which str(claim) includes.
        note = f"cannot unprepare claim {claim}, so it keeps its devices: {public_cause(error)}"
        with self._lock:
            if self._notes.get(claim.uid) == note:
                return
            try:
                self._checkpoints.write_note(claim.uid, Note.FAILURE, note)
            except StorageError as storage_error:
                _log.error("failed to record a failed unprepare", error=str(storage_error))
            self._set({**self._notes, claim.uid: note})

    def remove(self, claim: ClaimUID) -> None:
        with self._lock:
            if claim in self._notes:
                self._set({uid: note for uid, note in self._notes.items() if uid != claim})

    def load(self) -> None:
        """Follow the files, and renew the Events. Call this every few seconds.

        Another instance, an earlier release or ``dra state`` may have released or prepared a claim.
        Raises StorageError.
        """
        with self._lock:
            notes = {}
            for claim, note in (self._checkpoints.notes(Note.FAILURE) | self._notes).items():
                if self._prepared.is_known(claim) and not self._checkpoints.is_in_force(claim):
                    notes[claim] = note
                else:
                    self._checkpoints.remove_note(claim, Note.FAILURE)
            self._set(notes)

    def _set(self, notes: dict[ClaimUID, str]) -> None:
        self._notes = notes
        # Which devices a claim blocks also depends on the counters that the other claims consume.
        causes = (frozenset(notes), frozenset(self._prepared.results())) if notes else None
        if causes != self._taint_causes:
            self._taint_causes = causes
            self._pools_changed()
        self._events.record_all(_REASON, {str(claim): note for claim, note in notes.items()})
        self._events.keep_alive(_REASON)
        self._events.flush()

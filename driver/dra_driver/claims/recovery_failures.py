"""Reports on the Node that a claim cannot be prepared again, since no kubelet gets that error."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

from dra_core.errors import DraError
from dra_core.model.claims import ClaimReference
from dra_core.names import ClaimUID
from dra_driver.process.event_recorder import EventRecorder

_REASON: Final = "ClaimRecoveryFailed"


def public_cause(error: BaseException) -> str:
    """Returns what an Event may say of an error. An unexpected one may contain a secret."""
    if isinstance(error, DraError):
        return str(error)
    return f"the driver failed unexpectedly ({type(error).__name__}), see its log"


class RecoveryFailures:
    """Sends one Event for each claim and cause, and renews it before it expires. Thread-safe."""

    def __init__(self, report: Callable[[str, str], None]) -> None:
        self._events = EventRecorder(lambda _, reason, note: report(reason, note), lambda: None)
        self._lock = threading.Lock()
        self._notes: dict[str, str] = {}

    def add(self, claim: ClaimReference, error: BaseException) -> None:
        cause = public_cause(error)
        # `dra doctor` matches the Event to the claim by the UID, which str(claim) includes.
        note = f"cannot prepare claim {claim} again, so its devices may not work: {cause}"
        with self._lock:
            self._notes[claim.uid] = note
            self._send()

    def remove(self, claim: ClaimUID) -> None:
        with self._lock:
            if self._notes.pop(claim, None):
                self._send()

    def renew(self, is_unfinished: Callable[[ClaimUID], bool]) -> None:
        """Renew the Events of the claims that still need recovery. Call this every few seconds.

        The kubelet may have prepared or unprepared the other claims in the meantime.
        """
        with self._lock:
            for claim in list(self._notes):
                if not is_unfinished(ClaimUID(claim)):
                    del self._notes[claim]
            self._send()

    def _send(self) -> None:
        self._events.record_all(_REASON, self._notes)
        self._events.keep_alive(_REASON)
        self._events.flush()

"""Records an Event on the Node when a claim's status cannot be written."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from typing import Final

from dra_core.errors import ApiForbidden, DraError
from dra_core.model.claims import ClaimReference
from dra_service.kube.claim_status import UpdateForbidden

#: The most reported claims to remember: more than the number of pods on a node.
_REMEMBERED: Final = 256
_ADVICE: Final = (
    "set driver.allowDeviceStatus or driver.allowConditions in the chart, or add "
    "components/driver-conditions"
)


class StatusRefusals:
    """Sends one Event for each claim, and one for all if no claim may be written. Thread-safe."""

    def __init__(self, report: Callable[[str, str], None]) -> None:
        self._report = report
        self._lock = threading.Lock()
        #: The claims that already have an Event. None stands for the Event about all claims.
        self._reported: deque[ClaimReference | None] = deque(maxlen=_REMEMBERED)

    def report(self, claim: ClaimReference, error: Exception) -> None:
        concerns_all = isinstance(error, ApiForbidden) and not isinstance(error, UpdateForbidden)
        subject = None if concerns_all else claim
        with self._lock:
            if subject in self._reported:
                return
            self._reported.append(subject)
        # `dra explain` matches the Event to the claim by the UID, which str(claim) includes.
        note = f"cannot write status.devices of claim {claim}"
        if concerns_all:
            note += f"; {_ADVICE}"
        cause = str(error) if isinstance(error, DraError) else repr(error)
        self._report("DeviceStatusFailed", f"{note}: {cause}")

    def forget(self, claim: ClaimReference) -> None:
        """Allow a new Event for the claim. Call this after a write has succeeded."""
        with self._lock:
            for subject in (claim, None):
                if subject in self._reported:
                    self._reported.remove(subject)

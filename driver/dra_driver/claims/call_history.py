"""What preparing and unpreparing remember of each other's calls. A restart forgets it."""

from __future__ import annotations

import threading
from typing import Final

from dra_core.names import ClaimUID

#: The most unprepared claims to remember: several times the number of pods on a node.
_UNPREPARED_MAX: Final = 1024


class CallHistory:
    """Thread-safe, but only the holder of a claim's lock may change that claim's entries."""

    def __init__(self) -> None:
        #: The prepared claims that the kubelet has asked for since it last registered the driver.
        self.answered: set[ClaimUID] = set()
        #: For the log: the pods of each claim when the kubelet last had it prepared.
        self.pods: dict[ClaimUID, str] = {}
        #: The claims that may have data in their status.
        self.with_status: set[ClaimUID] = set()
        #: The claims from before the reboot whose prepare has neither returned nor failed since.
        self.awaiting_prepare: set[ClaimUID] = set()
        #: Recently unprepared claims, oldest first. If the kubelet repeats a call that timed out,
        #: the vendor is not called again for them.
        self._unprepared: dict[ClaimUID, None] = {}
        self._lock = threading.Lock()

    def was_unprepared(self, claim: ClaimUID) -> bool:
        return claim in self._unprepared

    def note_preparing(self, claim: ClaimUID) -> None:
        with self._lock:
            self._unprepared.pop(claim, None)

    def note_unprepared(self, claim: ClaimUID) -> None:
        self.answered.discard(claim)
        self.pods.pop(claim, None)
        self.with_status.discard(claim)
        with self._lock:
            self._unprepared[claim] = None
            if len(self._unprepared) > _UNPREPARED_MAX:
                del self._unprepared[next(iter(self._unprepared))]

"""Limits how many large claims the driver works on at the same time.

An operation holds its claim in memory until the vendor's call ends, and a pod can bring any number
of claims. So operations on large claims take turns. Those on ordinary claims never wait here.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Final

import structlog

from dra_core.names import ClaimUID
from dra_core.wire import weights

_log = structlog.get_logger(__name__)

#: The most that a new claim may weigh; see :mod:`dra_core.wire.weights`. A prepared claim can weigh
#: more, because its metadata can grow, and because earlier releases had no limit.
NEW_WEIGHT_MAX: Final = 6 * 2**20
#: How many operations at a time may have a claim that weighs more than this.
_TURNS: Final = {weights.ORDINARY: 8, NEW_WEIGHT_MAX: 1}
#: Seconds between checks whether an operation should stop waiting.
_PAUSE: Final = 0.1


class _Thread(threading.local):
    def __init__(self) -> None:
        #: The turns that this thread's operation has.
        self.turns: list[threading.Semaphore] = []


class LargeClaims:
    """Hands out turns to the threads of operations. Thread-safe.

    ``weigh_checkpoint`` returns the weight of a claim's checkpoint. In all methods, ``check`` can
    raise DraError to end the wait.
    """

    def __init__(self, weigh_checkpoint: Callable[[ClaimUID], int]) -> None:
        self._weigh_checkpoint = weigh_checkpoint
        self._turns = {above: threading.Semaphore(count) for above, count in _TURNS.items()}
        self._thread = _Thread()

    def wait_to_read_checkpoint(self, claim: ClaimUID, check: Callable[[], None]) -> None:
        self.wait_to_read(self._weigh_checkpoint(claim), check)

    def wait_to_read(self, weight: int, check: Callable[[], None]) -> None:
        """Wait until this thread may hold a claim of this weight, up to :meth:`end_turn`."""
        # All threads take the turns in the same order, so that they cannot block each other.
        for above, turn in self._turns.items():
            if weight <= above or turn in self._thread.turns:
                continue
            if not turn.acquire(blocking=False):
                _log.info("claim operation waits", waits_for="other large claims")
                while not turn.acquire(timeout=_PAUSE):
                    check()
            self._thread.turns.append(turn)

    def end_turn(self) -> None:
        while self._thread.turns:
            self._thread.turns.pop().release()

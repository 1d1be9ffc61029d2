"""Limits the cost, time, memory and recursion depth of evaluating a CEL expression."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Final, TypeVar

from dra_core.cel.errors import DeadlineExceeded, SizeExceeded

#: The most cost units of one evaluation. An API server also rejects expressions whose estimate is
#: higher.
MAX_COST: Final = 1_000_000
#: The longest expression that an API server accepts, in bytes.
MAX_LENGTH: Final = 10 * 1024
#: Loop iterations between two checks of the deadline, as in Kubernetes.
CHECK_INTERVAL: Final = 100
#: The most items that one evaluation may copy without being charged. Examples are lists joined by
#: ``+``, where cel-go shares memory, and long results of ``replace`` and ``format``.
MAX_COPIED: Final = 10_000_000
#: The number of characters that count as one copied item.
_CHARACTERS: Final = 4
#: Stack frames that the deepest valid expression needs, with a reserve.
_FRAMES: Final = 6000

_T = TypeVar("_T")


class Deadline:
    """Ends a CEL evaluation that runs too long or copies too much data.

    ``now`` is a clock, and ``until`` is the time on that clock at which the evaluation is
    interrupted. Without ``now`` there is no time limit.
    """

    __slots__ = ("_copied", "_iterations", "_now", "_until")

    def __init__(self, now: Callable[[], float] | None = None, until: float = 0.0) -> None:
        self._now = now
        self._until = until
        self._iterations = 0
        self._copied = 0

    def start(self) -> None:
        """Resets the counter that limits how much data is copied. Call before each evaluation."""
        self._copied = 0

    def count_copy(self, value: object) -> None:
        if type(value) is list:
            self.count_items(len(value))
        elif type(value) is str:
            self.count_items(len(value) // _CHARACTERS)

    def count_items(self, items: int) -> None:
        """Counts copied list items. Raises ``SizeExceeded`` above a total of ``MAX_COPIED``."""
        self._copied += items
        if self._copied > MAX_COPIED:
            raise SizeExceeded(f"{self._copied} items were copied", MAX_COPIED)

    def check(self) -> None:
        if self._now is not None and self._now() > self._until:
            raise DeadlineExceeded("operation interrupted: deadline exceeded")

    def count_iteration(self) -> None:
        """Counts a loop iteration. Every 100th call raises ``DeadlineExceeded`` if time is up."""
        self._iterations += 1
        if self._iterations % CHECK_INTERVAL == 0:
            self.check()


class CostLimitNear(Exception):
    """Raised if the fast evaluator cannot be sure that the cost is still below the limit.

    The expression is then evaluated again by the slower evaluator, which counts the exact cost.
    """


class CostBound:
    """Counts an upper bound of an evaluation's cost, which is faster than counting exactly.

    ``fixed`` is the maximum cost of all operations outside of loops.
    """

    __slots__ = ("_left",)

    def __init__(self, fixed: int) -> None:
        # The static estimate is no upper bound: it assumes that the result of ``join`` is empty.
        self._left = MAX_COST - fixed

    def charge(self, cost: int) -> None:
        """Adds ``cost`` to the total. Raises ``CostLimitNear`` if the total exceeds the limit."""
        self._left -= cost
        if self._left < 0:
            raise CostLimitNear


def with_deep_stack(work: Callable[[], _T], retry: Callable[[], None] | None = None) -> _T:
    """Runs ``work``, and runs it again with a higher recursion limit after a ``RecursionError``.

    ``retry`` is called before the second run. The recursion limit stays high, because other threads
    may need it.
    """
    try:
        return work()
    except RecursionError:
        if sys.getrecursionlimit() >= _FRAMES:
            raise
        sys.setrecursionlimit(_FRAMES)
    if retry is not None:
        retry()
    return work()

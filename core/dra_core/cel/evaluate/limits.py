"""Limits of one evaluation: cost, time, copied items, and depth of the Python stack."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Final, TypeVar

from dra_core.cel.errors import CostExceeded, DeadlineExceeded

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
    """Ends an evaluation that runs too long or copies too many items.

    The time is over when ``now`` returns more than ``until``. Without ``now`` there is no time
    limit.
    """

    __slots__ = ("_copied", "_iterations", "_now", "_until")

    def __init__(self, now: Callable[[], float] | None = None, until: float = 0.0) -> None:
        self._now = now
        self._until = until
        self._iterations = 0
        self._copied = 0

    def start(self) -> None:
        """Resets the number of copied items. Call this method before each evaluation."""
        self._copied = 0

    def count_copy(self, value: object) -> None:
        if type(value) is list:
            self.count_items(len(value))
        elif type(value) is str:
            self.count_items(len(value) // _CHARACTERS)

    def count_items(self, items: int) -> None:
        """Raises ``CostExceeded`` if the evaluation has copied more than ``MAX_COPIED`` items."""
        self._copied += items
        if self._copied > MAX_COPIED:
            raise CostExceeded(f"actual cost limit exceeded: {self._copied} items were copied")

    def check(self) -> None:
        if self._now is not None and self._now() > self._until:
            raise DeadlineExceeded("operation interrupted: deadline exceeded")

    def count_iteration(self) -> None:
        """Raises ``DeadlineExceeded`` after the deadline. Reads the clock every 100 iterations."""
        self._iterations += 1
        if self._iterations % CHECK_INTERVAL == 0:
            self.check()


class CostLimitNear(Exception):
    """Raised if an evaluation may have reached its cost limit.

    The evaluation is then repeated with exact cost accounting.
    """


class CostBound:
    """An upper bound of an evaluation's cost, which is faster to compute than the exact cost.

    ``fixed`` is the greatest cost of all operations outside of loops.
    """

    __slots__ = ("_left",)

    def __init__(self, fixed: int) -> None:
        # The static estimate is no upper bound: it assumes that the result of ``join`` is empty.
        self._left = MAX_COST - fixed

    def charge(self, cost: int) -> None:
        """Raises ``CostLimitNear`` if the evaluation may have cost more than ``MAX_COST``."""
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

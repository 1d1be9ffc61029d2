"""Counts the exact cost of evaluating a CEL expression, in the same way as Kubernetes.

Intermediate results are kept on a stack. When a result is removed, all newer results are removed
too. Kubernetes counts the cost of a function call only if all its arguments are still on the stack.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from dra_core.cel.errors import CostExceeded, EvalError
from dra_core.cel.evaluate.limits import MAX_COST
from dra_core.cel.values import Value

#: Cost units of a path, and of list, map and object literals without their items.
ATTRIBUTE: Final = 1
LIST: Final = 10
MAP: Final = 30
OBJECT: Final = 40


#: For a call with more arguments, it is faster to check first whether all are on top of the stack.
_MANY: Final = 8


class Failure:
    """Holds an evaluation error as a value, so that the rest of the expression can still run."""

    __slots__ = ("error",)

    def __init__(self, error: EvalError) -> None:
        self.error = error


class CostTracker:
    """Counts the cost of one CEL evaluation, and keeps a stack of its intermediate results."""

    __slots__ = ("_before", "_ids", "_latest", "_values", "cost", "limit")

    def __init__(self, limit: int = MAX_COST) -> None:
        self.limit = limit
        self.reset()

    def reset(self) -> None:
        self.cost = 0
        self._ids: list[int] = []
        self._values: list[Value] = []
        #: For each value, the index of the same step's previous value, or -1.
        self._before: list[int] = []
        #: The index of each step's latest value.
        self._latest: dict[int, int] = {}

    def push(self, step: int, value: Value) -> None:
        """Pushes the result of an operation. Raises ``CostExceeded`` if the cost is too high."""
        latest, ids = self._latest, self._ids
        self._before.append(latest.get(step, -1))
        latest[step] = len(ids)
        ids.append(step)
        self._values.append(value)
        if self.cost > self.limit:
            raise CostExceeded("operation cancelled: actual cost limit exceeded")

    def push_all(self, steps: Sequence[int], values: Sequence[Value]) -> None:
        """Pushes several intermediate results onto the stack, without checking the cost limit.

        ``steps`` has the IDs of the operations that produced the values. They must all be
        different.
        """
        latest, ids = self._latest, self._ids
        self._before.extend([latest.get(step, -1) for step in steps])
        latest.update(zip(steps, range(len(ids), len(ids) + len(steps)), strict=True))
        ids.extend(steps)
        self._values.extend(values)

    def drop(self, step: int) -> None:
        place = self._latest.get(step, -1)
        if place >= 0:
            self._cut(place)

    def pop(self, steps: tuple[int, ...]) -> list[Value] | None:
        """Pops the arguments of a call from the stack. Returns None if one is not on the stack."""
        if len(steps) > _MANY and self._ids[-len(steps) :] == list(steps):
            return self._pop_top(steps)
        found: list[Value] = []
        for step in reversed(steps):
            place = self._latest.get(step, -1)
            if place < 0:
                return None
            found.append(self._values[place])
            self._cut(place)
        found.reverse()
        return found

    def _pop_top(self, steps: tuple[int, ...]) -> list[Value]:
        start = len(self._ids) - len(steps)
        found = self._values[start:]
        self._latest.update(zip(steps, self._before[start:], strict=True))
        del self._ids[start:], self._values[start:], self._before[start:]
        return found

    def _cut(self, place: int) -> None:
        ids, values, before, latest = self._ids, self._values, self._before, self._latest
        while len(ids) > place:
            latest[ids.pop()] = before.pop()
            values.pop()

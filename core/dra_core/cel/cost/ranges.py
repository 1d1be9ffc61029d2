"""Ranges (minimum and maximum) of sizes and costs, for estimating the cost of an expression.

As in Kubernetes, the numbers are unsigned 64-bit integers. Larger results become ``MAX``, which
also means "unlimited".
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final, Self

from dra_core.cel.celtypes import Type
from dra_core.cel.syntax.tree import Node

MAX: Final = 2**64 - 1
_TWO_TO_64: Final = 2.0**64


def scaled(number: int, factor: float) -> int:
    """Returns ``number * factor``, rounded up. Multiplies as floats, to round like Kubernetes."""
    product = math.ceil(float(number) * factor)
    return product if product < _TWO_TO_64 else MAX


@dataclass(frozen=True, slots=True)
class _Range:
    min: int
    max: int

    def add(self, other: Self) -> Self:
        return type(self)(min(self.min + other.min, MAX), min(self.max + other.max, MAX))

    def multiply(self, other: Self) -> Self:
        return type(self)(min(self.min * other.min, MAX), min(self.max * other.max, MAX))

    def multiply_by_cost_factor(self, factor: float) -> CostEstimate:
        return CostEstimate(scaled(self.min, factor), scaled(self.max, factor))

    def union(self, other: Self) -> Self:
        return type(self)(min(self.min, other.min), max(self.max, other.max))


class CostEstimate(_Range):
    __slots__ = ()


class SizeEstimate(_Range):
    """The minimum and maximum length of a string, bytes, list or map."""

    __slots__ = ()

    def multiply_by_cost(self, cost: CostEstimate) -> CostEstimate:
        return CostEstimate(min(self.min * cost.min, MAX), min(self.max * cost.max, MAX))


UNKNOWN_SIZE: Final = SizeEstimate(0, MAX)
#: The size of the items of an empty list. Its union with another size is that other size.
NO_SIZE: Final = SizeEstimate(MAX, 0)


def fixed_size(size: int) -> SizeEstimate:
    return SizeEstimate(size, size)


def fixed_cost(cost: int) -> CostEstimate:
    return CostEstimate(cost, cost)


@dataclass(frozen=True, slots=True)
class CallEstimate:
    cost: CostEstimate
    result_size: SizeEstimate | None = None


@dataclass(frozen=True, slots=True)
class Operand:
    #: None if the value is not part of the expression, such as the items of a list.
    node: Node | None
    type: Type
    #: Leads from a variable to the value: ``device, attributes, @values``.
    path: tuple[str, ...] = ()
    computed_size: SizeEstimate | None = None

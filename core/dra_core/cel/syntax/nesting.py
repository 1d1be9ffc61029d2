"""Limits the nesting of a CEL expression to 250 levels, which Kubernetes counts in two ways.

First, it counts three kinds of nesting apart: else branches of ``?:``, comparisons, and arithmetic.
A bracket adds a level to all three. So ``((((…`` can have 249 brackets, but ``1+(1+(1+…`` only 124,
because ``+`` also adds a level.

Second, the height of the syntax tree is limited. Each field access, method call, index, comparison,
sum, product and ``?:`` adds a level. Function calls, lists, maps, ``!``, ``&&`` and the code that
macros generate do not.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from dra_core.cel.syntax.builder import Builder

MAX_DEPTH: Final = 250


@dataclass(slots=True)
class Nesting:
    """Counts the parts of an expression that have begun and not yet ended."""

    builder: Builder
    brackets: int = 0
    else_branches: int = 0
    comparisons: int = 0
    arithmetic: int = 0

    def check(self, at: int) -> None:
        """Call this after raising a count. The whole expression is the first level."""
        deepest = max(self.else_branches, self.comparisons, self.arithmetic)
        self.limit(1 + self.brackets + deepest, at)

    def limit(self, levels: int, at: int) -> None:
        if levels > MAX_DEPTH:
            self.builder.abort(at, f"expression is nested deeper than {MAX_DEPTH} levels")

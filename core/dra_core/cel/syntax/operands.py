"""Applies operator precedence while a CEL expression is parsed, and limits its nesting.

Kubernetes rejects expressions that are nested more than 250 levels deep. It counts levels in two
ways, and this module reproduces both.

First, the parser counts three kinds of nesting: else branches of ``?:`` (``_depth``), comparisons
(``_relations``), and arithmetic (``_calcs``). A bracket adds a level to all three counters. So
``((((…`` can have 249 brackets, but ``1+(1+(1+…`` only 124, because ``+`` also adds a level.

Second, the height of the syntax tree is limited. Each field access, method call, index, comparison,
sum, product and ``?:`` adds a level. Function calls, lists, maps, ``!``, ``&&`` and the code that
macros generate do not.
"""

from __future__ import annotations

from typing import Final

from dra_core.cel.syntax.builder import Builder
from dra_core.cel.syntax.tree import Call, Node

MAX_DEPTH: Final = 250

#: The precedence of operators, from low to high.
OR: Final = 1
AND: Final = 2
RELATION: Final = 3
SUM: Final = 4
PRODUCT: Final = 5
UNARY: Final = 6

#: A node and its height in the tree.
Operand = tuple[Node, int]
#: The terms of ``a && b && …`` or ``a || b || …`` except for the last one. Each is a node with its
#: height and the offset of the operator after it.
_Chain = list[tuple[Node, int, int]]


class Operands:
    __slots__ = ("_builder", "_calcs", "_depth", "_outer", "_relations", "nodes", "operators")

    def __init__(self, builder: Builder) -> None:
        self._builder = builder
        self.nodes: list[Operand] = []
        #: The operators since the last open bracket that are not applied yet. Each is: precedence,
        #: function, offset, terms of ``&&`` or ``||``.
        self.operators: list[tuple[int, str, int, _Chain]] = []
        self._outer: list[tuple[list[tuple[int, str, int, _Chain]], int, int]] = []
        self._depth = self._relations = self._calcs = 1

    def enter(self, at: int) -> None:
        self._outer.append((self.operators, self._relations, self._calcs))
        self.operators = []
        self._relations += 1
        self._calcs += 1
        self.deeper(at)

    def leave(self) -> None:
        self.operators, self._relations, self._calcs = self._outer.pop()
        self._depth -= 1

    def deeper(self, at: int) -> None:
        self._depth += 1
        self._check(at)

    def shallower(self) -> None:
        self._depth -= 1

    def _check(self, at: int) -> None:
        if self._depth > MAX_DEPTH or self._relations > MAX_DEPTH or self._calcs > MAX_DEPTH:
            self.too_deep(at)

    def too_deep(self, at: int) -> None:
        self._builder.abort(at, f"expression is nested deeper than {MAX_DEPTH} levels")

    def push_nested(self, node: Node, below: int, at: int) -> None:
        if below >= MAX_DEPTH:
            self.too_deep(at)
        self.nodes.append((node, below + 1))

    def binary(self, strength: int, function: str, at: int) -> None:
        self.reduce(strength)
        if strength == RELATION:
            self._relations += 1
        else:
            self._calcs += 1
        self._check(at)
        self.operators.append((strength, function, at, []))

    def logical(self, strength: int, function: str, at: int) -> None:
        self.reduce(strength + 1)
        operators = self.operators
        if not operators or operators[-1][0] != strength:
            operators.append((strength, function, at, []))
        node, height = self.nodes.pop()
        operators[-1][3].append((node, height, at))

    def reduce(self, strength: int) -> None:
        """Builds syntax nodes for the pending operators of precedence ``strength`` or higher."""
        operators = self.operators
        while operators and operators[-1][0] >= strength:
            level, function, at, chain = operators.pop()
            if level == UNARY:
                node, height = self.nodes.pop()
                self.nodes.append((Call(self._builder.new_id(at), function, [node]), height))
            elif level <= AND:
                self._join(function, chain)
            else:
                self._apply(level, function, at)

    def _apply(self, level: int, function: str, at: int) -> None:
        nodes = self.nodes
        right, height = nodes.pop()
        left, left_height = nodes.pop()
        if level == RELATION:
            self._relations -= 1
        else:
            self._calcs -= 1
        self.push_nested(
            Call(self._builder.new_id(at), function, [left, right]), max(height, left_height), at
        )

    def _join(self, function: str, chain: _Chain) -> None:
        """Builds a balanced syntax tree for ``a && b && …`` or ``a || b || …``, like Kubernetes."""
        last, height = self.nodes.pop()
        terms = [node for node, _, _ in chain]
        terms.append(last)
        height = max(height, *(below for _, below, _ in chain))
        top = Call(0, function, [])
        pending = [(top, 0, len(chain) - 1)]  # calls, each with its first and last operator
        while pending:
            call, first, end = pending.pop()
            middle = (first + end + 1) // 2
            call.id = self._builder.new_id(chain[middle][2])
            for low, high in ((first, middle - 1), (middle + 1, end)):
                if low > high:
                    call.args.append(terms[low])
                else:
                    below = Call(0, function, [])
                    call.args.append(below)
                    pending.append((below, low, high))
        self.nodes.append((top, height))

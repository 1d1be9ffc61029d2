"""Creates the nodes of a CEL syntax tree, and collects the syntax errors that the parser finds."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NoReturn

from dra_core.cel.errors import CompileError, Issue
from dra_core.cel.syntax import tree
from dra_core.cel.syntax.tree import Node, children

#: Parsing ends after this number of issues.
MAX_ISSUES: Final = 100
#: The most nodes that macros may copy. ``a.optMap(…)`` contains a copy of ``a``, so each call in a
#: chain doubles the tree. cel-go has no limit: for a chain of 12 calls with 50,000 nodes it needs
#: more than five minutes.
MAX_COPIES: Final = 100_000


class Builder:
    __slots__ = ("_copies", "_offsets", "issues", "source")

    def __init__(self, source: str) -> None:
        self.source = source
        self.issues: list[Issue] = []
        self._offsets: list[int] = []
        self._copies = 0

    def new_id(self, at: int) -> int:
        offsets = self._offsets
        offsets.append(at)
        return len(offsets)

    def offset_of(self, node: Node) -> int:
        return self._offsets[node.id - 1]

    def positions(self) -> dict[int, int]:
        return dict(enumerate(self._offsets, 1))

    def add_issue(self, at: int, text: str) -> Node:
        """Records a syntax error at offset ``at``. Returns a dummy node, so parsing can go on."""
        self.issues.append(Issue(at, text))
        if len(self.issues) >= MAX_ISSUES:
            self.raise_issues()
        return Node(self.new_id(at))

    def abort(self, at: int, text: str) -> NoReturn:
        self.issues.append(Issue(at, text))
        self.raise_issues()

    def raise_issues(self) -> NoReturn:
        raise CompileError(self.source, tuple(sorted(self.issues, key=lambda issue: issue.offset)))

    def copy(self, root: Node, at: int) -> Node:
        order: list[Node] = []
        pending = [root]
        while pending:
            node = pending.pop()
            order.append(node)
            pending += reversed(list(children(node)))
            if self._copies + len(order) > MAX_COPIES:
                self.abort(at, f"macros in this expression copy more than {MAX_COPIES} nodes")
        self._copies += len(order)
        done: list[Node] = []  # copies that have no parent yet, the first child on top
        for node in reversed(order):
            done.append(self._copy_of(node, done.pop, at))
        return done.pop()

    def _copy_of(self, node: Node, child: Callable[[], Node], at: int) -> Node:
        number = self.new_id(self.offset_of(node))
        match node:
            case tree.Const():
                return tree.Const(number, node.value)
            case tree.Ident():
                return tree.Ident(number, node.name)
            case tree.Select():
                return tree.Select(number, child(), node.field, node.test_only)
            case tree.Call():
                target = None if node.target is None else child()
                return tree.Call(number, node.function, [child() for _ in node.args], target)
            case tree.ListNode():
                return tree.ListNode(number, [child() for _ in node.items], node.optional)
            case _:
                return self._copy_of_rest(node, number, child, at)

    def _copy_of_rest(self, node: Node, number: int, child: Callable[[], Node], at: int) -> Node:
        new_id = self.new_id
        match node:
            case tree.MapNode():
                return tree.MapNode(
                    number,
                    [
                        tree.Entry(new_id(at), child(), child(), old.optional)
                        for old in node.entries
                    ],
                )
            case tree.StructNode():
                return tree.StructNode(
                    number,
                    node.type_name,
                    [
                        tree.FieldInit(new_id(at), old.name, child(), old.optional)
                        for old in node.fields
                    ],
                )
            case tree.Fold():
                return tree.Fold(
                    number,
                    range=child(),
                    var=node.var,
                    var2=node.var2,
                    accu=node.accu,
                    init=child(),
                    condition=child(),
                    step=child(),
                    result=child(),
                )
            case _:
                return Node(number)

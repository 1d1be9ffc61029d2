"""The syntax tree of an expression. Its macros are already replaced.

The offset, the type and the resolved name or function of a node are not stored in the node, but in
``Parsed`` and ``Checked`` by its identifier. The checker changes the tree: if ``a.b.c`` is the name
of a variable, it becomes a single node.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from dra_core.cel.celtypes import Type


@dataclass(slots=True, eq=False)
class Node:
    id: int


@dataclass(slots=True, eq=False)
class Const(Node):
    value: Any


@dataclass(slots=True, eq=False)
class Ident(Node):
    """A name such as ``device``. A name with a leading dot is never a loop variable."""

    name: str


@dataclass(slots=True, eq=False)
class Select(Node):
    """The expression ``operand.field``, or ``has(operand.field)`` if ``test_only`` is set."""

    operand: Node
    field: str
    test_only: bool = False


@dataclass(slots=True, eq=False)
class Call(Node):
    function: str
    args: list[Node]
    target: Node | None = None


@dataclass(slots=True, eq=False)
class ListNode(Node):
    items: list[Node]
    #: The indexes of items that are written with a ``?``.
    optional: frozenset[int] = frozenset()


@dataclass(slots=True, eq=False)
class Entry:
    id: int
    key: Node
    value: Node
    #: Whether the entry is omitted if its value is ``optional.none()``.
    optional: bool = False


@dataclass(slots=True, eq=False)
class MapNode(Node):
    entries: list[Entry]


@dataclass(slots=True, eq=False)
class FieldInit:
    id: int
    name: str
    value: Node
    optional: bool = False


@dataclass(slots=True, eq=False)
class StructNode(Node):
    type_name: str
    fields: list[FieldInit]


@dataclass(slots=True, eq=False)
class Fold(Node):
    """A loop over a list or map. Most macros become loops.

    For each item the loop sets ``accu`` to ``step``. It ends early if ``condition`` is false.
    """

    range: Node
    #: Loop variable: list item or map key. With ``var2``: index and item, or key and value.
    var: str
    var2: str
    accu: str
    init: Node
    condition: Node
    step: Node
    result: Node


@dataclass(slots=True)
class Parsed:
    """A syntax tree, and the offset of each node in code points."""

    source: str
    root: Node
    positions: dict[int, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Reference:
    """The variable, type or constant that a name means, or the overloads that a call can use."""

    name: str = ""
    value: Any = None
    overloads: tuple[str, ...] = ()


@dataclass(slots=True)
class Checked:
    parsed: Parsed
    types: dict[int, Type]
    references: dict[int, Reference]

    @property
    def root(self) -> Node:
        return self.parsed.root

    @property
    def type(self) -> Type:
        return self.types[self.root.id]


def children(node: Node) -> Iterator[Node]:
    """Yields the children of a node in the order in which the checker visits them."""
    match node:
        case Select():
            yield node.operand
        case Call():
            if node.target is not None:
                yield node.target
            yield from node.args
        case ListNode():
            yield from node.items
        case MapNode():
            for entry in node.entries:
                yield entry.key
                yield entry.value
        case StructNode():
            for init in node.fields:
                yield init.value
        case Fold():
            yield from (node.range, node.init, node.condition, node.step, node.result)

"""The syntax tree of a CEL expression, with macros such as ``exists`` already expanded.

Nodes do not store their position or type. ``Parsed`` and ``Checked`` keep those by node ID.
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
    """A name in an expression, such as ``device``. With a leading dot, the name is global."""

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
    """A loop over a list or map, to which macros such as ``exists`` and ``map`` expand.

    The variable named ``accu`` starts with the value of ``init``. For each item, while
    ``condition`` is not false, it is set to the value of ``step``. ``result`` is the value of the
    whole loop.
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
    source: str
    root: Node
    #: The offset of each node in ``source``, by node ID.
    positions: dict[int, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Reference:
    """The variable, constant or function overloads that a name in an expression refers to."""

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


def copied(parsed: Parsed) -> Parsed:
    """Returns a tree with the same node IDs that can be changed without changing ``parsed``."""
    pending: list[Any] = []

    def shallow_copy(part: Any) -> Any:
        twin = type(part)(*[getattr(part, name) for name in part.__match_args__])
        pending.append(twin)
        return twin

    root = shallow_copy(parsed.root)
    while pending:
        parent = pending.pop()
        for name in parent.__match_args__:
            value = getattr(parent, name)
            if isinstance(value, Node):
                setattr(parent, name, shallow_copy(value))
            elif isinstance(value, list):
                setattr(parent, name, [shallow_copy(item) for item in value])
    return Parsed(parsed.source, root, parsed.positions)


def children(node: Node) -> Iterator[Node]:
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

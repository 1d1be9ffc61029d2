"""Syntax trees in a form in which ours can be compared with those of cel-go.

A tree is the list of its nodes in pre-order, each with its offset, kind, content and number of
children. The IDs of nodes can differ between the trees. But if two nodes of one tree have the same
ID, the corresponding nodes of the other tree must have the same ID, too.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from dra_core.cel.errors import CompileError
from dra_core.cel.syntax.parser import parse
from dra_core.cel.syntax.tree import (
    Call,
    Const,
    Fold,
    Ident,
    ListNode,
    MapNode,
    Node,
    Parsed,
    Select,
    StructNode,
    children,
)
from dra_core.cel.values import Uint
from dra_testing.cel.go_oracle import JSON, Oracle

#: (place of the first node with this identifier, offset, kind, what it is, number of nodes below)
Shape = tuple[int, int | None, str, Any, int]


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a parser for an expression."""

    #: Empty after an error, or if cel-go has a tree that it cannot print.
    tree: tuple[Shape, ...] = ()
    #: Offsets of the issues in order; -1 where cel-go has no place.
    issues: tuple[int, ...] = ()
    #: The first syntax error; only for cel-go.
    syntax: int | None = None
    #: cel-go panicked after an error.
    unknown: bool = False


#: The checker renames calls of functions with a dot; with this cel-go stops before it does.
_BEFORE = "["
_AFTER = "\n, nobody_has_declared_this]"


def parsed(expression: str) -> Outcome:
    try:
        return Outcome(tree=tuple(flat(parse(expression))))
    except CompileError as error:
        return Outcome(issues=tuple(issue.offset for issue in error.issues))


def agree(ours: Outcome, theirs: Outcome) -> bool:
    """Whether the trees are equal, or the issues have the same offsets.

    After a syntax error cel-go continues, reports others that follow from it, and skips parts of
    the text; so only the first one has to be the same. It does not check the arguments of a
    reserved identifier either. An issue without an offset matches any.
    """
    if theirs.unknown:
        return True
    if not ours.issues or not theirs.issues:
        return bool(ours.issues) == bool(theirs.issues) and theirs.tree in ((), ours.tree)
    if -1 in theirs.issues:
        return True
    if theirs.syntax is not None:
        return theirs.syntax in ours.issues
    return ours.issues[0] == theirs.issues[0] and set(theirs.issues) <= set(ours.issues)


def flat(tree: Parsed) -> list[Shape]:
    shapes: list[Shape] = []
    first: dict[int, int] = {}
    pending = [tree.root]
    while pending:
        node = pending.pop()
        below = list(children(node))
        kind, describe = _DESCRIBED[type(node)]
        place = first.setdefault(node.id, len(shapes))
        shapes.append((place, tree.positions[node.id], kind, describe(node), len(below)))
        pending += reversed(below)
    return shapes


#: What a node is called and what it says.
_DESCRIBED: dict[type[Node], tuple[str, Callable[[Any], Any]]] = {
    Const: ("constant", lambda node: _constant(node.value)),
    Ident: ("ident", lambda node: node.name),
    Select: ("select", lambda node: (node.field, node.test_only)),
    Call: ("call", lambda node: (node.function, node.target is not None)),
    ListNode: ("list", lambda node: tuple(sorted(node.optional))),
    MapNode: ("map", lambda node: tuple(("", entry.optional) for entry in node.entries)),
    StructNode: (
        "struct",
        lambda node: (node.type_name, tuple((init.name, init.optional) for init in node.fields)),
    ),
    Fold: ("comprehension", lambda node: (node.var, node.var2, node.accu)),
}
_NAMES = {str: "string", Uint: "uint", int: "int", float: "double", type(None): "null_type"}


def _constant(value: Any) -> tuple[str, Any]:
    if isinstance(value, bytes):
        return "bytes", value.hex()
    if isinstance(value, bool):
        return "bool", value
    name = _NAMES[type(value)]
    return name, None if value is None else repr(value).rstrip("u") if name != "string" else value


def reference(oracle: Oracle, expressions: Sequence[str]) -> list[Outcome]:
    """The results of cel-go's parser."""
    asked = oracle.trees(expressions)
    fine = [e for e, answer in zip(expressions, asked, strict=True) if _is_parsed(answer)]
    trees = iter(oracle.trees([f"{_BEFORE}{expression}{_AFTER}" for expression in fine]))
    return [
        _first_item(answer, next(trees)) if _is_parsed(answer) else _issues(expression, answer)
        for expression, answer in zip(expressions, asked, strict=True)
    ]


def _is_parsed(answer: JSON) -> bool:
    """Most panics occur in checks after the parser, for example for ``[?dyn(1)]``."""
    return not answer.keys().isdisjoint(("nodes", "parsed", "panic"))


def _issues(expression: str, answer: JSON) -> Outcome:
    starts = [0, *(found.end() for found in re.finditer("\n", expression))]
    places = []
    syntax = None
    for line, column, text in re.findall(
        r"ERROR: <input>:(-?\d+):(\d+): (.*)", answer["compileError"]
    ):
        place = -1 if line == "-1" else starts[int(line) - 1] + int(column) - 1
        places.append(place)
        if syntax is None and text.startswith("Syntax error"):
            syntax = place
    return Outcome(issues=tuple(places), syntax=syntax)


def _first_item(alone: JSON, answer: JSON) -> Outcome:
    """The tree of the expression inside of the list that was parsed."""
    if "parsed" not in answer:  # it was as deep as can be, and the list is one level more
        return Outcome(unknown="panic" in alone)
    shift = len(_BEFORE)
    first: dict[int, int] = {}
    shapes = (
        (
            first.setdefault(node["id"], number),
            node["at"] - shift if "at" in node else None,
            node["kind"],
            _STATED[node["kind"]](node),
            _below(node),
        )
        for number, node in enumerate(answer["parsed"]["nodes"][1:-1])
    )
    return Outcome(tree=tuple(shapes))


#: The same, from cel-go's answers.
_STATED: dict[str, Callable[[JSON], Any]] = {
    "constant": lambda node: (node["constant"], _value(node)),
    "ident": lambda node: node["name"],
    "select": lambda node: (node["name"], node.get("testOnly", False)),
    "call": lambda node: (node["name"], "target" in node),
    "list": lambda node: tuple(node.get("optional", ())),
    "map": lambda node: (*_entries(node),),
    "struct": lambda node: (node["name"], _entries(node)),
    "comprehension": lambda node: (
        node["loop"]["var"],
        node["loop"].get("var2", ""),
        node["loop"]["accu"],
    ),
}


def _value(node: JSON) -> Any:
    value = node.get("value")
    return repr(float(str(value))) if node["constant"] == "double" else value


def _entries(node: JSON) -> tuple[tuple[str, bool], ...]:
    entries = node.get("entries", ())
    return tuple((entry.get("field", ""), entry.get("optional", False)) for entry in entries)


def _below(node: JSON) -> int:
    """The number of children."""
    each = 2 if node["kind"] == "map" else 1
    return (
        len(node.get("args", ()))
        + ("target" in node)
        + each * len(node.get("entries", ()))
        + 5 * ("loop" in node)
    )

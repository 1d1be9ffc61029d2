"""Checks the literals in a CEL expression at compile time, as Kubernetes does.

Invalid regular expressions, format strings, durations and timestamps are errors. So are list and
map literals that mix types, such as ``[1, "a"]``.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from dra_core.cel.celtypes import DYN, Kind, Type
from dra_core.cel.check.overloads import bind_overload
from dra_core.cel.errors import CompileError, EvalError, EvaluationFailed, Issue
from dra_core.cel.library import conversions
from dra_core.cel.library.regexps import PatternTooLarge, compiled
from dra_core.cel.library.text_format import Clause, clauses, wrong_kind
from dra_core.cel.syntax.tree import Call, Checked, Const, ListNode, MapNode, Node, children

#: Functions whose constant arguments are checked by calling the function.
_CONVERSIONS: Final = {
    name: bind_overload([one for one in conversions.OVERLOADS if one.function == name], (), (DYN,))
    for name in ("duration", "timestamp")
}
#: Functions whose arguments may contain lists of mixed types.
_EXEMPT: Final = frozenset(("format",))


def check_constants(checked: Checked) -> None:
    """Raises ``CompileError`` if the expression has an invalid literal, as in ``duration("x")``."""
    issues = [Issue(checked.parsed.positions.get(node, 0), text) for node, text in _issues(checked)]
    issues += format_issues(checked)
    if issues:
        raise CompileError(checked.parsed.source, tuple(issues))


def _issues(checked: Checked) -> Iterator[tuple[int, str]]:
    todo: list[tuple[Node, bool]] = [(checked.root, False)]
    while todo:
        node, exempt = todo.pop()
        if isinstance(node, Call):
            yield from _pattern(node)
            yield from _conversion(node)
            exempt = exempt or node.function in _EXEMPT
        elif not exempt and isinstance(node, ListNode):
            items = [(item.id, place in node.optional) for place, item in enumerate(node.items)]
            yield from _one_type(checked, items)
        elif not exempt and isinstance(node, MapNode):
            yield from _one_type(checked, [(entry.key.id, False) for entry in node.entries])
            values = [(entry.value.id, entry.optional) for entry in node.entries]
            yield from _one_type(checked, values)
        todo.extend((child, exempt) for child in children(node))


def _pattern(node: Call) -> Iterator[tuple[int, str]]:
    """Yields an error if a call of ``matches`` has a literal that is not a valid pattern.

    Like Kubernetes, this checks the first argument in the parentheses, even in the form
    ``matches(text, pattern)``, where that argument is not the pattern.
    """
    if node.function != "matches" or not node.args or not isinstance(node.args[0], Const):
        return
    try:
        compiled(node.args[0].value)
    except PatternTooLarge as error:
        yield node.args[0].id, error.text
    except EvaluationFailed:
        yield node.args[0].id, "invalid matches argument"


def _conversion(node: Call) -> Iterator[tuple[int, str]]:
    if node.function not in _CONVERSIONS or not node.args or not isinstance(node.args[0], Const):
        return
    try:
        _CONVERSIONS[node.function](node.args[0].value)
    except EvaluationFailed:
        yield node.args[0].id, f"invalid {node.function} argument"


def _one_type(checked: Checked, items: list[tuple[int, bool]]) -> Iterator[tuple[int, str]]:
    first: Type | None = None
    for node, optional in items:
        of = checked.types[node]
        if optional and not of.params:
            yield node, "optional item of unknown type, which Kubernetes cannot compile"
            return
        if optional:
            of = of.params[0]
        if first is None:
            first = of
        elif first != of:
            yield node, f"expected type '{first.display_name}' but found '{of.display_name}'"
            return


_PLAIN: Final = frozenset(
    (
        *(Kind.LIST, Kind.MAP, Kind.INT, Kind.UINT, Kind.DOUBLE, Kind.BOOL, Kind.STRING),
        *(Kind.TIMESTAMP, Kind.BYTES, Kind.DURATION, Kind.TYPE, Kind.NULL),
    )
)


_HEX: Final = frozenset((Kind.INT, Kind.UINT, Kind.STRING, Kind.BYTES))


#: The argument types that each clause of a format string accepts. For ``%f`` and ``%e`` a string
#: may be "NaN".
_ACCEPTED: Final = {
    "s": _PLAIN,
    "d": frozenset((Kind.INT, Kind.UINT)),
    "f": frozenset((Kind.DOUBLE, Kind.STRING)),
    "e": frozenset((Kind.DOUBLE, Kind.STRING)),
    "b": frozenset((Kind.INT, Kind.UINT, Kind.BOOL)),
    "x": _HEX,
    "X": _HEX,
    "o": frozenset((Kind.INT, Kind.UINT)),
}


def format_issues(checked: Checked) -> list[Issue]:
    """Checks calls such as ``"%d".format([1])``, and returns the first error of each call."""
    issues = (_first_issue(checked, *call) for call in _literal_formats(checked.root))
    return [issue for issue in issues if issue is not None]


def _literal_formats(root: Node) -> Iterator[tuple[Call, str, list[Node]]]:
    waiting = [root]
    while waiting:
        node = waiting.pop()
        match node:
            case Call(
                function="format",
                target=Const(value=str() as pattern),
                args=[ListNode(items=items)],
            ):
                yield node, pattern, items
        waiting.extend(children(node))


def _first_issue(checked: Checked, call: Call, pattern: str, items: list[Node]) -> Issue | None:
    used = 0
    try:
        for piece in clauses(pattern, len(items)):
            if isinstance(piece, Clause):
                used += 1
                bad = _rejected(checked, piece.verb, items[piece.argument])
                if bad is not None:
                    error = wrong_kind(piece.verb, checked.types[bad.id].name)
                    return _issue(checked, bad, error.text)
    except EvalError as error:
        return _issue(checked, call, error.text)
    if len(items) > used:
        text = f"too many arguments supplied to string.format (expected {used}, got {len(items)})"
        return _issue(checked, call, text)
    return None


def _issue(checked: Checked, node: Node, text: str) -> Issue:
    return Issue(checked.parsed.positions.get(node.id, 0), text)


def _rejected(checked: Checked, verb: str, node: Node) -> Node | None:
    kind = checked.types[node.id].kind
    if kind is not Kind.DYN and kind not in _ACCEPTED[verb]:
        return node
    if verb != "s":
        return None
    inner: list[Node] = []
    if isinstance(node, ListNode):
        inner = node.items
    elif isinstance(node, MapNode):
        inner = [part for entry in node.entries for part in (entry.key, entry.value)]
    for part in inner:
        bad = _rejected(checked, verb, part)
        if bad is not None:
            return bad
    return None

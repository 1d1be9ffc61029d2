"""Expressions as trees: tokens, operators, macros, errors and limits.

All trees, places and limits here are those of cel-go 0.29.2; test_cel_trees.py compares
many more with it.
"""

from __future__ import annotations

import contextlib
import inspect
import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import celpy
import pytest

from dra_core.cel import compile_derived, compile_selector
from dra_core.cel.errors import CompileError
from dra_core.cel.evaluate import compiler
from dra_core.cel.syntax import lexer
from dra_core.cel.syntax.actions import RESERVED
from dra_core.cel.syntax.builder import MAX_COPIES
from dra_core.cel.syntax.parser import MAX_CODE_POINTS, parse
from dra_core.cel.syntax.tree import (
    Call,
    Const,
    Fold,
    Ident,
    ListNode,
    MapNode,
    Node,
    Select,
    StructNode,
    children,
)
from dra_core.cel.values import Uint

T = (
    'device.driver == "gpu.example.com" && '
    'device.attributes["gpu.example.com"].model.matches("^A100") && '
    'device.capacity["gpu.example.com"].memory.compareTo(quantity("10Gi")) >= 0'
)


def shown(node: Node) -> str:
    """A tree as a line: ``f(a)`` is a call, ``a->f(b)`` one with a target, ``a.b?`` a has()."""
    return str(_SHOWN[type(node)](node))


def _listed(parts: Iterable[tuple[bool, str]]) -> str:
    return ", ".join(f"?{part}" if optional else part for optional, part in parts)


_SHOWN: dict[type[Node], Callable[[Any], str]] = {
    Const: lambda node: _literal(node.value),
    Ident: lambda node: node.name,
    Select: lambda node: f"{shown(node.operand)}.{node.field}{'?' if node.test_only else ''}",
    Call: lambda node: (
        f"{shown(node.target) + '->' if node.target else ''}{node.function}"
        f"({', '.join(map(shown, node.args))})"
    ),
    ListNode: lambda node: (
        f"[{_listed((i in node.optional, shown(item)) for i, item in enumerate(node.items))}]"
    ),
    MapNode: lambda node: (
        f"{{{_listed((e.optional, f'{shown(e.key)}: {shown(e.value)}') for e in node.entries)}}}"
    ),
    StructNode: lambda node: (
        f"{node.type_name}"
        f"{{{_listed((f.optional, f'{f.name}: {shown(f.value)}') for f in node.fields)}}}"
    ),
    Fold: lambda node: (
        f"for {node.var}{', ' + node.var2 if node.var2 else ''} in {shown(node.range)} "
        f"| {node.accu} = {shown(node.init)} | while {shown(node.condition)} "
        f"| {shown(node.step)} | {shown(node.result)} end"
    ),
}


def _literal(value: Any) -> str:
    if isinstance(value, Uint | float | bytes):
        return repr(value)
    return json.dumps(value, ensure_ascii=False)


def nodes(root: Node) -> Iterator[Node]:
    pending = [root]
    while pending:
        node = pending.pop()
        yield node
        pending += children(node)


def issues(source: str) -> list[tuple[int, str]]:
    with pytest.raises(CompileError) as caught:
        parse(source)
    return [(issue.offset, issue.text) for issue in caught.value.issues]


# --- trees ---


@pytest.mark.parametrize(
    ("source", "tree"),
    [
        # Precedence and sides.
        ("1 + 2 * 3 - 4", "_-_(_+_(1, _*_(2, 3)), 4)"),
        ("1 * 2 / 3 % 4", "_%_(_/_(_*_(1, 2), 3), 4)"),
        ("1 < 2 == true", "_==_(_<_(1, 2), true)"),
        ("1 + 2 <= 3 in [4]", "@in(_<=_(_+_(1, 2), 3), [4])"),
        ("a || b && c || d", "_||_(_||_(a, _&&_(b, c)), d)"),
        ("a && b != c || d > e", "_||_(_&&_(a, _!=_(b, c)), _>_(d, e))"),
        ("a >= b ? c || d : e ? f : g", "_?_:_(_>=_(a, b), _||_(c, d), _?_:_(e, f, g))"),
        ("a ? (b ? c : d) : e", "_?_:_(a, _?_:_(b, c, d), e)"),
        ("(a ? b : c) ? d : e", "_?_:_(_?_:_(a, b, c), d, e)"),
        ("(1 + 2) * 3", "_*_(_+_(1, 2), 3)"),
        # Chains of && and || are balanced.
        ("a && b", "_&&_(a, b)"),
        ("a && b && c", "_&&_(_&&_(a, b), c)"),
        ("a && b && c && d", "_&&_(_&&_(a, b), _&&_(c, d))"),
        ("a || b || c || d || e", "_||_(_||_(_||_(a, b), c), _||_(d, e))"),
        ("a && (b && c) && d", "_&&_(_&&_(a, _&&_(b, c)), d)"),
        # Signs in front.
        ("-1", "-1"),
        ("- 1", "-1"),
        ("--1", "1"),
        ("---1", "-_(1)"),
        ("-1u", "-_(1u)"),
        ("-x.y", "-_(x.y)"),
        ("--x", "x"),
        ("-1.size()", "-1->size()"),
        ("-.5", "-0.5"),
        ("-0.0", "-0.0"),
        ("1 - -1", "_-_(1, -1)"),
        ("1-1", "_-_(1, 1)"),
        ("!a", "!_(a)"),
        ("!!a", "a"),
        ("! ! !a.b()", "!_(a->b())"),
        ("!-1", "!_(-1)"),
        ("!(-a)", "!_(-_(a))"),
        ("-(-1)", "-_(-1)"),
        # Members and indexes.
        ("a.b.c", "a.b.c"),
        (".a.b", ".a.b"),
        (" . a ( 1 ) ", ".a(1)"),
        ("a.b(c).d[e].g()", "_[_](a->b(c).d, e)->g()"),
        ("a.?b", '_?._(a, "b")'),
        ("a. ? `b c`.d", '_?._(a, "b c").d'),
        ("a[?b]", "_[?_](a, b)"),
        ("a.`b-c/d.e f`", "a.b-c/d.e f"),
        ("a.for.namespace.as()", "a.for.namespace->as()"),
        ("index-1", "_-_(index, 1)"),
        ("trueish", "trueish"),
        # Lists, maps, objects.
        ("[]", "[]"),
        ("[,]", "[]"),
        ("[1, ?a, 2,]", "[1, ?a, 2]"),
        ("{}", "{}"),
        ("{,}", "{}"),
        ("{'a': 1, ?b: c ? d : e,}", '{"a": 1, ?b: _?_:_(c, d, e)}'),
        ("{a ? b : c: d}", "{_?_:_(a, b, c): d}"),
        ("T{}", "T{}"),
        (".a.for.T{x: 1, ?`y-z`: 2,}", ".a.for.T{x: 1, ?y-z: 2}"),
        ("{1: a.b}", "{1: a.b}"),
        ("f()", "f()"),
        ("f(a, [b], {c: d})", "f(a, [b], {c: d})"),
        # Blanks and comments.
        ("\t\n\f\r a // b\n . // c\r\n b//", "a.b"),
        # What is no macro.
        ("x.existsOne(y, z)", "x->existsOne(y, z)"),
        ("x.bind(a, 1, a)", "x->bind(a, 1, a)"),
        (".cel.bind(a, 1, a)", ".cel->bind(a, 1, a)"),
        ("x.all(y)", "x->all(y)"),
        ("all(x, y)", "all(x, y)"),
        (".has(a.b)", ".has(a.b)"),
        ("a.has(b.c)", "a->has(b.c)"),
        ("has(a.b, c)", "has(a.b, c)"),
    ],
)
def test_tree(source: str, tree: str) -> None:
    assert shown(parse(source).root) == tree


_ALL = "| @result = true | while @not_strictly_false(@result) | _&&_(@result, p) | @result end"
_EXISTS = (
    "| @result = false | while @not_strictly_false(!_(@result)) | _||_(@result, p) | @result end"
)
_ONE = "| @result = 0 | while true | _?_:_(p, _+_(@result, 1), @result) | _==_(@result, 1) end"
_LIST = "| @result = [] | while true | _+_(@result, [p]) | @result end"
_LIST_IF = "| @result = [] | while true | _?_:_(p, _+_(@result, [q]), @result) | @result end"
_MAP = "| @result = {} | while true | cel.@mapInsert(@result, k, p) | @result end"
_MAP_IF = (
    "| @result = {} | while true | _?_:_(p, cel.@mapInsert(@result, k, q), @result) | @result end"
)
_LET = "for #unused in [] | x = a->value() | while false | x | p end"
_IN = "@__sortBy_input__"
_SORTED = (
    f"for #unused in [] | {_IN} = r | while false | {_IN} "
    f"| {_IN}->@sortByAssociatedKeys(for x in {_IN} {_LIST}) end"
)
_ENTRY = "| @result = {} | while true | cel.@mapInsert(@result, p) | @result end"
_ENTRY_IF = (
    "| @result = {} | while true | _?_:_(p, cel.@mapInsert(@result, q), @result) | @result end"
)


@pytest.mark.parametrize(
    ("source", "tree"),
    [
        ("has(a.b.c)", "a.b.c?"),
        ("has(has(a.b))", "a.b?"),
        ("r.all(x, p)", f"for x in r {_ALL}"),
        ("r.exists(x, p)", f"for x in r {_EXISTS}"),
        ("r.exists_one(x, p)", f"for x in r {_ONE}"),
        ("r.map(x, p)", f"for x in r {_LIST}"),
        ("r.map(x, p, q)", f"for x in r {_LIST_IF}"),
        ("r.filter(x, p)", f"for x in r {_LIST_IF}".replace("[q]", "[x]")),
        ("r.all(k, v, p)", f"for k, v in r {_ALL}"),
        ("r.exists(k, v, p)", f"for k, v in r {_EXISTS}"),
        ("r.existsOne(k, v, p)", f"for k, v in r {_ONE}"),
        ("r.exists_one(k, v, p)", f"for k, v in r {_ONE}"),
        ("r.transformList(k, v, p)", f"for k, v in r {_LIST}"),
        ("r.transformList(k, v, p, q)", f"for k, v in r {_LIST_IF}"),
        ("r.transformMap(k, v, p)", f"for k, v in r {_MAP}"),
        ("r.transformMap(k, v, p, q)", f"for k, v in r {_MAP_IF}"),
        ("r.transformMapEntry(k, v, p)", f"for k, v in r {_ENTRY}"),
        ("r.transformMapEntry(k, v, p, q)", f"for k, v in r {_ENTRY_IF}"),
        ("r.all(.x, p)", f"for .x in r {_ALL}"),
        ("cel.bind(x, p, q)", "for #unused in [] | x = p | while false | x | q end"),
        ("a.optMap(x, p)", f"_?_:_(a->hasValue(), optional.of({_LET}), optional.none())"),
        ("a.optFlatMap(x, p)", f"_?_:_(a->hasValue(), {_LET}, optional.none())"),
        ("r.sortBy(x, p)", _SORTED),
    ],
)
def test_macro(source: str, tree: str) -> None:
    assert shown(parse(source).root) == tree


def test_the_target_of_opt_map_is_copied_whole() -> None:
    target = '{a: [b, ?c.d], "e": T{f: g.h(has(i.j)), ?k: 1}}.l.?m[?n].exists(o, -o)'
    root = parse(f"{target}.optMap(x, x)").root
    assert isinstance(root, Call)
    has_value, mapped, _ = root.args
    assert isinstance(has_value, Call)
    assert isinstance(mapped, Call)
    fold = mapped.args[0]
    assert isinstance(fold, Fold)
    value = fold.init
    assert isinstance(value, Call)
    assert has_value.target is not None
    assert value.target is not None
    assert shown(value.target) == shown(has_value.target) == shown(parse(target).root)
    ids = [node.id for node in nodes(root)]
    assert len(set(ids)) == len(ids)


@pytest.mark.parametrize(
    "source", [T, "[1].sortBy(x, -x).all(y, y.filter(z, has(z.a)).optMap(b, {b: [b]}).hasValue())"]
)
def test_every_node_has_an_identifier_and_a_place_of_its_own(source: str) -> None:
    parsed = parse(source)
    ids = [node.id for node in nodes(parsed.root)]
    assert len(set(ids)) == len(ids)
    assert set(ids) <= parsed.positions.keys()
    assert all(0 <= at < len(source) for at in parsed.positions.values())


@pytest.mark.parametrize(
    ("source", "places"),
    [
        ("a.b", [("Select", 1), ("Ident", 0)]),
        (".a", [("Ident", 1)]),
        ("a + b", [("Call", 2), ("Ident", 0), ("Ident", 4)]),
        ("!!! a", [("Call", 0), ("Ident", 4)]),
        ("- 1", [("Const", 0)]),
        ("---1", [("Call", 0), ("Const", 3)]),
        ("a.f(b)", [("Call", 3), ("Ident", 0), ("Ident", 4)]),
        ("f(b)", [("Call", 1), ("Ident", 2)]),
        ("a[?b]", [("Call", 1), ("Ident", 0), ("Ident", 3)]),
        ("a.?`b`", [("Call", 1), ("Ident", 0), ("Const", 3)]),
        ("a ? b : c", [("Call", 2), ("Ident", 0), ("Ident", 4), ("Ident", 8)]),
        (" [a]", [("ListNode", 1), ("Ident", 2)]),
        ("{a: b}", [("MapNode", 0), ("Ident", 1), ("Ident", 4)]),
        (".a.T{b: c}", [("StructNode", 4), ("Ident", 8)]),
        ("has(a.b)", [("Select", 3), ("Ident", 4)]),
        ('"\U0001f600" +\n\r\n x', [("Call", 4), ("Const", 0), ("Ident", 9)]),
        ("a&&b||c", [("Call", 4), ("Call", 1), ("Ident", 0), ("Ident", 3), ("Ident", 6)]),
    ],
)
def test_places(source: str, places: list[tuple[str, int]]) -> None:
    parsed = parse(source)

    def walk(node: Node) -> Iterator[tuple[str, int]]:
        yield type(node).__name__, parsed.positions[node.id]
        for child in children(node):
            yield from walk(child)

    assert list(walk(parsed.root)) == places


def test_a_macro_and_its_nodes_have_the_offset_of_its_bracket() -> None:
    parsed = parse("  r.filter(x, p)")
    added = [node for node in nodes(parsed.root) if not isinstance(node, Ident)]
    assert {parsed.positions[node.id] for node in added} == {10}


def test_entries_and_fields_have_the_offset_of_their_colon() -> None:
    parsed = parse("{a : T{b : c}}")
    assert isinstance(parsed.root, MapNode)
    (entry,) = parsed.root.entries
    assert isinstance(entry.value, StructNode)
    (init,) = entry.value.fields
    assert (parsed.positions[entry.id], parsed.positions[init.id]) == (3, 9)


# --- literals ---


@pytest.mark.parametrize(
    ("source", "value"),
    [
        ("0", 0),
        ("007", 7),
        ("0" * 6000 + "1", 1),
        ("0x1F", 31),
        ("-0x8000000000000000", -(2**63)),
        ("-9223372036854775808", -(2**63)),
        ("9223372036854775807", 2**63 - 1),
        ("1u", Uint(1)),
        ("0xFfU", Uint(255)),
        ("18446744073709551615u", Uint(2**64 - 1)),
        ("1.5", 1.5),
        (".5e+1", 5.0),
        ("1E3", 1000.0),
        ("1e-999", 0.0),
        ("1.7976931348623157e308", 1.7976931348623157e308),
        ("true", True),
        ("false", False),
        ("null", None),
        ('""', ""),
        ("'a\"b'", 'a"b'),
        (r'"\a\b\f\n\r\t\v\\\'\"\?\`"', "\a\b\f\n\r\t\v\\'\"?`"),
        (r'"\x41\X61\101\u00e9\U0001F600\377"', "AaAé😀ÿ"),
        ("'''a'b''c\\''''", "a'b''c'"),
        ('"""a\n"b\r\nc\rd"""', 'a\n"b\nc\nd'),
        ('""""""', ""),
        (r'r"\q"', r"\q"),
        ("R'''a\\'''", "a\\"),
        ('"\\\\\\""', '\\"'),
        ("b'é\\xff\\377\\n'", b"\xc3\xa9\xff\xff\n"),
        ("bR'\\xff'", rb"\xff"),
        ('B"""a\r\n\\\\"""', b"a\n\\"),
        ("'\ud800'", "\ufffd"),
    ],
)
def test_literal(source: str, value: Any) -> None:
    root = parse(source).root
    assert isinstance(root, Const)
    assert root.value == value
    assert type(root.value) is type(value)


@pytest.mark.parametrize(
    ("source", "at", "text"),
    [
        ("9223372036854775808", 0, "between -9223372036854775808 and 9223372036854775807"),
        ("1 + -9223372036854775809", 4, "between -9223372036854775808"),
        ("--9223372036854775808", 2, "between -9223372036854775808"),
        ("9" * 6000, 0, "between -9223372036854775808"),
        ("0x8000000000000000", 0, "between -9223372036854775808"),
        ("18446744073709551616u", 0, "larger than 18446744073709551615"),
        ("1 < -1e309", 4, "too large for a double"),
        (r"'\ud800'", 0, r"\ud800 is not a valid"),
        (r"a + '\U00110000'", 4, r"\U00110000 is not a valid"),
        (r"b'\u0041'", 0, r"\u0041 is not allowed in bytes"),
    ],
)
def test_invalid_literals(source: str, at: int, text: str) -> None:
    ((offset, said),) = issues(source)
    assert offset == at
    assert text in said


def test_all_invalid_literals_are_reported() -> None:
    found = issues("[99999999999999999999, 1e999, while, '\\ud800'.all(1, x)]")
    assert [at for at, _ in found] == [1, 23, 30, 37, 50]


@pytest.mark.parametrize(
    ("source", "tokens"),
    [
        ("1.", ["1", "."]),
        ("1.e5", ["1", ".", "e5"]),
        ("1..5", ["1", ".", ".5"]),
        ("1.5.5", ["1.5", ".5"]),
        ("1e", ["1", "e"]),
        ("1.5u", ["1.5", "u"]),
        ("0x", ["0", "x"]),
        ("0X1", ["0", "X1"]),
        ("0xfuz", ["0xfu", "z"]),
        ("a.5", ["a", ".5"]),
        ("in1 in", ["in1", "in"]),
        ('rb"x"', ["rb", '"x"']),
        ('br"\\"', ['br"\\"']),
        ('"""a""""""b"', ['"""a"""', '""', '"b"']),
        ("a<=b<c", ["a", "<=", "b", "<", "c"]),
        ("`a b`.c", ["`a b`", ".", "c"]),
        ("a//b\n/c", ["a", "/", "c"]),
    ],
)
def test_the_longest_text_is_a_token(source: str, tokens: list[str]) -> None:
    *found, last = lexer.tokenize(source)
    assert [text for _, text, _ in found] == tokens
    assert last == (lexer.END, "", len(source))


# --- errors ---


@pytest.mark.parametrize(
    ("source", "at", "text"),
    [
        ("", 0, "unexpected end of expression, expected an expression"),
        ("  // nothing\n", 13, "unexpected end of expression, expected an expression"),
        ("a b", 2, "unexpected 'b', expected an operator or end of expression"),
        ("a +", 3, "unexpected end of expression, expected an expression"),
        ("(a", 2, "unexpected end of expression, expected an operator or ')'"),
        ("(a]", 2, "unexpected ']', expected an operator or ')'"),
        ("a)", 1, "unexpected ')', expected an operator or end of expression"),
        ("()", 1, "unexpected ')', expected an expression"),
        ("f(a,)", 4, "unexpected ')', expected an expression"),
        ("f(?a)", 2, "unexpected '?', expected an expression"),
        ("f(a b)", 4, "unexpected 'b', expected an operator, ',' or ')'"),
        ("f(a]", 3, "unexpected ']', expected an operator, ',' or ')'"),
        ("a(b)(c)", 4, "unexpected '(', expected an operator or end of expression"),
        ("a[b", 3, "unexpected end of expression, expected an operator or ']'"),
        ("a[b, c]", 3, "unexpected ',', expected an operator or ']'"),
        ("a[]", 2, "unexpected ']', expected an expression"),
        ("[a b]", 3, "unexpected 'b', expected an operator, ',' or ']'"),
        ("[a)", 2, "unexpected ')', expected an operator, ',' or ']'"),
        ("[,a]", 2, "unexpected 'a', expected ']'"),
        ("[a,,]", 3, "unexpected ',', expected an expression"),
        ("{a,}", 2, "unexpected ',', expected an operator or ':'"),
        ("[?]", 2, "unexpected ']', expected an expression"),
        ("[a ? b,]", 6, "unexpected ',', expected an operator or ':'"),
        ("{a}", 2, "unexpected '}', expected an operator or ':'"),
        ("{a: b: c}", 5, "unexpected ':', expected an operator, ',' or '}'"),
        ("{a: ?b}", 4, "unexpected '?', expected an expression"),
        ("{,a}", 2, "unexpected 'a', expected '}'"),
        ("T{1: 2}", 2, "unexpected '1', expected a field name"),
        ("T{in: 2}", 2, "unexpected 'in', expected a field name"),
        ("T{a}", 3, "unexpected '}', expected ':'"),
        ("T{a: 1 2}", 7, "unexpected '2', expected an operator, ',' or '}'"),
        ("(a).T{}", 5, "unexpected '{', expected an operator or end of expression"),
        ("a.`b`{}", 5, "unexpected '{', expected an operator or end of expression"),
        ("a.", 2, "unexpected end of expression, expected a field name"),
        ("a.in", 2, "unexpected 'in', expected a field name"),
        ("a.true", 2, "unexpected 'true', expected a field name"),
        ("a.1", 1, "unexpected '.1', expected an operator or end of expression"),
        ("a.`b`(c)", 5, "unexpected '(', expected an operator or end of expression"),
        ("a.?b(c)", 4, "unexpected '(', expected an operator or end of expression"),
        (".1.a.(b)", 5, "unexpected '(', expected a field name"),
        (".(a)", 1, "unexpected '(', expected an identifier"),
        (".`a`", 1, "unexpected '`a`', expected an identifier"),
        ("`a`", 0, "unexpected '`a`', expected an expression"),
        ("in", 0, "unexpected 'in', expected an expression"),
        ("a ? b", 5, "unexpected end of expression, expected an operator or ':'"),
        ("a ? b ? c : d : e", 6, "unexpected '?', expected an operator or ':'"),
        ("a ? b : c : d", 10, "unexpected ':', expected an operator or end of expression"),
        ("[a ? b]", 6, "unexpected ']', expected an operator or ':'"),
        ("!-a", 2, "unexpected 'a', expected a number"),
        ("!-1u", 2, "unexpected '1u', expected a number"),
        ("!--1", 2, "unexpected '-', expected a number"),
        ("-!a", 1, "unexpected '!', expected an expression"),
        ("+1", 0, "unexpected '+', expected an expression"),
        ("a & b", 2, "unexpected '&'; use &&"),
        ("a = b", 2, "unexpected '='; use =="),
        ("a | b", 2, "unexpected '|'; use ||"),
        ("a;b", 1, "unexpected ';'"),
        ("\u00e9", 0, "unexpected 'é'"),
        ("a\u00a0+ b", 1, r"unexpected '\xa0'"),
        ("a == 'b", 5, "unterminated string"),
        ("'a\nb'", 0, "unterminated string"),
        ("'''a", 2, "unterminated string"),
        (r"'a\qb'", 0, r"invalid escape sequence in string: \q"),
        (r"'\400'", 0, r"invalid escape sequence in string: \4"),
        (r"'\u12'", 0, r"invalid escape sequence in string: \u"),
        ("a.`b", 2, "a quoted field name consists of letters, digits, spaces and _ . - /"),
        ("a.`é`", 2, "a quoted field name consists of letters, digits, spaces and _ . - /"),
        ("for", 0, "for is a reserved identifier"),
        ("1 + .if", 4, "if is a reserved identifier"),
        ("while(1)", 0, "while is a reserved identifier"),
        ("has(a)", 4, "has() needs a field selection such as has(a.b)"),
        ("has(a.?b)", 5, "has() needs a field selection such as has(a.b)"),
        ("has(a[b])", 5, "has() needs a field selection such as has(a.b)"),
        ("r.all(a.b, p)", 7, "macro variable must be a simple identifier"),
        ("r.map(1, p)", 6, "macro variable must be a simple identifier"),
        ("r.filter(__result__, p)", 9, "macro variable cannot be named __result__"),
        ("r.all(x, x, p)", 9, "macro variables must have different names: x"),
        ("r.all(x, 'y', p)", 9, "macro variable must be a simple identifier"),
        ("r.exists(x, __result__, p)", 12, "macro variable cannot be named __result__"),
        ("cel.bind(1, p, q)", 9, "macro variable must be a simple identifier"),
        ("a.optMap(x + y, p)", 11, "macro variable must be a simple identifier"),
        ("a.optFlatMap(f(), p)", 14, "macro variable must be a simple identifier"),
        ("1.sortBy(x, p)", 0, "sortBy() needs a list"),
        ("{}.sortBy(x, p)", 0, "sortBy() needs a list"),
        ("r.sortBy(1, p)", 9, "macro variable must be a simple identifier"),
    ],
)
def test_syntax_errors(source: str, at: int, text: str) -> None:
    assert issues(source) == [(at, text)]


def test_reserved_names_are_those_of_the_language() -> None:
    for name in RESERVED:
        assert issues(name) == [(0, f"{name} is a reserved identifier")]
        assert shown(parse(f"a.{name}").root) == f"a.{name}"


def test_a_syntax_error_hides_neither_earlier_issues_nor_a_later_invalid_token() -> None:
    assert [at for at, _ in issues("for + 1 2 + #")] == [0, 8, 12]
    assert [at for at, _ in issues("if a")] == [0, 3]


def test_issues_are_shown_with_their_line() -> None:
    with pytest.raises(CompileError) as caught:
        parse("a &&\n  b +* c")
    assert str(caught.value) == (
        "2:6: unexpected '*', expected an expression\n |   b +* c\n | .....^"
    )


# --- limits ---

_NESTED: dict[str, tuple[int, Callable[[int], str]]] = {
    "parentheses": (249, lambda n: "(" * n + "1" + ")" * n),
    "lists": (249, lambda n: "[" * n + "1" + "]" * n),
    "maps": (249, lambda n: "{1:" * n + "1" + "}" * n),
    "keys": (249, lambda n: "{" * n + "1" + ":1}" * n),
    "objects": (249, lambda n: "T{a:" * n + "1" + "}" * n),
    "calls": (249, lambda n: "f(" * n + "1" + ")" * n),
    "member calls": (249, lambda n: "a.f(" * n + "1" + ")" * n),
    "chained calls": (250, lambda n: "a" + ".f()" * n),
    "members": (250, lambda n: "a" + ".b" * n),
    "optional members": (250, lambda n: "a" + ".?b" * n),
    "indexes": (250, lambda n: "a" + "[1]" * n),
    "indexes in indexes": (249, lambda n: "a[" * n + "1" + "]" * n),
    "alternatives": (249, lambda n: "true?1:" * n + "1"),
    "choices": (249, lambda n: "true?(" * n + "1" + "):1" * n),
    "conditions": (248, lambda n: "(" * n + "true" + "?true:true)" * n),
    "negations": (249, lambda n: "!(" * n + "true" + ")" * n),
    "and": (249, lambda n: "true&&(" * n + "true" + ")" * n),
    "comparisons": (250, lambda n: "1" + "==1" * n),
    "comparisons on the right": (124, lambda n: "1==(" * n + "1" + ")" * n),
    "sums": (250, lambda n: "1" + "+1" * n),
    "sums on the left": (248, lambda n: "(" * n + "1" + "+1)" * n),
    "sums on the right": (124, lambda n: "1+(" * n + "1" + ")" * n),
    "sums of products": (83, lambda n: "1+1*(" * n + "1" + ")" * n),
    "compared sums of products": (83, lambda n: "1==1+1*(" * n + "1" + ")" * n),
    "has": (249, lambda n: "has(" * n + "a.b" + ")" * n),
    "all": (249, lambda n: "[1].all(x," * n + "true" + ")" * n),
    "bind": (249, lambda n: "cel.bind(x,1," * n + "x" + ")" * n),
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", _NESTED)
def test_the_deepest_of_each_kind(kind: str) -> None:
    most, make = _NESTED[kind]
    parse(make(most))
    for more in (most + 1, 4000):
        ((at, text),) = issues(make(more))
        assert text == "expression is nested deeper than 250 levels"
        assert 0 < at < len(make(more))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("!" * 99_998 + "a", 1),
        ("-" * 99_999 + "a", 2),
        ("a" + "&&a" * 33_000, 66_001),
        ("a" + "||a" * 33_000, 66_001),
        ("[" + "1," * 49_000 + "]", 49_001),
        ("{" + "1:1," * 24_000 + "}", 48_001),
        ("f(" + "1," * 49_000 + "1)", 49_002),
        ("a" + ".b" * 49_000 + "{}", 1),
        ("1" + " " * 99_999, 1),
        ("1//" + "/" * 99_000, 1),
        ("'" + "\\n" * 49_000 + "'", 1),
    ],
    ids=["not", "minus", "and", "or", "list", "map", "call", "type", "blanks", "comment", "string"],
)
def test_long_expressions_are_not_deep(source: str, count: int) -> None:
    assert sum(1 for _ in nodes(parse(source).root)) == count


_HIGH = "a" + ".b" * 250  # as high as can be
_LESS = "a" + ".b" * 249


@pytest.mark.parametrize(
    "source",
    [
        *[
            _HIGH,
            f"f({_HIGH})",
            f"f(1, {_HIGH}, 2)",
            f"!{_HIGH}",
            f"-{_HIGH}",
            f"[{_HIGH}, ?{_HIGH}]",
        ],
        *[f"{{{_HIGH}: {_HIGH}}}", f"T{{a: {_HIGH}}}", f"{_HIGH} && {_HIGH} || a && {_HIGH}"],
        *[
            f"(!{_LESS}).b",
            f"(-{_LESS}).b",
            f"({_LESS} && {_LESS}).b",
            f"[{_LESS}][0]",
            f"f([{{1: !f({_HIGH})}}])",
            f"({_HIGH})",
            "[" + "a?b:c," * 300 + "]",
            f"{_HIGH}.b{{}}",
        ],
    ],
)
def test_nodes_that_do_not_count_as_height(source: str) -> None:
    parse(source)


@pytest.mark.parametrize(
    "source",
    [
        *[f"{_HIGH}.b", f"{_HIGH}[0]", f"a[{_HIGH}]", f"{_HIGH}.f()", f"a.f(1, {_HIGH}, 2)"],
        *[
            f"{_HIGH} + 1",
            f"1 < {_HIGH}",
            f"{_HIGH} ? 1 : 2",
            f"a ? {_HIGH} : 2",
            f"a ? 1 : {_HIGH}",
        ],
        *[f"f({_HIGH}, 1).b", f"[{_HIGH}, 1].b", f"{{{_HIGH}: 1, 2: 3}}.b", f"T{{a: {_HIGH}}}.b"],
        *[f"({_HIGH} && b).b", f"(b || {_HIGH}).b", f"(!{_HIGH}).b", f"has({_HIGH}.b)"],
        *[f"[].map(x, {_HIGH})", f"{_HIGH}.optMap(x, x)"],
    ],
)
def test_nodes_that_count_as_height(source: str) -> None:
    ((_, text),) = issues(source)
    assert text == "expression is nested deeper than 250 levels"


def _deep_in_the_stack(work: Callable[[], object], room: int) -> None:
    """Does the work where Python has few frames left."""

    def down(levels: int) -> None:
        if levels:
            down(levels - 1)
        else:
            work()

    down(sys.getrecursionlimit() - len(inspect.stack(0)) - room)


@pytest.mark.slow
@pytest.mark.parametrize("kind", _NESTED)
def test_deep_expressions_take_no_room_on_the_stack(kind: str) -> None:
    most, make = _NESTED[kind]
    limit = sys.getrecursionlimit()
    _deep_in_the_stack(lambda: parse(make(most)), room=40)
    _deep_in_the_stack(lambda: parse(make(30) + ".optMap(x, x)"), room=40)
    assert sys.getrecursionlimit() == limit


@pytest.mark.slow
@pytest.mark.parametrize(
    "source",
    [
        "(" * 100_000,
        "[?" * 50_000,
        "a{b:" * 25_000,
        "a?" * 50_000,
        "a?b:" * 25_000,
        "'" * 99_999,
        "'" + "\\n" * 49_999,
        "'''\"\"\"" * 16_666,
        'r"""' + '"\\' * 49_000,
        "`" + "a" * 99_999,
        "1" * 100_000,
        "0x" + "f" * 99_998,
        "1e" + "9" * 99_998,
        "a" + ".b" * 49_999,
        "1 " * 50_000,
        "[" + "9" * 20 + ",a" * 40_000,
        "x" * (MAX_CODE_POINTS + 1),
        "\U0001f600" * 100_000,
        "a" + ".optMap(x,x)" * 240,
        "[" + "1," * 9_000 + "].optMap(x,x)" + ".optMap(x,x)" * 20,
    ],
    ids=lambda source: source[:6],
)
def test_hostile_expressions_are_rejected_quickly(source: str) -> None:
    begin = time.process_time()
    assert issues(source)
    assert time.process_time() - begin < 10


def test_long_texts_are_not_parsed() -> None:
    parse("x" * MAX_CODE_POINTS)
    with pytest.raises(CompileError) as caught:
        parse("x" * (MAX_CODE_POINTS + 1))
    assert "100001 characters" in str(caught.value)
    assert len(str(caught.value)) < 300


@pytest.mark.slow
def test_macros_do_not_multiply_the_tree_without_end() -> None:
    parse("a" + ".optMap(x, x)" * 10)
    parse("[" + f"{'a' + '.optMap(x, x)' * 9}, " * 10 + "]")
    for source in ("a" + ".optMap(x, x)" * 30, "[" + f"{'a' + '.optMap(x, x)' * 9}, " * 40 + "]"):
        ((at, text),) = issues(source)
        assert text == f"macros in this expression copy more than {MAX_COPIES} nodes"
        assert at > 100


def test_parsing_ends_after_a_hundred_issues() -> None:
    assert len(issues("[" + "for," * 300 + "]")) == 100


@pytest.mark.slow
def test_a_selector_takes_less_time_than_the_parse_tree_of_cel_python():
    def seconds(read):
        begin = time.process_time()
        for _ in range(20):
            read(T)
        return time.process_time() - begin

    theirs = celpy.CELParser().parse
    assert min(seconds(parse) / seconds(theirs) for _ in range(5)) < 1


@pytest.mark.parametrize("source", ["sets.contains([1], [1])", "1 +", "1 + true"])
def test_equal_texts_are_parsed_once(source, monkeypatch):
    def counted(text):
        texts.append(text)
        return parse(text)

    texts = []
    source += " // of this test alone"
    monkeypatch.setattr(compiler, "parse", counted)
    for compile_text in (compile_selector, compile_derived, compile_selector):
        with contextlib.suppress(CompileError):
            compile_text(source)
    assert texts == [source]


def test_checking_leaves_the_kept_tree_as_it_was_parsed():
    source = "[{1: sets.contains([1], [1])}].all(x, type(x) != net.IP && .device.driver != '')"
    compile_selector(source)
    assert shown(compiler._parse_once(source).root) == shown(parse(source).root)


def test_a_vendor_can_use_cel_python_beside_us():
    code = """
import celpy
from dra_core.cel import compile_selector
compile_selector("true")
environment = celpy.Environment(runner_class=celpy.CompiledRunner)
assert environment.program(environment.compile("1 + 2")).evaluate({}) == 3
compile_selector("false")
"""
    subprocess.run([sys.executable, "-c", code], check=True)

"""Parses a CEL expression to a syntax tree, and expands macros such as ``exists``.

The syntax is that of cel-go 0.29.2, the CEL library of Kubernetes. The parser is not recursive: it
keeps unfinished brackets, calls and ``?:`` on a stack. It stops at the first unexpected token, and
reports it together with all invalid literals, identifiers and macro arguments before it.

Errors have the same positions as in Kubernetes: a call or macro is located at its opening bracket,
a field at the dot, a map entry at the colon, and anything else at its first character.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from dra_core.cel.errors import CompileError, Issue
from dra_core.cel.syntax import literals
from dra_core.cel.syntax.builder import Builder
from dra_core.cel.syntax.frames import (
    Arguments,
    Else,
    Entries,
    Fields,
    Group,
    Index,
    Items,
    Then,
    Whole,
)
from dra_core.cel.syntax.lexer import DOUBLE, END, INT, NAME, QUOTED, STRING, Token
from dra_core.cel.syntax.operands import AND, OR, PRODUCT, RELATION, SUM, UNARY
from dra_core.cel.syntax.state import ParserState
from dra_core.cel.syntax.tree import Call, Const, Ident, Node, Parsed, Select

#: The limit of cel-go. The limit of the API, ``MAX_LENGTH``, is lower and counts bytes.
MAX_CODE_POINTS: Final = 100_000

#: Identifiers that can only be names of fields and member functions.
RESERVED: Final = frozenset(
    {"as", "break", "const", "continue", "else", "for", "function", "if", "import", "let", "loop"}
    | {"package", "namespace", "return", "var", "void", "while"}
)

#: Handles a token, given its text and its offset. The result is that of ``Frame.end``.
_Handler = Callable[[ParserState, str, int], bool | None]

_SURROGATES: Final = re.compile("[\ud800-\udfff]")


def parse(source: str) -> Parsed:
    """Parses a CEL expression. Raises ``CompileError`` with all syntax errors found.

    An unpaired UTF-16 surrogate is read as U+FFFD, as the API server does when it decodes JSON.
    """
    if len(source) > MAX_CODE_POINTS:
        text = f"expression has {len(source)} characters, at most {MAX_CODE_POINTS} are allowed"
        raise CompileError(source[:80], (Issue(0, text),))
    if not source.isascii():
        source = _SURROGATES.sub("\ufffd", source)
    builder = Builder(source)
    root = _read(ParserState(builder, Whole()))
    if builder.issues:
        builder.raise_issues()
    return Parsed(source, root, builder.positions())


def _read(state: ParserState) -> Node:
    read: bool | None = False
    while read is not None:
        kind, text, at = state.next()
        handle = (_AFTER_VALUE if read else _VALUES).get(kind)
        if handle is None:
            state.unexpected(state.frames[-1].expected if read else "an expression")
        read = handle(state, text, at)
    return state.operands.nodes.pop()[0]


# Tokens that can start an operand.


def _name(state: ParserState, text: str, at: int) -> bool:
    return _named(state, text, text, at, at)


def _leading_dot(state: ParserState, _text: str, dot: int) -> bool:
    kind, text, at = state.next()
    if kind != NAME:
        state.unexpected("an identifier")
    return _named(state, "." + text, text, at, dot)


def _named(state: ParserState, full: str, name: str, at: int, start: int) -> bool:
    following, _, opened = state.tokens[state.index]
    if state.braces and (following in ("{", ".")):
        found = _type_name(state, full)
        if found is not None:
            return found.begin(state)
    builder = state.builder
    refused = None
    if name in RESERVED:
        refused = builder.add_issue(start, f"{name} is a reserved identifier")
    if following == "(":
        state.index += 1
        return Arguments(full, opened).begin(state)
    state.operands.nodes.append((refused or Ident(builder.new_id(at), full), 0))
    return True


def _type_name(state: ParserState, first: str) -> Fields | None:
    tokens = state.tokens
    index = state.index
    parts = [first]
    while tokens[index][0] == "." and tokens[index + 1][0] == NAME:
        parts.append(tokens[index + 1][1])
        index += 2
    kind, _, at = tokens[index]
    if kind != "{":
        return None
    state.index = index + 1
    return Fields(".".join(parts), at)


def _string(state: ParserState, text: str, at: int) -> bool:
    builder = state.builder
    node: Node
    try:
        node = Const(builder.new_id(at), literals.string(text))
    except ValueError as error:
        node = builder.add_issue(at, str(error))
    state.operands.nodes.append((node, 0))
    return True


def _int(state: ParserState, text: str, at: int) -> bool:
    return _number(state, INT, text, at)


def _double(state: ParserState, text: str, at: int) -> bool:
    return _number(state, DOUBLE, text, at)


def _number(state: ParserState, kind: str, text: str, at: int, *, negative: bool = False) -> bool:
    builder = state.builder
    read = literals.integer if kind == INT else literals.double
    node: Node
    try:
        node = Const(builder.new_id(at), read(text, negative=negative))
    except ValueError as error:
        node = builder.add_issue(at, str(error))
    state.operands.nodes.append((node, 0))
    return True


def _constant(value: bool | None) -> _Handler:
    def handle(state: ParserState, _text: str, at: int) -> bool:
        state.operands.nodes.append((Const(state.builder.new_id(at), value), 0))
        return True

    return handle


def _is_signed(token: Token) -> bool:
    kind, text, _ = token
    return kind == DOUBLE or (kind == INT and text[-1] not in "uU")


def _not(state: ParserState, _text: str, at: int) -> bool:
    count = 1
    while state.skip("!"):
        count += 1
    if count % 2:
        state.operands.operators.append((UNARY, "!_", at, []))
    sign = state.tokens[state.index][2]
    if not state.skip("-"):
        return False
    token = state.next()
    if not _is_signed(token):
        state.unexpected("a number")
    return _number(state, token[0], token[1], sign, negative=True)


def _minus(state: ParserState, _text: str, at: int) -> bool:
    count = 1
    while state.skip("-"):
        count += 1
    token = state.tokens[state.index]
    if count == 1 and _is_signed(token):
        state.index += 1
        return _number(state, token[0], token[1], at, negative=True)
    if state.skip("!"):
        state.unexpected("an expression")
    if count % 2:
        state.operands.operators.append((UNARY, "-_", at, []))
    return False


def _group(state: ParserState, _text: str, at: int) -> bool:
    state.open(Group(), at)
    return False


def _list(state: ParserState, _text: str, at: int) -> bool:
    return Items(at).begin(state)


def _map(state: ParserState, _text: str, at: int) -> bool:
    return Entries(at).begin(state)


# Tokens that can follow an operand.


def _dot(state: ParserState, _text: str, dot: int) -> bool:
    optional = state.skip("?")
    kind, name, at = state.next()
    if kind == QUOTED:
        name = name[1:-1]
    elif kind != NAME:
        state.unexpected("a field name")
    operands, builder = state.operands, state.builder
    target, height = operands.nodes.pop()
    if optional:
        field = Const(builder.new_id(at), name)
        operands.push_nested(Call(builder.new_id(dot), "_?._", [target, field]), height, dot)
    elif kind == NAME and state.tokens[state.index][0] == "(":
        opened = state.next()[2]
        return Arguments(name, opened, target=target, height=height).begin(state)
    else:
        operands.push_nested(Select(builder.new_id(dot), target, name), height, dot)
    return True


def _index(state: ParserState, _text: str, at: int) -> bool:
    state.open(Index(state, at), at)
    return False


def _question(state: ParserState, _text: str, at: int) -> bool:
    state.operands.reduce(OR)
    if isinstance(state.frames[-1], Then):
        state.unexpected(Then.expected)
    state.frames.append(Then(at))
    return False


def _binary(strength: int, function: str) -> _Handler:
    def handle(state: ParserState, _text: str, at: int) -> bool:
        state.operands.binary(strength, function, at)
        return False

    return handle


def _logical(strength: int, function: str) -> _Handler:
    def handle(state: ParserState, _text: str, at: int) -> bool:
        state.operands.logical(strength, function, at)
        return False

    return handle


def _ending(state: ParserState, text: str, _at: int) -> bool | None:
    state.operands.reduce(OR)
    frames = state.frames
    while isinstance(frame := frames[-1], Else):
        frames.pop()
        frame.finish(state)
    return frame.end(state, text)


_VALUES: Final[dict[str, _Handler]] = {
    NAME: _name,
    INT: _int,
    DOUBLE: _double,
    STRING: _string,
    "true": _constant(value=True),
    "false": _constant(value=False),
    "null": _constant(value=None),
    ".": _leading_dot,
    "!": _not,
    "-": _minus,
    "(": _group,
    "[": _list,
    "{": _map,
}
_AFTER_VALUE: Final[dict[str, _Handler]] = {
    ".": _dot,
    "[": _index,
    "?": _question,
    "||": _logical(OR, "_||_"),
    "&&": _logical(AND, "_&&_"),
    **{sign: _binary(RELATION, f"_{sign}_") for sign in ("<", "<=", ">", ">=", "==", "!=")},
    "in": _binary(RELATION, "@in"),
    "+": _binary(SUM, "_+_"),
    "-": _binary(SUM, "_-_"),
    **{sign: _binary(PRODUCT, f"_{sign}_") for sign in "*/%"},
    **dict.fromkeys((")", "]", "}", ",", ":", END), _ending),
}

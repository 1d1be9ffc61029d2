"""Adapts the tokens of Kubernetes' CEL to the grammar of cel-python, and words syntax errors.

That grammar lacks optional values (``a.?b``, ``[?a]``), quoted fields and trailing commas, so these
are hidden from it. It allows ``-!a``, ``!-a`` and ``f(){}``, so these are refused here.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NoReturn

from dra_core.cel.syntax import lexer
from dra_core.cel.syntax.builder import Builder
from dra_core.cel.syntax.grammar import TYPES, Parser, Terminal
from dra_core.cel.syntax.lexer import DOUBLE, END, INT, INVALID, LITERALS, NAME, QUOTED
from dra_core.cel.syntax.nesting import Nesting

#: Further kinds of tokens: the whole name in ``a.b.Type{}``, a field that cannot be called because
#: it is quoted or optional, and the dot in ``.name``.
TYPE_NAME: Final = "type name"
_FIELD: Final = "field"
_LEADING_DOT: Final = "leading dot"

_CLOSERS: Final = {"(": ")", "[": "]", "{": "}"}
_ENDS_VALUE: Final = frozenset({*LITERALS, NAME, TYPE_NAME, _FIELD, ")", "]", "}"})
#: What a bracket opens after a value, and elsewhere.
_SUFFIXES: Final = {"(": "call", "[": "index", "{": "object"}
_OPERANDS: Final = {"(": "group", "[": "list", "{": "map"}
_CONTAINERS: Final = ("list", "map", "object")
_EXPECTED_AFTER_VALUE: Final = {
    "whole": "an operator or end of expression",
    "group": "an operator or ')'",
    "call": "an operator, ',' or ')'",
    "index": "an operator or ']'",
    "list": "an operator, ',' or ']'",
    "map": "an operator, ',' or '}'",
    "object": "an operator, ',' or '}'",
}


@dataclass(slots=True)
class _Bracket:
    kind: str
    closer: str
    #: Whether the colon of an entry, or that of a ``?:``, has yet to come.
    in_key: bool = False
    in_then_branch: bool = False

    @property
    def needs_colon(self) -> bool:
        return self.in_key or self.in_then_branch


class Feeder:
    """Gives the tokens of one expression to the parser."""

    def __init__(self, builder: Builder, nesting: Nesting, parser: Parser) -> None:
        self._builder = builder
        self._nesting = nesting
        self._parser = parser
        self._tokens = lexer.tokenize(builder.source)
        #: The index of the next token.
        self._index = 0
        self._previous = Terminal("", "", "", 0)
        self._brackets = [_Bracket("whole", END)]

    def run(self) -> None:
        """Raises ``CompileError`` at the first unexpected token."""
        kind, _, at = self._tokens[-1]
        if kind == INVALID:
            self._builder.issues.append(lexer.issue_at(self._builder.source, at))
        while self._previous.kind != END:
            token = self._take()
            if self._previous.kind in _ENDS_VALUE:
                if token.kind == "," and self._is_at_end_of_container():
                    continue
                self._check_suffix(token)
            elif self._previous.optional and token.kind == self._brackets[-1].closer:
                self._refuse(token)
            elif self._expects_field():
                self._adapt_field(token)
            elif self._previous.kind != _LEADING_DOT:
                token = self._adapted_operand(token)
            if not self._parser.feed(token):
                self._refuse(token)
            self._track(token)
            self._previous = token

    def _take(self) -> Terminal:
        kind, text, at = self._tokens[self._index]
        self._index += 1
        return Terminal(TYPES.get(kind, ""), kind, text, at)

    def _peek(self, distance: int = 0) -> str:
        return self._tokens[self._index + distance][0]

    def _skip(self, kind: str) -> bool:
        if self._peek() != kind:
            return False
        self._index += 1
        return True

    # Before the parser gets a token.

    def _is_at_end_of_container(self) -> bool:
        bracket = self._brackets[-1]
        if bracket.kind not in _CONTAINERS or bracket.needs_colon:
            return False
        return self._peek() == bracket.closer

    def _check_suffix(self, token: Terminal) -> None:
        if token.kind == "(" and self._previous.kind == _FIELD:
            self._refuse(token)
        if token.kind == "{" and self._previous.kind != TYPE_NAME:
            self._refuse(token)

    def _expects_field(self) -> bool:
        bracket = self._brackets[-1]
        return self._previous.kind == "." or (bracket.kind == "object" and bracket.in_key)

    def _adapt_field(self, token: Terminal) -> None:
        if token.kind == QUOTED or (token.kind == NAME and self._previous.optional):
            token.type = TYPES[NAME]
            token.kind = _FIELD
            token.text = token.text.strip("`")

    def _adapted_operand(self, token: Terminal) -> Terminal:
        if token.kind in ("!", "-"):
            return self._joined_signs(token)
        if token.kind == ".":
            token.kind = _LEADING_DOT
        if token.kind == NAME or (token.kind == _LEADING_DOT and self._peek() == NAME):
            return self._type_name(token) or token
        return token

    def _joined_signs(self, sign: Terminal) -> Terminal:
        """Returns one token for a negative number, and for a row of equal signs like ``!!!``."""
        kind, text, _ = self._tokens[self._index]
        has_signed_type = kind == DOUBLE or (kind == INT and text[-1] not in "uU")
        if sign.kind == "-" and has_signed_type:
            self._index += 1
            return Terminal(TYPES[kind], kind, f"-{text}", sign.at)
        if sign.kind == "-" and self._previous.kind == "!":
            self._refuse(self._take(), "a number")
        count = 1
        while self._skip(sign.kind):
            count += 1
        if self._peek() == "!":
            self._refuse(self._take())
        sign.text *= count
        return sign

    def _type_name(self, first: Terminal) -> Terminal | None:
        """Returns one token for the name in ``a.b.Type{``, whose dots select no fields."""
        further = 0 if first.kind == NAME else 1
        while self._peek(further) == "." and self._peek(further + 1) == NAME:
            further += 2
        if self._peek(further) != "{":
            return None
        name = first.text + "".join(self._take().text for _ in range(further))
        return Terminal(TYPES[NAME], TYPE_NAME, name, first.at)

    # After the parser has accepted a token. No action has seen it yet.

    def _track(self, token: Terminal) -> None:
        bracket = self._brackets[-1]
        match token.kind:
            case ".":
                token.optional = self._skip("?")
            case "(" | "[" | "{":
                self._open(token)
            case ")" | "]" | "}":
                self._brackets.pop()
                self._nesting.brackets -= 1
            case "," if bracket.kind in _CONTAINERS:
                token.optional = self._skip("?")
                bracket.in_key = bracket.kind != "list"
            case "?":
                bracket.in_then_branch = True
            case ":" if bracket.in_then_branch:
                bracket.in_then_branch = False
                self._nesting.else_branches += 1
                self._nesting.check(token.at)
            case ":":
                bracket.in_key = False

    def _open(self, token: Terminal) -> None:
        kinds = _SUFFIXES if self._previous.kind in _ENDS_VALUE else _OPERANDS
        bracket = _Bracket(kinds[token.kind], _CLOSERS[token.kind], in_key=token.kind == "{")
        self._brackets.append(bracket)
        # Even an empty container may have a trailing comma.
        if bracket.kind in _CONTAINERS and self._skip(",") and self._peek() != bracket.closer:
            self._refuse(self._take(), f"'{bracket.closer}'")
        self._nesting.brackets += 1
        if self._peek() != bracket.closer:
            self._nesting.check(token.at)
        if token.kind != "(":
            token.optional = self._skip("?")

    # Syntax errors.

    def _refuse(self, token: Terminal, expected: str = "") -> NoReturn:
        # The parser completes an operand only when a token follows that fits. This one makes the
        # actions report the last operand too, such as the reserved word in ``if a``.
        self._parser.feed(Terminal(TYPES["."], ".", ".", token.at))
        if token.kind == INVALID:  # reported by the lexer
            self._builder.raise_issues()
        text = "end of expression" if token.kind == END else repr(token.text[:40])
        self._builder.abort(token.at, f"unexpected {text}, expected {expected or self._expected()}")

    def _expected(self) -> str:
        bracket = self._brackets[-1]
        if self._previous.kind == _LEADING_DOT:
            return "an identifier"
        if self._previous.kind not in _ENDS_VALUE:
            return "a field name" if self._expects_field() else "an expression"
        if bracket.kind == "object" and bracket.in_key:
            return "':'"
        if bracket.needs_colon:
            return "an operator or ':'"
        return _EXPECTED_AFTER_VALUE[bracket.kind]

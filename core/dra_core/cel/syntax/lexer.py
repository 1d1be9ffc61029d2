"""Splits a CEL expression into tokens: names, numbers, strings and operators.

The longest valid token wins. ``1.e5`` is not a valid number, so it becomes ``1``, ``.`` and ``e5``.
"""

from __future__ import annotations

import re
from typing import Final

from dra_core.cel.errors import Issue

#: The kind of a token, its text, and its offset in the expression.
Token = tuple[str, str, int]

#: Kinds of tokens. For signs and keywords the text is also the kind (``+``, ``(``, ``in``,
#: ``true``).
NAME: Final = "name"
QUOTED: Final = "quoted"
INT: Final = "int"
DOUBLE: Final = "double"
STRING: Final = "string"
INVALID: Final = "invalid"
END: Final = "end"
_SIGN: Final = "sign"
LITERALS: Final = (INT, DOUBLE, STRING, "true", "false", "null")

#: Keywords. Unlike the other reserved identifiers they cannot even be names of fields.
_KEYWORDS: Final = frozenset({"in", "true", "false", "null"})

_ESCAPE: Final = (
    r"""\\(?:[abfnrtv"'\\?`]|[0-3][0-7][0-7]|[xX][0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})"""
)


def _strings(quote: str) -> str:
    # An unterminated string is scanned only once in each direction. The outer groups are not
    # possessive (``*+``): Python 3.11.2 keeps half of a possessive repetition that fails.
    three = quote * 3
    return (
        rf"{three}(?:[^{quote}\\]++|{_ESCAPE}|{quote}(?!{quote * 2}))*{three}"
        rf"|{quote}(?:[^{quote}\\\n\r]++|{_ESCAPE})*{quote}"
    )


def _raw_strings(quote: str) -> str:
    three = quote * 3
    return rf"{three}(?:[^{quote}]++|{quote}(?!{quote * 2}))*{three}|{quote}[^{quote}\n\r]*+{quote}"


_EXPONENT: Final = r"[eE][+-]?[0-9]++"

# The first alternative that matches wins, so longer tokens come first: strings before names, since
# ``b`` in ``b"x"`` is also a name; doubles before integers and before the dot.
_TOKEN: Final = re.compile(
    rf"""
    (?: [\t\n\f\r ]++ | //[^\n]*+ )*
    (?:
        (?P<{STRING}> [bB]? (?: {_strings('"')} | {_strings("'")}
                              | [rR] (?: {_raw_strings('"')} | {_raw_strings("'")} ) ) )
      | (?P<{NAME}> [a-zA-Z_][a-zA-Z0-9_]*+ )
      | (?P<{DOUBLE}> [0-9]++ (?: \.[0-9]++ (?:{_EXPONENT})? | {_EXPONENT} )
                    | \.[0-9]++ (?:{_EXPONENT})? )
      | (?P<{_SIGN}> == | != | <= | >= | && | \|\| | [-\[\](){{}}.,!?:+*/%<>] )
      | (?P<{INT}> (?: 0x[0-9a-fA-F]++ | [0-9]++ ) [uU]? )
      | (?P<{QUOTED}> `[a-zA-Z0-9_./ -]++` )
      | (?P<{INVALID}> . )
      | \Z
    )
    """,
    re.VERBOSE | re.DOTALL,
)

#: Matches an invalid string up to its first invalid character.
_VALID_START: Final = {
    quote: re.compile(rf"{quote}(?:[^{quote}\\\n\r]++|{_ESCAPE})*") for quote in ('"', "'")
}
#: What people write for an operator, longest first, and what CEL has instead.
_MISTYPED: Final = {
    "=>": ">=",
    "=<": "<=",
    "=!": "!=",
    "=~": ".matches(…)",
    "=": "==",
    "&": "&&",
    "|": "||",
}


def tokenize(source: str) -> list[Token]:
    """Splits an expression into tokens. The last one is ``END``, or the first ``INVALID`` one."""
    found: list[Token] = []
    for match in _TOKEN.finditer(source):
        kind = match.lastgroup
        if kind is None:
            break
        text = match[kind]
        at = match.start(kind)
        if kind == _SIGN or (kind == NAME and text in _KEYWORDS):
            kind = text
        found.append((kind, text, at))
        if kind == INVALID:
            return found
    found.append((END, "", len(source)))
    return found


def issue_at(source: str, at: int) -> Issue:
    first = source[at]
    valid_start = _VALID_START.get(first)
    if valid_start is not None:
        found = valid_start.match(source, at)
        end = len(source) if found is None else found.end()
        if source.startswith("\\", end):
            escape = source[end : end + 2].strip()
            return Issue(at, f"invalid escape sequence in string: {escape}")
        return Issue(at, "unterminated string")
    if first == "`":
        return Issue(at, "a quoted field name consists of letters, digits, spaces and _ . - /")
    return Issue(at, f"unexpected {first!r}{_operator_hint(source, at)}")


def _operator_hint(source: str, at: int) -> str:
    if source.endswith("!==", 0, at + 1):
        return "; use !="
    for written, meant in _MISTYPED.items():
        if source.startswith(written, at):
            return f"; use {meant}"
    return ""

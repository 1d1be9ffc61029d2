"""Finds the text of the comparisons in a CEL expression, such as ``a >= b``."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.cel.syntax.lexer import END, Token, tokenize

_OPERATORS: Final = ("<", "<=", ">", ">=", "==", "!=")
#: The tokens at which an operand of a comparison ends.
_BOUNDARIES: Final = (*_OPERATORS, "in", "&&", "||", "?", ":", ",", END)
_OPENING: Final = ("(", "[", "{")
_CLOSING: Final = (")", "]", "}")


@dataclass(frozen=True, slots=True)
class Comparison:
    """One comparison. Each operand is on one line, without comments."""

    left: str
    operator: str
    right: str
    #: The position of the operator in the expression.
    offset: int
    #: The whole comparison, exactly as it is written.
    written: str

    def __str__(self) -> str:
        return f"{self.left} {self.operator} {self.right}"


def comparisons(source: str) -> Iterator[Comparison]:
    tokens = tokenize(source)
    for index, (kind, _, offset) in enumerate(tokens):
        if kind not in _OPERATORS:
            continue
        left = _operand(tokens, reversed(range(index)), _CLOSING, _OPENING)[::-1]
        right = _operand(tokens, range(index + 1, len(tokens)), _OPENING, _CLOSING)
        if left and right:
            _, _, start = left[0]
            _, last, last_start = right[-1]
            written = source[start : last_start + len(last)]
            yield Comparison(_text(left), kind, _text(right), offset, written)


def _operand(
    tokens: Sequence[Token], indices: Iterable[int], enter: Sequence[str], leave: Sequence[str]
) -> list[Token]:
    """Collects tokens away from the operator. ``enter`` and ``leave`` are the brackets."""
    found = []
    depth = 0
    for index in indices:
        kind = tokens[index][0]
        if kind in enter:
            depth += 1
        elif kind in leave:
            depth -= 1
        is_optional_field = kind == "?" and tokens[index - 1][0] == "."
        if depth < 0 or (depth == 0 and kind in _BOUNDARIES and not is_optional_field):
            break
        found.append(tokens[index])
    return found


def _text(tokens: Sequence[Token]) -> str:
    parts: list[str] = []
    end = 0
    for _, text, start in tokens:
        if parts and start > end:
            parts.append(" ")
        parts.append(text)
        end = start + len(text)
    return "".join(parts)

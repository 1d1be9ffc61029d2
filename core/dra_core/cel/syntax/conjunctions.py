"""Splits a CEL expression such as ``a && b`` into its conditions, ``a`` and ``b``."""

from __future__ import annotations

from dra_core.cel.syntax.lexer import tokenize


def conjuncts(source: str) -> list[str]:
    """Splits an expression such as ``a && b`` into its conditions, ``a`` and ``b``.

    An expression with ``||`` or ``?:`` outside of brackets is returned in one piece.
    """
    found, start, end, depth, before = [], 0, 0, 0, "&&"
    for kind, text, at in tokenize(source):
        if depth == 0 and before == "&&":
            start = at  # leaves out comments around an operand
        if kind in ("(", "[", "{"):
            depth += 1
        elif kind in (")", "]", "}"):
            depth -= 1
        elif depth == 0 and (kind == "||" or (kind == "?" and before != ".")):
            return [source.strip()]
        elif depth == 0 and kind == "&&":
            found.append(source[start:end])
        before, end = kind, at + len(text)
    return [*found, source[start:].strip()]

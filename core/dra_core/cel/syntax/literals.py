"""Converts the text of CEL number, string and bytes literals to their values."""

from __future__ import annotations

import math
import re
from typing import Final

from dra_core.cel.syntax.lexer import DOUBLE, INT, STRING
from dra_core.cel.values import INT_MAX, INT_MIN, UINT_MAX, Uint

#: No 64-bit number has more digits. Python refuses to read integers with thousands of digits.
_DIGITS_MAX: Final = 20

_ESCAPE: Final = re.compile(r"\\(?:([0-3][0-7][0-7])|[xX](..)|u(.{4})|U(.{8})|(.))", re.DOTALL)
_CHARACTERS: Final = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_KEYWORDS: Final = {"true": True, "false": False, "null": None}


def value_of(kind: str, text: str) -> object:
    """Returns the value of a token. A number may have a minus sign. Raises ``ValueError``."""
    if kind == STRING:
        return string(text)
    if kind == INT:
        return integer(text.removeprefix("-"), negative=text.startswith("-"))
    if kind == DOUBLE:
        return double(text)
    return _KEYWORDS[kind]


def _whole(text: str) -> int | None:
    if text.startswith("0x"):
        return int(text, 16)
    digits = text.lstrip("0")
    return int(digits or "0") if len(digits) <= _DIGITS_MAX else None


def integer(text: str, *, negative: bool = False) -> int:
    """Parses an integer such as ``1`` or ``1u``. Raises ``ValueError`` if it exceeds 64 bits."""
    if text[-1] in "uU":
        value = _whole(text[:-1])
        if value is None or value > UINT_MAX:
            raise ValueError(f"unsigned integer is larger than {UINT_MAX}")
        return Uint(value)
    value = _whole(text)
    if value is not None and negative:
        value = -value
    if value is None or not INT_MIN <= value <= INT_MAX:
        raise ValueError(f"integer is not between {INT_MIN} and {INT_MAX}")
    return value


def double(text: str) -> float:
    """Parses a double. Raises ``ValueError`` if it is too large; a tiny number becomes 0."""
    value = float(text)
    if math.isinf(value):
        raise ValueError("number is too large for a double")
    return value


def string(text: str) -> str | bytes:
    """Unquotes a string or bytes literal. Raises ``ValueError`` for an invalid escape."""
    is_bytes = text[0] in "bB"
    content = text[1:] if is_bytes else text
    raw = content[0] in "rR"
    if raw:
        content = content[1:]
    quotes = 3 if len(content) >= 6 and content[1] == content[2] == content[0] else 1
    content = content[quotes:-quotes]
    if "\r" in content:
        content = content.replace("\r\n", "\n").replace("\r", "\n")
    if raw or "\\" not in content:
        return content.encode() if is_bytes else content
    return _unescaped_bytes(content) if is_bytes else _ESCAPE.sub(_character, content)


def _character(match: re.Match[str]) -> str:
    octal, two, four, eight, one = match.groups()
    if one is not None:
        return _CHARACTERS.get(one, one)
    code = int(octal, 8) if octal else int(two or four or eight, 16)
    if code > 0x10FFFF or 0xD800 <= code <= 0xDFFF:
        raise ValueError(f"escape sequence {match[0]} is not a valid Unicode character")
    return chr(code)


def _unescaped_bytes(content: str) -> bytes:
    """Converts the text of a bytes literal to UTF-8. An octal or hex escape becomes one byte."""
    parts: list[bytes] = []
    done = 0
    for match in _ESCAPE.finditer(content):
        octal, two, four, eight, one = match.groups()
        if four or eight:
            raise ValueError(f"escape sequence {match[0]} is not allowed in bytes")
        parts.append(content[done : match.start()].encode())
        if one is not None:
            parts.append(_CHARACTERS.get(one, one).encode())
        else:
            parts.append(bytes((int(octal, 8) if octal else int(two, 16),)))
        done = match.end()
    parts.append(content[done:].encode())
    return b"".join(parts)

"""Parses and formats numbers and quoted strings like Go's ``strconv``, which Kubernetes uses.

Differences to Python: Go accepts hexadecimal floats. It accepts ``_`` between the digits of floats,
but not of integers. A float that is too large is an error. A million is written as ``1e+06``.
"""

from __future__ import annotations

import math
import re
from decimal import Decimal
from typing import Final

from dra_core.cel.values import INT_MAX, INT_MIN, UINT_MAX, Uint

_INTEGER: Final = re.compile(r"([+-]?)([0-9]+)")
#: Numbers with this many digits do not fit into 64 bits.
_TOO_MANY_DIGITS: Final = 21
_SPECIAL: Final = re.compile(r"[+-]?inf(?:inity)?|nan", re.IGNORECASE)
_DECIMAL: Final = re.compile(
    r"([+-]?)([0-9_]*)(?:\.([0-9_]*))?(?:e([+-]?)([0-9][0-9_]*))?", re.IGNORECASE
)
_HEX: Final = re.compile(
    r"([+-]?)0x([0-9a-f_]*)(?:\.([0-9a-f_]*))?p([+-]?)([0-9][0-9_]*)", re.IGNORECASE
)
#: An invalid ``_``: it is only allowed between digits, and after ``0x``.
_LOOSE_UNDERSCORE: Final = re.compile(r"(?<![0-9])_|_(?![0-9])")
_LOOSE_IN_HEX: Final = re.compile(r"(?<![0-9a-fx])_|_(?![0-9a-f])", re.IGNORECASE)
#: Longer exponents are cut off, since the number is out of range anyway.
_EXPONENT_DIGITS: Final = 5

_BOOLS: Final = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}


def parse_int(text: str) -> int | None:
    """Parses a 64-bit integer with an optional sign. Returns None if the text is invalid."""
    return _integer(text, INT_MIN, INT_MAX)


def parse_uint(text: str) -> Uint | None:
    """Parses a 64-bit integer without a sign. Returns None if the text is invalid."""
    number = None if text.startswith(("+", "-")) else _integer(text, 0, UINT_MAX)
    return None if number is None else Uint(number)


def _integer(text: str, least: int, most: int) -> int | None:
    found = _INTEGER.fullmatch(text)
    if found is None or len(digits := found[2].lstrip("0") or "0") >= _TOO_MANY_DIGITS:
        return None
    number = int(found[1] + digits)
    return number if least <= number <= most else None


def wrapped(number: int) -> int:
    """Wraps an integer around to the range of int64, as an overflow does in Go."""
    return (number - INT_MIN) % 2**64 + INT_MIN


def parse_bool(text: str) -> bool | None:
    return _BOOLS.get(text)


def parse_double(text: str) -> float | None:
    """Parses a double. Returns None if the text is invalid or the number is too large."""
    if _SPECIAL.fullmatch(text):
        return float(text)
    hexadecimal = _HEX.fullmatch(text)
    found = hexadecimal or _DECIMAL.fullmatch(text)
    if found is None or (_LOOSE_IN_HEX if hexadecimal else _LOOSE_UNDERSCORE).search(text):
        return None
    sign, whole, fraction, exponent_sign, exponent = (
        part.replace("_", "") for part in found.groups("")
    )
    if not whole and not fraction:
        return None
    power = exponent_sign + (exponent.lstrip("0")[:_EXPONENT_DIGITS] or "0")
    try:
        if hexadecimal:
            return float.fromhex(f"{sign}0x{whole}.{fraction}p{power}")
    except OverflowError:
        return None
    number = float(f"{sign}{whole}.{fraction}e{power}")
    return None if math.isinf(number) else number


def double_text(number: float) -> str:
    """Formats a double like CEL's ``string(x)``: a million is ``1e+06``."""
    if math.isnan(number):
        return "NaN"
    if math.isinf(number):
        return "+Inf" if number > 0 else "-Inf"
    text = repr(number).removesuffix(".0")
    if abs(number) < 1e6 or "e" in text:
        return text
    sign, size = ("-", text[1:]) if number < 0 else ("", text)
    whole, _, fraction = size.partition(".")
    digits = (whole + fraction).rstrip("0")
    mantissa = f"{digits[0]}.{digits[1:]}" if len(digits) > 1 else digits
    return f"{sign}{mantissa}e+{len(whole) - 1:02d}"


def plain_text(number: float) -> str:
    """Writes a double without an exponent: a million is ``1000000``."""
    text = repr(number)
    if "e" in text:
        text = format(Decimal(text), "f")
    return text.removesuffix(".0")


ESCAPES: Final = {
    "\a": r"\a",
    "\b": r"\b",
    "\f": r"\f",
    "\n": r"\n",
    "\r": r"\r",
    "\t": r"\t",
    "\v": r"\v",
    "\\": r"\\",
    '"': r"\"",
}


def quoted(text: str) -> str:
    # A list of all characters would take 80 bytes for each.
    escapes = {ord(character): _character(character) for character in set(text)}
    return f'"{text.translate(escapes)}"'


def _character(character: str) -> str:
    if (escape := ESCAPES.get(character)) is not None:
        return escape
    if character.isprintable():
        return character
    code = ord(character)
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"

"""Numbers and quoted text, by the rules of Go's ``strconv``.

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
    found = _INTEGER.fullmatch(text)
    if found is None:
        return None
    digits = found[2].lstrip("0") or "0"
    if len(digits) >= _TOO_MANY_DIGITS:
        return None
    number = -int(digits) if found[1] == "-" else int(digits)
    return number if INT_MIN <= number <= INT_MAX else None


def parse_uint(text: str) -> Uint | None:
    """Parses a 64-bit integer without a sign. Returns None if the text is invalid."""
    found = _INTEGER.fullmatch(text)
    if found is None or found[1]:
        return None
    digits = found[2].lstrip("0") or "0"
    if len(digits) >= _TOO_MANY_DIGITS:
        return None
    number = int(digits)
    return Uint(number) if number <= UINT_MAX else None


def parse_bool(text: str) -> bool | None:
    return _BOOLS.get(text)


def parse_double(text: str) -> float | None:
    """Parses a double. Returns None if the text is invalid or the number is too large."""
    if _SPECIAL.fullmatch(text):
        return float(text)
    found = _HEX.fullmatch(text)
    if found is not None:
        number = _hexadecimal(text, found)
    else:
        found = _DECIMAL.fullmatch(text)
        number = None if found is None else _decimal(text, found)
    return None if number is None or math.isinf(number) else number


def _decimal(text: str, found: re.Match[str]) -> float | None:
    sign, whole, fraction, exponent_sign, exponent = (part or "" for part in found.groups())
    digits = f"{whole}.{fraction}"
    if "_" in text and _LOOSE_UNDERSCORE.search(text):
        return None
    if not any(digit.isdigit() for digit in digits):
        return None
    return float(f"{sign}{digits}e{exponent_sign}{_exponent(exponent)}".replace("_", ""))


def _hexadecimal(text: str, found: re.Match[str]) -> float | None:
    sign, whole, fraction, exponent_sign, exponent = (part or "" for part in found.groups())
    digits = f"{whole}.{fraction}"
    if "_" in text and _LOOSE_IN_HEX.search(text):
        return None
    if not digits.strip("._"):
        return None
    plain = f"{sign}0x{digits}p{exponent_sign}{_exponent(exponent)}".replace("_", "")
    try:
        return float.fromhex(plain)
    except OverflowError:
        return None


def _exponent(digits: str) -> str:
    return digits.replace("_", "").lstrip("0")[:_EXPONENT_DIGITS] or "0"


def double_text(number: float) -> str:
    """Writes a double as Go does: a million is ``1e+06``."""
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


_ESCAPES: Final = {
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
    return f'"{"".join(map(_character, text))}"'


def _character(character: str) -> str:
    if (escape := _ESCAPES.get(character)) is not None:
        return escape
    if character.isprintable():
        return character
    code = ord(character)
    if code < 0x80:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"

"""The arithmetic operators of CEL: ``+ - * / %`` and negation.

Integers have 64 bits, and overflow is an error. Doubles follow IEEE 754, so division by zero gives
an infinity or NaN.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable
from typing import Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import BYTES, DOUBLE, DURATION, INT, STRING, TIMESTAMP, UINT, Type
from dra_core.cel.errors import EvalError, no_such_overload
from dra_core.cel.library import bounds
from dra_core.cel.library.signatures import Overload
from dra_core.cel.values import INT_MAX, INT_MIN, UINT_MAX, Duration, Timestamp, Uint, Value

SECOND: Final = 10**9
#: The earliest and the latest timestamp (year 1 and year 9999), in seconds since 1970.
FIRST_SECOND: Final = -62_135_596_800
LAST_SECOND: Final = 253_402_300_799


def checked_int(number: int) -> int:
    if INT_MIN <= number <= INT_MAX:
        return number
    raise EvalError("integer overflow")


def checked_uint(number: int) -> Uint:
    if 0 <= number <= UINT_MAX:
        return Uint(number)
    raise EvalError("unsigned integer overflow")


def checked_timestamp(nanos: int, offset: int = 0) -> Timestamp:
    """Creates a timestamp from nanoseconds since 1970. Raises ``EvalError`` if out of range."""
    if FIRST_SECOND <= nanos // SECOND <= LAST_SECOND:
        return Timestamp(nanos, offset)
    raise EvalError("timestamp overflow")


def _add_int(left: int, right: int) -> int:
    total = left + right
    if INT_MIN <= total <= INT_MAX:
        return total
    raise EvalError("integer overflow")


def _subtract_int(left: int, right: int) -> int:
    rest = left - right
    if INT_MIN <= rest <= INT_MAX:
        return rest
    raise EvalError("integer overflow")


def _multiply_int(left: int, right: int) -> int:
    product = left * right
    if INT_MIN <= product <= INT_MAX:
        return product
    raise EvalError("integer overflow")


def _divide_int(left: int, right: int) -> int:
    """Divides integers, rounding towards zero, unlike Python's ``//``."""
    if right == 0:
        raise EvalError("division by zero")
    quotient = abs(left) // abs(right)
    return checked_int(quotient if (left < 0) == (right < 0) else -quotient)


def _modulo_int(left: int, right: int) -> int:
    """Returns the remainder of a division. Unlike in Python, it has the sign of ``left``."""
    if right == 0:
        raise EvalError("modulus by zero")
    if right == -1:
        checked_int(-left)  # cel-go computes the quotient, too, which can overflow
    rest = abs(left) % abs(right)
    return -rest if left < 0 else rest


def _divide_uint(left: Uint, right: Uint) -> Uint:
    if right == 0:
        raise EvalError("division by zero")
    return Uint(int(left) // int(right))


def _modulo_uint(left: Uint, right: Uint) -> Uint:
    if right == 0:
        raise EvalError("modulus by zero")
    return Uint(int(left) % int(right))


def _divide_double(left: float, right: float) -> float:
    if right != 0:
        return left / right
    if left == 0 or math.isnan(left):
        return math.nan
    return math.copysign(math.inf, left) * math.copysign(1.0, right)


def _negate(number: Value) -> Value:
    if type(number) is int:
        return checked_int(-number)
    if type(number) is float:
        return -number
    if type(number) is Duration:
        return Duration(checked_int(-number.nanos))
    raise no_such_overload("-_" if type(number) is not bool else "")


def _add_lists(left: list[Value], right: list[Value]) -> list[Value]:
    bounds.check_items(len(left) + len(right))
    return left + right


def _add_durations(left: Duration, right: Duration) -> Duration:
    return Duration(checked_int(left.nanos + right.nanos))


def _subtract_durations(left: Duration, right: Duration) -> Duration:
    return Duration(checked_int(left.nanos - right.nanos))


def _later(start: Timestamp, span: Duration) -> Timestamp:
    return checked_timestamp(start.nanos + span.nanos, start.offset)


def _after(span: Duration, start: Timestamp) -> Timestamp:
    return _later(start, span)


def _earlier(start: Timestamp, span: Duration) -> Timestamp:
    return checked_timestamp(start.nanos + checked_int(-span.nanos), start.offset)


def _between(end: Timestamp, start: Timestamp) -> Duration:
    """Returns ``end - start``. Raises ``EvalError`` if the nanoseconds overflow an int64."""
    seconds = end.nanos // SECOND - start.nanos // SECOND
    fraction = end.nanos % SECOND - start.nanos % SECOND
    return Duration(checked_int(checked_int(seconds * SECOND) + fraction))


def _same(function: str, overload: str, of: Type, call: Callable[..., Value]) -> Overload:
    return Overload(overload, function, (of, of), of, call)


_LIST = celtypes.list_of(celtypes.param("A"))

OVERLOADS: Final[tuple[Overload, ...]] = (
    _same("_+_", "add_bytes", BYTES, operator.add),
    _same("_+_", "add_double", DOUBLE, operator.add),
    _same("_+_", "add_duration_duration", DURATION, _add_durations),
    Overload("add_duration_timestamp", "_+_", (DURATION, TIMESTAMP), TIMESTAMP, _after),
    Overload("add_timestamp_duration", "_+_", (TIMESTAMP, DURATION), TIMESTAMP, _later),
    _same("_+_", "add_int64", INT, _add_int),
    _same("_+_", "add_list", _LIST, _add_lists),
    _same("_+_", "add_string", STRING, operator.add),
    _same("_+_", "add_uint64", UINT, lambda left, right: checked_uint(left + right)),
    _same("_/_", "divide_double", DOUBLE, _divide_double),
    _same("_/_", "divide_int64", INT, _divide_int),
    _same("_/_", "divide_uint64", UINT, _divide_uint),
    _same("_%_", "modulo_int64", INT, _modulo_int),
    _same("_%_", "modulo_uint64", UINT, _modulo_uint),
    _same("_*_", "multiply_double", DOUBLE, operator.mul),
    _same("_*_", "multiply_int64", INT, _multiply_int),
    _same("_*_", "multiply_uint64", UINT, lambda left, right: checked_uint(left * right)),
    Overload("negate_double", "-_", (DOUBLE,), DOUBLE, operator.neg),
    Overload("negate_int64", "-_", (INT,), INT, _negate, guarded=False),
    _same("_-_", "subtract_double", DOUBLE, operator.sub),
    _same("_-_", "subtract_duration_duration", DURATION, _subtract_durations),
    _same("_-_", "subtract_int64", INT, _subtract_int),
    Overload("subtract_timestamp_duration", "_-_", (TIMESTAMP, DURATION), TIMESTAMP, _earlier),
    Overload("subtract_timestamp_timestamp", "_-_", (TIMESTAMP, TIMESTAMP), DURATION, _between),
    _same("_-_", "subtract_uint64", UINT, lambda left, right: checked_uint(left - right)),
)

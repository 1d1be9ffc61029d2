"""The CEL operators ``< <= > >=`` and ``in``, the function ``size``, and helpers to compare items.

Numbers of different types can be compared. If one is a double, the other is converted to a double
and can lose precision, as in Kubernetes. Comparing NaN is an error.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator
from typing import Final

from dra_core.cel import celtypes
from dra_core.cel.celtypes import BOOL, BYTES, DOUBLE, DURATION, INT, STRING, TIMESTAMP, UINT, Type
from dra_core.cel.errors import EvalError
from dra_core.cel.library.signatures import Overload, member
from dra_core.cel.values import Duration, Map, Timestamp, Uint, Value, equal

Compare = Callable[[Value, Value], bool]

_OPERATORS: Final[tuple[tuple[str, str, Compare], ...]] = (
    ("_<_", "less", operator.lt),
    ("_<=_", "less_equals", operator.le),
    ("_>_", "greater", operator.gt),
    ("_>=_", "greater_equals", operator.ge),
)

#: Types that can be compared: the last part of the overload's identifier, then both types.
_ORDERED: Final[tuple[tuple[str, Type, Type], ...]] = (
    ("bool", BOOL, BOOL),
    ("int64", INT, INT),
    ("int64_double", INT, DOUBLE),
    ("int64_uint64", INT, UINT),
    ("uint64", UINT, UINT),
    ("uint64_double", UINT, DOUBLE),
    ("uint64_int64", UINT, INT),
    ("double", DOUBLE, DOUBLE),
    ("double_int64", DOUBLE, INT),
    ("double_uint64", DOUBLE, UINT),
    ("string", STRING, STRING),
    ("bytes", BYTES, BYTES),
    ("timestamp", TIMESTAMP, TIMESTAMP),
    ("duration", DURATION, DURATION),
)


def _ordering() -> Iterator[Overload]:
    for function, name, compare in _OPERATORS:
        for kinds, left, right in _ORDERED:
            yield Overload(
                f"{name}_{kinds}", function, (left, right), BOOL, _comparison(compare, left, right)
            )


def _comparison(compare: Compare, left: Type, right: Type) -> Compare:
    if DOUBLE in (left, right):
        return _of_doubles(compare)
    return _of_spans(compare) if left in (TIMESTAMP, DURATION) else compare


def _of_doubles(compare: Compare) -> Compare:
    def comparison(left: float, right: float) -> bool:
        left, right = float(left), float(right)
        if left != left or right != right:  # noqa: PLR0124  # faster than isnan
            raise EvalError("NaN values cannot be ordered")
        return compare(left, right)

    return comparison


def _of_spans(compare: Compare) -> Compare:
    def comparison(left: Timestamp | Duration, right: Timestamp | Duration) -> bool:
        return compare(left.nanos, right.nanos)

    return comparison


def _in_list(value: Value, items: list[Value]) -> bool:
    return contains(items, value)


def _in_map(key: Value, entries: Map) -> bool:
    return entries.find(key) is not None


def _sizes() -> Iterator[Overload]:
    sized = {
        "bytes": BYTES,
        "list": celtypes.list_of(_A),
        "map": celtypes.map_of(_A, _B),
        "string": STRING,
    }
    for name, of in sized.items():
        yield Overload(f"size_{name}", "size", (of,), INT, len)
        yield member(f"{name}_size", "size", (of,), INT, len)


_A = celtypes.param("A")
_B = celtypes.param("B")

OVERLOADS: Final[tuple[Overload, ...]] = (
    *_ordering(),
    Overload("in_list", "@in", (_A, celtypes.list_of(_A)), BOOL, _in_list),
    Overload("in_map", "@in", (_A, celtypes.map_of(_A, _B)), BOOL, _in_map),
    *_sizes(),
)


def same(left: Value, right: Value) -> bool:
    """Returns whether two values are equal. Values that cannot be compared count as different."""
    try:
        return equal(left, right)
    except EvalError:
        return False


def contains(items: list[Value], value: Value) -> bool:
    if type(value) is str:
        return value in items
    return any(same(value, item) for item in items)


_NUMBERS: Final = frozenset((int, Uint, float))


_SPANS: Final = frozenset((Duration, Timestamp))


ORDERED: Final = frozenset((*_NUMBERS, *_SPANS, bool, str, bytes))


def compare(left: Value, right: Value) -> int:
    """Returns -1, 0 or 1 for less, equal or greater. Values without an order, like NaN, give 0."""
    kind = type(left)
    if kind in _NUMBERS:
        if type(right) not in _NUMBERS:
            return 0
        if kind is float or type(right) is float:
            left, right = float(left), float(right)  # precision is lost in cel-go too
    elif kind is not type(right) or kind not in ORDERED:
        return 0
    elif kind in _SPANS:
        left, right = left.nanos, right.nanos
    return int(left > right) - int(left < right)

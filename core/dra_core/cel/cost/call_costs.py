"""Computes the run-time cost of CEL function calls, which counts towards the cost limit.

Cost rules are looked up in this order: list, set and network functions; functions that Kubernetes
adds; standard CEL functions. A call without a rule costs 1.

If a call fails, its cost is computed as if the result had size 1. For some failed calls, the cost
computation of Kubernetes panics. This module raises ``Aborted`` for those calls.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from itertools import chain
from typing import Final

from dra_core.cel.celtypes import BOOL, BYTES, DOUBLE, DURATION, INT, STRING, TIMESTAMP, UINT
from dra_core.cel.errors import Aborted
from dra_core.cel.library.addresses import CidrValue, IpValue
from dra_core.cel.library.named_formats import FormatValue
from dra_core.cel.library.urls import UrlValue
from dra_core.cel.values import Map, QuantityValue, SemverValue, Value, size_of

#: Cost of reading one character or byte, of one character of a pattern, and of creating a list.
CHARACTER: Final = 0.1
PATTERN: Final = 0.25
NEW_LIST: Final = 10
#: Cost of an authorization check, and of each requirement in a label or field selector.
CHECK: Final = 350_000
REQUIREMENT: Final = 50
#: The most requirements that a label or field selector can have, per character.
REQUIREMENTS: Final = 0.5

#: Computes the cost of a call from its arguments (the target is the first one) and its result.
CostFunction = Callable[[Sequence[Value], Value], int]

_TOO_LARGE: Final = 2.0**64


def cost_function(function: str, overload: str) -> CostFunction:
    found = _BY_OVERLOAD_FIRST.get(overload) or _BY_FUNCTION.get(function)
    return found or _BY_OVERLOAD.get(overload, one_unit)


def is_fixed(function: str, overload: str) -> bool:
    return cost_function(function, overload) is one_unit


def one_unit(_args: Sequence[Value], _result: Value) -> int:
    return 1


def read_cost(size: int, factor: float = CHARACTER) -> int:
    return math.ceil(size * factor)


def _read_first(args: Sequence[Value], _result: Value) -> int:
    return read_cost(size_of(args[0]))


def _read_second(args: Sequence[Value], _result: Value) -> int:
    return read_cost(size_of(args[1]))


def _read_both(args: Sequence[Value], _result: Value) -> int:
    return read_cost(size_of(args[0]) + size_of(args[1]))


def _read_twice(args: Sequence[Value], _result: Value) -> int:
    return read_cost(size_of(args[0]) * 2)


def _write_result(_args: Sequence[Value], result: Value) -> int:
    return read_cost(size_of(result) * 2)


def _search(args: Sequence[Value], _result: Value) -> int:
    return read_cost(size_of(args[0])) * read_cost(size_of(args[1]))


def _compare(args: Sequence[Value], _result: Value) -> int:
    left, right = args
    return read_cost(min(size_of(left), size_of(right)))


def _equal(args: Sequence[Value], result: Value) -> int:
    return 1 if type(args[0]) in _COMPARED_AT_ONCE else _compare(args, result)


_COMPARED_AT_ONCE: Final = frozenset(
    (QuantityValue, SemverValue, IpValue, CidrValue, FormatValue, UrlValue)
)


def _items(args: Sequence[Value], _result: Value) -> int:
    return size_of(args[1])


def _match(text_size: int, pattern_size: int) -> int:
    return math.ceil((1.0 + text_size) * CHARACTER) * read_cost(pattern_size, PATTERN)


def _matching(args: Sequence[Value], _result: Value) -> int:
    return _match(size_of(args[0]), size_of(args[1]))


def _check(_args: Sequence[Value], _result: Value) -> int:
    return CHECK


def _selector(args: Sequence[Value], _result: Value) -> int:
    size = size_of(args[1])
    return NEW_LIST + read_cost(size) + read_cost(size, REQUIREMENTS) * REQUIREMENT


def _validate(args: Sequence[Value], _result: Value) -> int:
    of = args[0]
    return _match(size_of(args[1]), of.regex_size) if type(of) is FormatValue else 1


# -- networks: the size of an address or prefix is its number of bytes --


def _contains_ip(args: Sequence[Value], _result: Value) -> int:
    return read_cost(2 * size_of(args[0]))


def _contains_cidr(args: Sequence[Value], _result: Value) -> int:
    prefix = size_of(args[0])
    return read_cost(2 * prefix) + read_cost(prefix) + 1


def _and_read_text(cost_function: CostFunction) -> CostFunction:
    def with_text(args: Sequence[Value], result: Value) -> int:
        return cost_function(args, result) + read_cost(size_of(args[1]))

    return with_text


# -- lists --


def _traversal(args: Sequence[Value], _result: Value) -> int:
    return traversal_cost(args[0])


def traversal_cost(value: Value) -> int:
    """Returns the CEL cost of reading a value, including all items of lists and maps."""
    kind = type(value)
    if kind is str:
        return int((len(value) if value.isascii() else len(value.encode())) * CHARACTER)
    if kind is bytes:
        return int(len(value) * CHARACTER)
    if kind is list or kind is Map:
        return _walk(value, {})
    return 1


def _walk(value: Value, seen: dict[int, int]) -> int:
    """Returns the cost of reading all items of a list or map.

    ``seen`` caches the cost of each nested list or map by its ``id()``.
    """
    cost = 0
    for item in value if type(value) is list else chain.from_iterable(value.items()):
        if type(item) is list or type(item) is Map:
            known = seen.get(id(item))
            if known is None:
                known = seen[id(item)] = _walk(item, seen)
            cost += known
        else:
            cost += traversal_cost(item)
    return cost


def _new_list(factor: float, size: int) -> int:
    walked = size * factor
    # Go converts a double beyond 64 bits to 2^63 on the machines that Kubernetes runs on.
    return (int(walked) if walked < _TOO_LARGE else 2**63) + 1 + NEW_LIST


def _by_result(_args: Sequence[Value], result: Value) -> int:
    return _new_list(1, size_of(result))


def _flatten(args: Sequence[Value], _result: Value) -> int:
    depth = args[1] if len(args) == 2 else 1
    if type(depth) is not int:
        raise _broken()
    return _new_list(float(depth) if depth >= 0 else 1.0, size_of(args[0]))


def _comparing_items(args: Sequence[Value], _result: Value) -> int:
    return _all_with_all(args[0])


def _comparing_keys(args: Sequence[Value], _result: Value) -> int:
    return _all_with_all(args[1])


def _all_with_all(items: Value) -> int:
    if type(items) is not list:
        raise _broken()
    factor = 2.0
    if items and type(items[0]) in (str, bytes):
        factor += CHARACTER
    return _new_list(factor, len(items) ** 2)


def _broken() -> Aborted:
    return Aborted("internal error: the cost of the call cannot be computed")


def _comparing_sets(factor: int) -> CostFunction:
    def comparing_sets(args: Sequence[Value], _result: Value) -> int:
        return 1 + size_of(args[0]) * size_of(args[1]) * factor

    return comparing_sets


SORTABLE: Final = (INT, UINT, DOUBLE, BOOL, DURATION, TIMESTAMP, STRING, BYTES)

#: Functions of lists, sets and networks by overload. This table is searched first.
_BY_OVERLOAD_FIRST: Final[dict[str, CostFunction]] = {
    "list_slice": _by_result,
    "lists_range": _by_result,
    "list_reverse": _by_result,
    "list_flatten": _flatten,
    "list_flatten_int": _flatten,
    "list_distinct": _comparing_items,
    **{f"list_{kind.name}_sort": _comparing_items for kind in SORTABLE},
    **{f"list_{kind.name}_sortByAssociatedKeys": _comparing_keys for kind in SORTABLE},
    "list_sets_contains_list": _comparing_sets(1),
    "list_sets_intersects_list": _comparing_sets(1),
    "list_sets_equivalent_list": _comparing_sets(2),
    "cidr_ip": one_unit,
    "cidr_contains_ip_string": _and_read_text(_contains_ip),
    "cidr_contains_cidr_string": _and_read_text(_contains_cidr),
}

#: Overloads for which cel-go can panic while it computes the cost, which ends the evaluation.
#: Expressions with such calls always need exact cost accounting.
MAY_ABORT: Final = frozenset(
    identifier
    for identifier, cost in _BY_OVERLOAD_FIRST.items()
    if cost in (_comparing_items, _comparing_keys) or identifier == "list_flatten_int"
)

#: Functions of Kubernetes by name.
_BY_FUNCTION: Final[dict[str, CostFunction]] = {
    **dict.fromkeys(
        ("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf", "includes"), _traversal
    ),
    **dict.fromkeys(
        ("url", "lowerAscii", "upperAscii", "substring", "trim", "cidr", "ip", "isIP", "isCIDR"),
        _read_first,
    ),
    **dict.fromkeys(("quantity", "isQuantity", "semver", "isSemver"), _read_first),
    **dict.fromkeys(("replace", "split", "ip.isCanonical"), _read_twice),
    "join": _write_result,
    "find": _matching,
    "findAll": _matching,
    "containsIP": _contains_ip,
    "containsCIDR": _contains_cidr,
    "validate": _validate,
    "check": _check,
    "fieldSelector": _selector,
    "labelSelector": _selector,
    "_==_": _equal,
}

#: Functions and operators of the CEL language by overload.
_BY_OVERLOAD: Final[dict[str, CostFunction]] = {
    "starts_with_string": _read_second,
    "ends_with_string": _read_second,
    "string_to_bytes": _read_first,
    "bytes_to_string": _read_first,
    "strings_quote": _read_first,
    "string_format": _read_first,
    "in_list": _items,
    **{
        f"{order}_{kind}": _compare
        for order in ("less", "greater", "less_equals", "greater_equals")
        for kind in ("string", "bytes")
    },
    "not_equals": _compare,
    "add_string": _read_both,
    "add_bytes": _read_both,
    "matches": _matching,
    "matches_string": _matching,
    "contains_string": _search,
}

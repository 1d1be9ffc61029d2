"""Estimates the cost and the result size of calls to library functions, such as ``split``.

This covers the functions that Kubernetes adds to CEL, and the list, set and network functions.
:mod:`.estimate_calls` covers the others. A value of unknown size counts as infinitely large.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Final

from dra_core.cel.celtypes import BYTES, CIDR, IP, NAMED_FORMAT, QUANTITY, SEMVER, STRING, URL, Type
from dra_core.cel.cost import device_sizes
from dra_core.cel.cost.call_costs import (
    CHARACTER,
    CHECK,
    NEW_LIST,
    PATTERN,
    REQUIREMENT,
    REQUIREMENTS,
    SORTABLE,
)
from dra_core.cel.cost.ranges import (
    MAX,
    UNKNOWN_SIZE,
    CallEstimate,
    CostEstimate,
    Operand,
    SizeEstimate,
    fixed_cost,
    fixed_size,
)
from dra_core.cel.library import authorization
from dra_core.cel.syntax.tree import Const

#: The assumed maximum length of a named format's pattern, and of its name.
_FORMAT_PATTERN: Final = 128
_FORMAT_NAME: Final = 64
#: The size of an IP address in bytes.
_ADDRESS: Final = SizeEstimate(4, 16)
_STEP: Final = fixed_cost(1)

#: Estimates a call from its operands: the target, if there is one, and the arguments. The type
#: check has made sure that they fit the overload.
Estimate = Callable[..., CallEstimate | None]


def estimate_call(
    function: str,
    overload: str,
    target: Operand | None,
    args: Sequence[Operand],
    *,
    revised: bool = False,
) -> CallEstimate | None:
    """Returns the estimated cost of a function call, excluding the cost of its arguments.

    Returns None if Kubernetes has no special estimate for the function. ``revised`` is for 1.38.
    """
    estimate = _BY_OVERLOAD.get(overload) or _BY_FUNCTION.get(function)
    if revised:
        estimate = _REVISED.get(overload) or _REVISED.get(function) or estimate
    operands = args if target is None else [target, *args]
    return None if estimate is None else estimate(*operands)


def _size(operand: Operand) -> SizeEstimate:
    return operand.computed_size or UNKNOWN_SIZE


def _read(size: SizeEstimate) -> CostEstimate:
    return size.multiply_by_cost_factor(CHARACTER)


def _read_twice(size: SizeEstimate) -> CostEstimate:
    return size.multiply_by_cost_factor(2 * CHARACTER)


# -- functions of Kubernetes --


def _traversal(target: Operand, *_: Operand) -> CallEstimate:
    return _includes(target) if target.type.params else CallEstimate(_read(_size(target)))


def _includes(items: Operand, *_: Operand) -> CallEstimate:
    texts = bool(items.type.params) and items.type.params[0] in (STRING, BYTES)
    item = _STEP.add(_read(_item_size(items))) if texts else _STEP
    return CallEstimate(_size(items).multiply_by_cost(item))


def _item_size(items: Operand) -> SizeEstimate:
    size = device_sizes.estimate_size((*items.path, "@items")) if items.path else None
    return size or UNKNOWN_SIZE


def _parse(text: Operand, *_: Operand) -> CallEstimate:
    return CallEstimate(_read(_size(text)))


def _same_size(text: Operand, *_: Operand) -> CallEstimate:
    return CallEstimate(_read(_size(text)), _size(text))


def _replace(*operands: Operand) -> CallEstimate:
    text, old, new = map(_size, operands[:3])
    most, kept_most = _replacements(text.max, old.min, grows=new.max > old.min)
    least, kept_least = _replacements(text.min, old.max, grows=new.min < old.max)
    replaced = SizeEstimate(least, most).multiply(new)
    return CallEstimate(_read_twice(text), replaced.add(SizeEstimate(kept_least, kept_most)))


def _replacements(text: int, old: int, *, grows: bool) -> tuple[int, int]:
    if old == 0:  # an empty text is found around each character
        return min(text + 1, MAX), text
    if not grows:  # a replacement would lead away from the least or greatest size
        return 0, text
    return math.ceil(float(text) / float(old)), 0


def _split(text: Operand, _separator: Operand, limit: Operand | None = None) -> CallEstimate:
    size, node = _size(text), limit.node if limit else None
    most = node.value & MAX if isinstance(node, Const) and type(node.value) is int else size.max
    return CallEstimate(_read_twice(size), SizeEstimate(0, most))


def _join(items: Operand, separator: Operand | None = None) -> CallEstimate:
    count = _size(items)
    size = count.multiply(_item_size(items)) if items.type.params else fixed_size(0)
    if separator is not None:
        between = SizeEstimate(max(count.min - 1, 0), max(count.max - 1, 0))
        size = size.add(_size(separator).multiply(between))
    return CallEstimate(_read(size), size)


def _find(*operands: Operand) -> CallEstimate:
    text, pattern = map(_size, operands[:2])
    cost = _read(text.add(fixed_size(1))).multiply(pattern.multiply_by_cost_factor(PATTERN))
    return CallEstimate(cost, SizeEstimate(0, text.max))


def _fixed(cost: CostEstimate) -> Estimate:
    return lambda *_: CallEstimate(cost)


def _and_read_text(cost: CostEstimate) -> Estimate:
    return lambda _, text: CallEstimate(cost.add(_read(_size(text))))


def _selector(_check: Operand, selector: Operand) -> CallEstimate:
    size = _size(selector)
    requirements = size.multiply_by_cost_factor(REQUIREMENTS).multiply_by_cost_factor(REQUIREMENT)
    return CallEstimate(fixed_cost(NEW_LIST).add(_read(size)).add(requirements))


def _validate(_format: Operand, text: Operand) -> CallEstimate:
    return CallEstimate(_read(_size(text)).multiply_by_cost_factor(_FORMAT_PATTERN * PATTERN))


def _equal(left: Operand, right: Operand) -> CallEstimate | None:
    if left.type != right.type:
        return None
    if left.type == URL:
        size = right.computed_size or fixed_size(1)
        return CallEstimate(_read(SizeEstimate(1, size.max)))
    return _EQUALITIES.get(left.type)


_EQUALITIES: Final = {
    **dict.fromkeys((IP, CIDR, QUANTITY, SEMVER, *authorization.TYPES), CallEstimate(_STEP)),
    NAMED_FORMAT: CallEstimate(_read(SizeEstimate(1, _FORMAT_NAME))),
}
#: Functions that Kubernetes adds to CEL. Those not listed, such as ``getHost``, cost one unit.
_BY_FUNCTION: Final[dict[str, Estimate]] = {
    **dict.fromkeys(("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf"), _traversal),
    "includes": _includes,
    **dict.fromkeys(("url", "lowerAscii", "upperAscii", "substring", "trim"), _same_size),
    "replace": _replace,
    "split": _split,
    "join": _join,
    "find": _find,
    "findAll": _find,
    **dict.fromkeys(("cidr", "ip", "isIP", "isCIDR"), _parse),
    **dict.fromkeys(("quantity", "isQuantity", "semver", "isSemver"), _parse),
    "ip.isCanonical": lambda text: CallEstimate(_read_twice(_size(text))),
    "validate": _validate,
    "check": _fixed(fixed_cost(CHECK)),
    "fieldSelector": _selector,
    "labelSelector": _selector,
    "_==_": _equal,
}


# -- lists, sets and networks --


def _literal(operand: Operand, otherwise: int) -> int:
    node = operand.node
    if not isinstance(node, Const) or type(node.value) is not int:
        return otherwise
    return max(node.value, 0)


def _new_list(factor: float, size: SizeEstimate) -> CallEstimate:
    cost = size.multiply_by_cost_factor(factor).add(_STEP).add(fixed_cost(NEW_LIST))
    return CallEstimate(cost, size)


def _slice(items: Operand, start: Operand, end: Operand) -> CallEstimate:
    length = _literal(end, _size(items).max) - _literal(start, 0)
    return _new_list(1, fixed_size(length & MAX))  # wraps around, as in cel-go


def _flatten(items: Operand, depth: Operand | None = None) -> CallEstimate:
    return _new_list(float(_literal(depth, MAX) if depth else 1), _size(items))


def _all_with_all(of: Type | None = None) -> Estimate:
    """Returns the cost rule for ``sort``, ``sortBy`` and ``distinct``: quadratic in list size."""
    factor = 2.0 + CHARACTER if of in (STRING, BYTES) else 2.0
    return lambda *lists: _new_list(factor, _size(lists[-1]).multiply(_size(lists[-1])))


def _sets(factor: int) -> Estimate:
    def sets(left: Operand, right: Operand) -> CallEstimate:
        pairs = _size(left).multiply(_size(right)).multiply_by_cost_factor(factor)
        return CallEstimate(pairs.add(_STEP))

    return sets


_CONTAINS_IP: Final = _read(_ADDRESS.add(_ADDRESS))
_CONTAINS_CIDR: Final = _CONTAINS_IP.add(_read(_ADDRESS)).add(_STEP)
_BY_OVERLOAD: Final[dict[str, Estimate]] = {
    "list_slice": _slice,
    "lists_range": lambda count: _new_list(1, fixed_size(_literal(count, MAX))),
    "list_reverse": lambda items: _new_list(1, _size(items)),
    "list_flatten": _flatten,
    "list_flatten_int": _flatten,
    "list_distinct": _all_with_all(),
    **{f"list_{of.name}_sort": _all_with_all(of) for of in SORTABLE},
    **{f"list_{of.name}_sortByAssociatedKeys": _all_with_all(of) for of in SORTABLE},
    "list_sets_contains_list": _sets(1),
    "list_sets_intersects_list": _sets(1),
    "list_sets_equivalent_list": _sets(2),
    "cidr_ip": _fixed(_STEP),
    "cidr_contains_ip_ip": _fixed(_CONTAINS_IP),
    "cidr_contains_ip_string": _and_read_text(_CONTAINS_IP),
    "cidr_contains_cidr": _fixed(_CONTAINS_CIDR),
    "cidr_contains_cidr_string": _and_read_text(_CONTAINS_CIDR),
}


# -- what Kubernetes 1.38 estimates in another way --


def _url_part(most_per_character: int) -> Estimate:
    return lambda url: CallEstimate(_STEP, _size(url).multiply(SizeEstimate(1, most_per_character)))


def _flatten_to_depth(items: Operand, depth: Operand) -> CallEstimate:
    """A negative depth counts as unlimited."""
    node = depth.node
    if isinstance(node, Const) and type(node.value) is int and node.value < 0:
        return _new_list(float(MAX), _size(items))
    return _flatten(items, depth)


#: By overload or function.
_REVISED: Final[dict[str, Estimate]] = {
    **dict.fromkeys(("getScheme", "getHost", "getHostname", "getPort", "getQuery"), _url_part(1)),
    "getEscapedPath": _url_part(3),  # an escaped byte takes three characters
    "list_flatten_int": _flatten_to_depth,
}

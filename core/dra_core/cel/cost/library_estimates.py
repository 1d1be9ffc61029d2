"""Estimates for library functions: the greatest cost of a call and the size of its result.

Functions of lists and sets are found by overload, functions of Kubernetes by name. There is no
estimate (None) for other functions; :mod:`.estimate_calls` estimates them. An unknown size counts
as unbounded.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from dra_core.cel.celtypes import (
    BOOL,
    BYTES,
    CIDR,
    DOUBLE,
    DURATION,
    INT,
    IP,
    NAMED_FORMAT,
    QUANTITY,
    SEMVER,
    STRING,
    TIMESTAMP,
    UINT,
    URL,
    Type,
)
from dra_core.cel.cost import device_sizes
from dra_core.cel.cost.call_costs import (
    CHARACTER,
    CHECK,
    NEW_LIST,
    PATTERN,
    REQUIREMENT,
    REQUIREMENTS,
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
_ONE: Final = CallEstimate(fixed_cost(1))


def estimate_call(
    function: str, overload: str, target: Operand | None, args: Sequence[Operand]
) -> CallEstimate | None:
    """Returns the estimated cost of a call without its arguments.

    Returns None if Kubernetes has no estimate for the function.
    """
    call = Call(overload, target, args)
    by_overload = BY_OVERLOAD.get(overload)
    if by_overload is not None and (found := by_overload(call)) is not None:
        return found
    by_function = _BY_FUNCTION.get(function)
    return None if by_function is None else by_function(call)


def _read(size: SizeEstimate) -> CostEstimate:
    return size.multiply_by_cost_factor(CHARACTER)


def _read_twice(size: SizeEstimate) -> CostEstimate:
    return size.multiply_by_cost_factor(2 * CHARACTER)


def _one(_: Call) -> CallEstimate:
    return _ONE


def _traversal(call: Call) -> CallEstimate | None:
    if call.target is None:
        return None
    size = size_of(call.target)
    if not call.target.type.params:
        return CallEstimate(_read(size))
    return CallEstimate(size.multiply_by_cost(_item(call.target)))


def _includes(call: Call) -> CallEstimate | None:
    if call.target is None:
        return None
    item = _item(call.target) if call.target.type.params else fixed_cost(1)
    return CallEstimate(size_of(call.target).multiply_by_cost(item))


def _item(items: Operand) -> CostEstimate:
    if items.type.params[0] not in (STRING, BYTES):
        return fixed_cost(1)
    return fixed_cost(1).add(_read(_item_size(items)))


def _item_size(items: Operand) -> SizeEstimate:
    size = device_sizes.estimate_size((*items.path, "@items")) if items.path else None
    return size or UNKNOWN_SIZE


def _read_argument(call: Call) -> CallEstimate | None:
    return CallEstimate(_read(size_of(call.args[0]))) if call.args else None


def _read_argument_twice(call: Call) -> CallEstimate | None:
    return CallEstimate(_read_twice(size_of(call.args[0]))) if call.args else None


def _url(call: Call) -> CallEstimate | None:
    if len(call.args) != 1:
        return None
    size = size_of(call.args[0])
    return CallEstimate(_read(size), size)


def _same_size(call: Call) -> CallEstimate | None:
    if call.target is None:
        return None
    size = size_of(call.target)
    return CallEstimate(_read(size), size)


def _replace(call: Call) -> CallEstimate | None:
    if call.target is None or len(call.args) < 2:
        return None
    text, old, new = size_of(call.target), size_of(call.args[0]), size_of(call.args[1])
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


def _split(call: Call) -> CallEstimate | None:
    if call.target is None:
        return None
    size = size_of(call.target)
    most = size.max
    if len(call.args) > 1:
        node = call.args[1].node
        if isinstance(node, Const) and type(node.value) is int:
            most = node.value & MAX
    return CallEstimate(_read_twice(size), SizeEstimate(0, most))


def _join(call: Call) -> CallEstimate | None:
    if call.target is None:
        return None
    items = size_of(call.target)
    size = fixed_size(0)
    if call.target.type.params:
        size = items.multiply(_item_size(call.target))
    if call.args:
        between = SizeEstimate(max(items.min - 1, 0), max(items.max - 1, 0))
        size = size.add(size_of(call.args[0]).multiply(between))
    return CallEstimate(_read(size), size)


def _find(call: Call) -> CallEstimate | None:
    if call.target is None or not call.args:
        return None
    text = size_of(call.target)
    pattern = size_of(call.args[0]).multiply_by_cost_factor(PATTERN)
    cost = _read(text.add(fixed_size(1))).multiply(pattern)
    return CallEstimate(cost, SizeEstimate(0, text.max))


def _ip(call: Call) -> CallEstimate | None:
    return _ONE if call.overload == "cidr_ip" else _read_argument(call)


def _contains_ip(call: Call) -> CallEstimate | None:
    if not call.args:
        return None
    cost = _read(_ADDRESS.add(_ADDRESS))
    if call.overload == "cidr_contains_ip_string":
        cost = cost.add(_read(size_of(call.args[0])))
    return CallEstimate(cost)


def _contains_cidr(call: Call) -> CallEstimate | None:
    if not call.args:
        return None
    cost = _read(_ADDRESS.add(_ADDRESS)).add(_read(_ADDRESS)).add(fixed_cost(1))
    if call.overload == "cidr_contains_cidr_string":
        cost = cost.add(_read(size_of(call.args[0])))
    return CallEstimate(cost)


def _check(_: Call) -> CallEstimate:
    return CallEstimate(fixed_cost(CHECK))


def _selector(call: Call) -> CallEstimate | None:
    if len(call.args) != 1:
        return None
    size = size_of(call.args[0])
    requirements = size.multiply_by_cost_factor(REQUIREMENTS).multiply_by_cost_factor(REQUIREMENT)
    return CallEstimate(fixed_cost(NEW_LIST).add(_read(size)).add(requirements))


def _validate(call: Call) -> CallEstimate | None:
    if not call.args:
        return None
    text = _read(size_of(call.args[0]))
    return CallEstimate(text.multiply_by_cost_factor(_FORMAT_PATTERN * PATTERN))


def _equal(call: Call) -> CallEstimate | None:
    if len(call.args) != 2:
        return None
    left, right = call.args
    if left.type != right.type:
        return None
    if left.type == URL:
        size = right.computed_size or fixed_size(1)
        return CallEstimate(_read(SizeEstimate(1, size.max)))
    return _EQUALITIES.get(left.type)


_EQUALITIES: Final = {
    **dict.fromkeys((IP, CIDR, QUANTITY, SEMVER, *authorization.TYPES), _ONE),
    NAMED_FORMAT: CallEstimate(_read(SizeEstimate(1, _FORMAT_NAME))),
}

_BY_FUNCTION: Final[dict[str, Estimate]] = {
    **dict.fromkeys(("isSorted", "sum", "max", "min", "indexOf", "lastIndexOf"), _traversal),
    "includes": _includes,
    "url": _url,
    **dict.fromkeys(("lowerAscii", "upperAscii", "substring", "trim"), _same_size),
    "replace": _replace,
    "split": _split,
    "join": _join,
    "find": _find,
    "findAll": _find,
    **dict.fromkeys(("cidr", "isIP", "isCIDR", "quantity", "isQuantity"), _read_argument),
    **dict.fromkeys(("semver", "isSemver"), _read_argument),
    "ip": _ip,
    "ip.isCanonical": _read_argument_twice,
    "containsIP": _contains_ip,
    "containsCIDR": _contains_cidr,
    "validate": _validate,
    "format.named": _one,
    **dict.fromkeys(("masked", "prefixLength", "family", "isUnspecified", "isLoopback"), _one),
    **dict.fromkeys(("isLinkLocalMulticast", "isLinkLocalUnicast", "isGlobalUnicast"), _one),
    **dict.fromkeys(("sign", "asInteger", "isInteger", "asApproximateFloat"), _one),
    **dict.fromkeys(("isGreaterThan", "isLessThan", "compareTo", "add", "sub"), _one),
    **dict.fromkeys(("major", "minor", "patch"), _one),
    **dict.fromkeys(("getScheme", "getHostname", "getHost"), _one),
    **dict.fromkeys(("getPort", "getEscapedPath", "getQuery"), _one),
    "check": _check,
    "fieldSelector": _selector,
    "labelSelector": _selector,
    **dict.fromkeys(("serviceAccount", "path", "group", "resource", "subresource"), _one),
    **dict.fromkeys(("namespace", "name", "allowed", "reason", "error", "errored"), _one),
    "_==_": _equal,
}


class Call(NamedTuple):
    overload: str
    target: Operand | None
    args: Sequence[Operand]


#: Estimates a call; returns None if the library has no estimate for its operands.
Estimate = Callable[[Call], CallEstimate | None]


def size_of(operand: Operand) -> SizeEstimate:
    return operand.computed_size or UNKNOWN_SIZE


def _literal(operand: Operand, otherwise: int) -> int:
    node = operand.node
    if not isinstance(node, Const) or type(node.value) is not int:
        return otherwise
    return max(node.value, 0)


def _new_list(factor: float, size: SizeEstimate) -> CallEstimate:
    cost = size.multiply_by_cost_factor(factor).add(fixed_cost(1)).add(fixed_cost(NEW_LIST))
    return CallEstimate(cost, size)


def _slice(call: Call) -> CallEstimate | None:
    if call.target is None or len(call.args) != 2:
        return None
    start = _literal(call.args[0], 0)
    end = _literal(call.args[1], size_of(call.target).max)
    return _new_list(1, fixed_size((end - start) & MAX))  # wraps around, as in cel-go


def _range(call: Call) -> CallEstimate | None:
    if call.target is not None or len(call.args) != 1:
        return None
    return _new_list(1, fixed_size(_literal(call.args[0], MAX)))


def _reverse(call: Call) -> CallEstimate | None:
    if call.target is None or call.args:
        return None
    return _new_list(1, size_of(call.target))


def _flatten(call: Call) -> CallEstimate | None:
    if call.target is None or len(call.args) > 1:
        return None
    depth = _literal(call.args[0], MAX) if call.args else 1
    return _new_list(float(depth), size_of(call.target))


def _all_with_all(size: SizeEstimate, factor: float = 2.0) -> CallEstimate:
    return _new_list(factor, size.multiply(size))


def _distinct(call: Call) -> CallEstimate | None:
    return None if call.target is None or call.args else _all_with_all(size_of(call.target))


def _sort(of: Type) -> Estimate:
    factor = _sort_factor(of)

    def sort(call: Call) -> CallEstimate | None:
        if call.target is None or call.args:
            return None
        return _all_with_all(size_of(call.target), factor)

    return sort


def _sort_by(of: Type) -> Estimate:
    factor = _sort_factor(of)

    def sort_by(call: Call) -> CallEstimate | None:
        if call.target is None or len(call.args) != 1:
            return None
        return _all_with_all(size_of(call.args[0]), factor)

    return sort_by


def _sort_factor(of: Type) -> float:
    return 2.0 + CHARACTER if of in (STRING, BYTES) else 2.0


def _sets(factor: int) -> Estimate:
    def sets(call: Call) -> CallEstimate | None:
        if len(call.args) != 2:
            return None
        left, right = map(size_of, call.args)
        pairs = left.multiply(right).multiply_by_cost_factor(factor)
        return CallEstimate(pairs.add(fixed_cost(1)))

    return sets


_KINDS: Final = (INT, UINT, DOUBLE, BOOL, DURATION, TIMESTAMP, STRING, BYTES)


BY_OVERLOAD: Final[dict[str, Estimate]] = {
    "list_slice": _slice,
    "lists_range": _range,
    "list_reverse": _reverse,
    "list_flatten": _flatten,
    "list_flatten_int": _flatten,
    "list_distinct": _distinct,
    **{f"list_{of.name}_sort": _sort(of) for of in _KINDS},
    **{f"list_{of.name}_sortByAssociatedKeys": _sort_by(of) for of in _KINDS},
    "list_sets_contains_list": _sets(1),
    "list_sets_intersects_list": _sets(1),
    "list_sets_equivalent_list": _sets(2),
}

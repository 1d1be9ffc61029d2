"""Implements field access, literals and loops for both the fast and the exact CEL evaluator."""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import Any, Final

from dra_core.cel.cost.call_costs import traversal_cost
from dra_core.cel.errors import EvalError
from dra_core.cel.evaluate.limits import Deadline
from dra_core.cel.evaluate.steps import ObjectStep
from dra_core.cel.library.bounds import check_items
from dra_core.cel.library.messages import ObjectValue
from dra_core.cel.library.two_variable import insert_in_place, merge_in_place
from dra_core.cel.values import INT_MAX, INT_MIN, Map, Optional, Uint, Value, equal, key_of, type_of

#: Each converted item of an object counts as this number of copied items.
_CONVERTED: Final = 4
#: The result of a loop before the first iteration uses it.
UNSET: Final = object()


def is_empty(value: Value) -> bool:
    return (type(value) is list or type(value) is Map) and not value


def unequal(left: Value, right: Value) -> bool:
    try:
        return not equal(left, right)
    except EvalError:
        return True


def has_value(value: Value) -> bool:
    if type(value) is not Optional:
        raise EvalError("a list or map item is marked with ?, but its value is not optional")
    return value.has_value


def put_entry(
    entries: dict[Any, tuple[Value, Value]], key: Value, value: Value, *, optional: bool
) -> None:
    """Adds an entry to a CEL map literal. An ``optional`` entry without a value removes the key."""
    if type(key) is Optional and key.has_value:
        key = copy.copy(key)  # each use of an optional is a different key
    held = key_of(key)
    if optional:
        if not has_value(value):
            entries.pop(held, None)
            return
        value = value.value
    entries[held] = (key, value)


def construct(step: ObjectStep, values: list[Value], deadline: Deadline) -> Value:
    fields: dict[str, Value] = {}
    for place, (name, value) in enumerate(zip(step.names, values, strict=True)):
        if place in step.optional:
            if not has_value(value):
                fields.pop(name, None)
                continue
            fields[name] = value.value
        else:
            fields[name] = value
    value = step.make(fields)
    deadline.count_items(_CONVERTED * traversal_cost(value))
    return value


def is_member(value: Value, keys: frozenset[object]) -> bool:
    """Evaluates ``value in [...]`` for a constant list, whose items are in the set ``keys``.

    Raises ``Aborted`` if ``value`` has a type that cannot be a map key.
    """
    return key_of(value) in keys


def loop_items(value: Value, *, pairs: bool) -> list[Value]:
    if type(value) is list:
        return list(enumerate(value)) if pairs else value
    if type(value) is Map:
        return list(value.items()) if pairs else list(value.keys())
    raise EvalError(f"got '{type_of(value).name}', expected iterable type")


def extend_list(call: Callable[..., Value], accu: Value, more: Value) -> Value:
    """Appends the items of ``more`` to ``accu``, the list that a CEL loop is building.

    If either value is not a list, returns ``call(accu, more)`` instead.
    """
    if type(accu) is not list or type(more) is not list:
        return call(accu, more)
    check_items(len(accu) + len(more))
    accu.extend(more)
    return accu


def insert_entries(call: Callable[..., Value], accu: Value, *more: Value) -> Value:
    """Adds entries in place to ``accu``, the map that a CEL loop is building.

    ``more`` is a key and a value, or a map. If the types are wrong, returns ``call(accu, *more)``.
    """
    if type(accu) is not Map:
        return call(accu, *more)
    if len(more) == 2:
        return insert_in_place(accu, *more)
    return merge_in_place(accu, *more) if type(more[0]) is Map else call(accu, *more)


#: Types that ``key`` can have in ``container[key]``.
KEYS: Final = frozenset((str, int, Uint, bool, float))


def check_key(value: Value) -> Value:
    """Returns ``value`` if it can be a map key or list index, and raises ``EvalError`` if not."""
    if type(value) not in KEYS:
        raise EvalError(f"a map key or list index cannot have the type {type_of(value).name}")
    return value


def get_item(container: Value, key: Value) -> Value:
    found = find_item(container, key)
    if found is None:
        if type(container) is ObjectValue:
            return container.defaults[key]
        raise no_such_key(container, key)
    return found[0]


def find_item(container: Value, key: Value) -> tuple[Value] | None:
    """Looks up ``container[key]``. Returns the value in a tuple, or None if the key is missing.

    The tuple distinguishes a null value from a missing key. Raises ``EvalError`` if the key cannot
    be a list index, or is not a field of the object.
    """
    if type(container) is Map:
        entry = container.find(key)
        if entry is not None:
            return (entry[1],)
        return None if container.default is None else (container.default,)
    if type(container) is list:
        place = index_of(key)
        return (container[place],) if 0 <= place < len(container) else None
    return container.find(key) if type(container) is ObjectValue else None


def index_of(key: Value) -> int:
    kind = type(key)
    if kind is int:
        return key  # type: ignore[no-any-return]
    if kind is Uint or kind is float:
        if INT_MIN < key <= INT_MAX and key == int(key):
            return int(key)
        raise EvalError(f"list index {key} is not a whole number, or is out of range")
    raise EvalError(f"a list index must be a number, but has the type {type_of(key).name}")


def no_such_key(container: Value, key: Value) -> EvalError:
    if type(container) is list:
        return EvalError(f"index out of bounds: {key}")
    return EvalError(f"no such key: {key}")

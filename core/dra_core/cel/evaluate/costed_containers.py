"""Evaluates the list, map and object literals in a CEL expression, and counts their exact cost."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Any

from dra_core.cel.errors import EvalError
from dra_core.cel.evaluate.cost_tracker import CostTracker, Failure
from dra_core.cel.evaluate.costed_calls import identifiers, located
from dra_core.cel.evaluate.operations import has_value, put_entry
from dra_core.cel.evaluate.steps import ConstStep, Env, Run, Step
from dra_core.cel.values import Map, Value

#: Returns the values of some consecutive items of a list, or a failure.
_Part = Callable[[Env], "list[Value] | Failure"]


def in_parts(items: Sequence[Step], runs: Sequence[Run]) -> list[_Part]:
    """Splits a list literal into parts, so that consecutive constants are evaluated at once.

    Each item that is not constant becomes a separate part. Returns an empty list if splitting would
    not save time.
    """
    parts: list[_Part] = []
    for constant, group in groupby(zip(items, runs, strict=True), key=_is_constant):
        pairs = list(group)
        if constant:
            parts.append(_constants([item for item, _ in pairs]))
        else:
            parts += [_one(run) for _, run in pairs]
    return parts if 2 * len(parts) < len(items) else []


def _is_constant(item: tuple[Step, Run]) -> bool:
    return type(item[0]) is ConstStep


def _constants(items: Sequence[Step]) -> _Part:
    steps = identifiers(items)
    values = [item.value for item in items if isinstance(item, ConstStep)]

    def constants(env: Env) -> list[Value]:
        env[-2].push_all(steps, values)
        return values

    return constants


def _one(run: Run) -> _Part:
    def one(env: Env) -> list[Value] | Failure:
        value = run(env)
        return value if type(value) is Failure else [value]

    return one


def gathered(parts: Sequence[_Part], env: Env) -> Value:
    values: list[Value] = []
    for part in parts:
        some = part(env)
        if type(some) is Failure:
            return some
        values += some  # type: ignore[arg-type]
    return values


def list_of(runs: Sequence[Run], optional: frozenset[int], env: Env) -> Value:
    values = []
    for place, run in enumerate(runs):
        value = run(env)
        if type(value) is Failure:
            return value
        if place in optional:
            try:
                if not has_value(value):
                    continue
            except EvalError as error:
                return Failure(error)
            value = value.value
        values.append(value)
    return values


def map_of(runs: Sequence[tuple[Run, Run]], optional: frozenset[int], env: Env) -> Value:
    entries: dict[Any, tuple[Value, Value]] = {}
    for place, (key_run, value_run) in enumerate(runs):
        key = key_run(env)
        if type(key) is Failure:
            return key
        value = value_run(env)
        if type(value) is Failure:
            return value
        try:
            put_entry(entries, key, value, optional=place in optional)
        except EvalError as error:
            return Failure(error)
    return Map(entries)


def record_literal(
    tracker: CostTracker, items: tuple[int, ...], cost: int, step_id: int, value: Value
) -> None:
    if type(value) is Failure:
        located(value.error, step_id)
    tracker.pop(items)
    tracker.cost += cost
    tracker.push(step_id, value)

"""Evaluates field accesses such as ``device.attributes["d"].x``, and counts their exact cost.

Such a chain of accesses is called a path. It costs 1, plus 1 for each ``.name`` or ``[key]``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import itemgetter

from dra_core.cel.errors import EvalError, no_such_overload
from dra_core.cel.evaluate import steps
from dra_core.cel.evaluate.cost_tracker import ATTRIBUTE, CostTracker, Failure
from dra_core.cel.evaluate.operations import UNSET, check_key, find_item, get_item, is_empty
from dra_core.cel.evaluate.steps import Env, Run, Step, identifier
from dra_core.cel.values import NONE, Map, Optional, Value

#: Reads one part of a path from a container and returns it in a tuple. The last argument is true
#: after a part with ``?``: a missing key then gives None instead of an error.
Part = Callable[[Env, Value, bool], tuple[Value] | None]


class Paths:
    def __init__(self, run: Callable[[Step], Run]) -> None:
        self._run = run
        #: Functions that compute the first value of a loop's result, by its index in ``Env``.
        self.inits: dict[int, Run] = {}

    def step(self, step: steps.AttributeStep) -> Run:
        attribute = step.attribute
        read = self.attribute(attribute)
        step_id = identifier(step)
        dropped, cost = _observed(attribute, presence=step.presence)
        presence = step.presence

        def observed(env: Env) -> Value:
            value = read(env)
            if presence and type(value) is Optional:
                value = value.has_value
            tracker: CostTracker = env[-2]
            for one in dropped:
                tracker.drop(one)
            tracker.cost += cost
            tracker.push(step_id, value)
            return value

        return observed

    def attribute(self, attribute: steps.Attribute) -> Run:
        """Returns a function that evaluates a field access such as ``device.attributes["d"].x``.

        The function counts a cost of 1 for each ``.name`` or ``[key]``. :meth:`step` adds 1 more.
        """
        if isinstance(attribute, steps.Conditional):
            return self._conditional(attribute)
        if isinstance(attribute, steps.Variable):
            start = (
                itemgetter(attribute.slot) if attribute.accu is None else self._accu(attribute.accu)
            )
        else:
            assert isinstance(attribute, steps.Relative)  # noqa: S101
            start = self._run(attribute.operand)
        path = _path(start, [self._part(one) for one in attribute.qualifiers])
        if isinstance(attribute, steps.Variable) and attribute.rooted:
            return _uncounted(path)
        return path

    def _accu(self, slots: steps.Slots) -> Run:
        slot, in_place, init = slots.accu, slots.in_place, self.inits[slots.accu]

        def accumulator(env: Env) -> Value:
            value = env[slot]
            if value is UNSET:
                value = env[slot] = init(env)
                env[in_place] = is_empty(value)
                if env[in_place]:
                    value = env[slot] = [] if type(value) is list else Map({})
            return value

        return accumulator

    def _conditional(self, attribute: steps.Conditional) -> Run:
        condition = self._run(attribute.condition)
        truthy, falsy = self.attribute(attribute.truthy), self.attribute(attribute.falsy)

        def conditional(env: Env) -> Value:
            decided = condition(env)
            if decided is True:
                return truthy(env)
            if decided is False:
                return falsy(env)
            return decided if type(decided) is Failure else Failure(no_such_overload())

        return conditional

    def _part(self, qualifier: steps.Qualifier) -> tuple[bool, Part]:
        key = None if qualifier.attribute is None else self.attribute(qualifier.attribute)
        return qualifier.optional, _part(qualifier, key)


def _observed(attribute: steps.Attribute, *, presence: bool) -> tuple[tuple[int, ...], int]:
    if isinstance(attribute, steps.Conditional):
        parts = (attribute.falsy.id, attribute.truthy.id, identifier(attribute.condition))
        return parts, -ATTRIBUTE if presence else 0
    return (attribute.id,), 0 if presence else ATTRIBUTE


def _uncounted(path: Run) -> Run:
    def uncounted(env: Env) -> Value:
        outside = env.copy()
        outside[-2] = CostTracker(env[-2].limit)
        return path(outside)

    return uncounted


def _path(start: Run, parts: Sequence[tuple[bool, Part]]) -> Run:
    def path(env: Env) -> Value:
        value = start(env)
        if type(value) is Failure:
            return value
        through = type(value) is Optional
        if through:
            if not value.has_value:
                return value
            value = value.value
        try:
            for optional, part in parts:
                through = through or optional
                found = part(env, value, through)
                if found is None:
                    return NONE
                value = found[0]
        except EvalError as error:
            return Failure(error)
        return Optional(has_value=True, value=value) if through else value

    return path


def _part(qualifier: steps.Qualifier, read: Run | None) -> Part:
    step_id, constant, test, relative = (
        qualifier.id,
        qualifier.value,
        qualifier.test,
        qualifier.relative,
    )

    def part(env: Env, container: Value, through: bool) -> tuple[Value] | None:
        tracker: CostTracker = env[-2]
        try:
            key = constant if read is None else _key(read(env))
            if through or test:
                found = find_item(container, key)
                if through and found is None:
                    return None
                if not through:
                    found = (found is not None,)
            else:
                found = (get_item(container, key),)
        except EvalError as error:
            error.node = error.node or step_id
            if not through:
                _seen(tracker, step_id, Failure(error), relative=relative)
            raise
        _seen(tracker, step_id, found[0] if found else None, relative=relative)
        return found

    return part


def _key(value: Value) -> Value:
    if type(value) is Failure:
        raise value.error
    return check_key(value)


def _seen(tracker: CostTracker, step: int, value: Value, *, relative: bool) -> None:
    if relative:
        tracker.drop(step)
    tracker.cost += 1
    tracker.push(step, value)

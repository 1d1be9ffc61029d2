"""The fast evaluator: evaluates a CEL expression, and counts only an upper bound of its cost.

Each operation of the expression becomes a Python function. If the upper bound exceeds the cost
limit, the caller repeats the evaluation with the exact evaluator, :mod:`.costed`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final

from dra_core.cel.errors import EvalError, no_such_overload
from dra_core.cel.evaluate import steps
from dra_core.cel.evaluate.charges import call_charge, charged, equality_charge
from dra_core.cel.evaluate.cost_tracker import LIST, MAP, OBJECT, Failure
from dra_core.cel.evaluate.limits import CostLimitNear, Deadline
from dra_core.cel.evaluate.operations import (
    UNSET,
    check_key,
    construct,
    find_item,
    get_item,
    has_value,
    is_empty,
    is_member,
    loop_items,
    put_entry,
    unequal,
)
from dra_core.cel.evaluate.steps import Env, Run, Step
from dra_core.cel.values import NONE, Map, Optional, Value, equal


@dataclass(frozen=True, slots=True)
class Evaluator:
    run: Run
    #: The greatest cost of all steps outside of loops.
    fixed_cost: int


def compile_step(step: Step) -> Evaluator:
    compiler = _Compiler()
    run = compiler.run(step)
    return Evaluator(run, compiler.fixed_cost)


#: The greatest cost of a step without the steps inside it, by type. All other steps cost one unit.
_STEP_COSTS: Final = {steps.ListStep: LIST, steps.MapStep: MAP, steps.ObjectStep: OBJECT}


class _Compiler:
    def __init__(self) -> None:
        #: The greatest cost of the steps compiled so far, without steps in loops.
        self.fixed_cost = 0
        #: How many of the steps compiled so far are charged when they run.
        self._charged = 0
        #: Whether an error can skip a step that cel-go would still run and charge. If ``||``,
        #: ``&&`` or a loop ignores the error, the cost bound would be too low.
        self._may_undercharge = False
        self._makers: dict[type[Step], Callable[[Any], Run]] = {
            steps.ConstStep: _constant,
            steps.AttributeStep: self._attribute_step,
            steps.LogicStep: self._logic,
            steps.EqualStep: self._equal,
            steps.CallStep: self._call,
            steps.ExtendStep: self._extend,
            steps.NotFalseStep: self._not_false,
            steps.MemberStep: self._member,
            steps.OrStep: self._or,
            steps.ListStep: self._list,
            steps.MapStep: self._map,
            steps.ObjectStep: self._object,
            steps.FoldStep: self._fold,
        }
        #: Functions that compute the first value of a loop's result, by its index in ``Env``.
        self._inits: dict[int, Run] = {}

    def run(self, step: Step) -> Run:
        self.fixed_cost += _STEP_COSTS.get(type(step), 1)
        return self._makers[type(step)](step)

    def _args(self, args: Sequence[Step]) -> list[Run]:
        runs = []
        # cel-go can evaluate an argument after another one failed, see ``CallStep.eager``.
        for place, arg in enumerate(args):
            before = self._charged
            runs.append(self.run(arg))
            self._may_undercharge = self._may_undercharge or (place > 0 and self._charged > before)
        return runs

    # -- attributes --------------------------------------------------------------------------------
    def _attribute_step(self, step: steps.AttributeStep) -> Run:
        read = self._attribute(step.attribute)
        if not step.presence:
            return read

        def present(env: Env) -> Value:
            value = read(env)
            return value.has_value if type(value) is Optional else value

        return present

    def _attribute(self, attribute: steps.Attribute) -> Run:
        self.fixed_cost += 1 + len(attribute.qualifiers)
        if isinstance(attribute, steps.Conditional):
            return self._conditional(attribute)
        keys = plain_keys(attribute.qualifiers)
        if isinstance(attribute, steps.Variable):
            if attribute.accu is None:
                slot = attribute.slot
                if keys is not None:
                    return plain_path(slot, keys)
                return from_start(itemgetter(slot), self._qualifiers(attribute))
            start = self._accumulator(attribute.accu)
        else:
            assert isinstance(attribute, steps.Relative)  # noqa: S101
            start = self.run(attribute.operand)
        return from_start(start, self._qualifiers(attribute)) if attribute.qualifiers else start

    def _accumulator(self, slots: steps.Slots) -> Run:
        slot, in_place, init = slots.accu, slots.in_place, self._inits[slots.accu]

        def accumulator(env: Env) -> Value:
            value = env[slot]
            if value is UNSET:
                value = env[slot] = initial_value(init, env)
                env[in_place] = is_empty(value)
                if env[in_place]:
                    value = env[slot] = [] if type(value) is list else Map({})
            if type(value) is Failure:
                raise value.error
            return value

        return accumulator

    def _conditional(self, attribute: steps.Conditional) -> Run:
        condition = self.run(attribute.condition)
        truthy = self._attribute(attribute.truthy)
        falsy = self._attribute(attribute.falsy)

        def conditional(env: Env) -> Value:
            decided = condition(env)
            if decided is True:
                return truthy(env)
            if decided is False:
                return falsy(env)
            raise no_such_overload()

        return conditional

    def _qualifiers(self, attribute: steps.Attribute) -> list[tuple[bool, bool, Value, Run | None]]:
        return [
            (
                qualifier.optional,
                qualifier.test,
                qualifier.value,
                None if qualifier.attribute is None else self._attribute(qualifier.attribute),
            )
            for qualifier in attribute.qualifiers
        ]

    # -- operators and calls -----------------------------------------------------------------------
    def _logic(self, step: steps.LogicStep) -> Run:
        runs = [self.run(term) for term in step.terms]
        decided_by, may_undercharge = step.decided_by, self._may_undercharge

        def logic(env: Env) -> Value:
            failure: EvalError | None = None
            for run in runs:
                try:
                    value = run(env)
                except EvalError as error:
                    if may_undercharge:
                        raise CostLimitNear from None
                    failure = failure or error
                    continue
                if value is decided_by:
                    return value
                if type(value) is not bool:
                    failure = failure or no_such_overload()
            if failure is not None:
                raise failure
            return not decided_by

        return logic

    def _equal(self, step: steps.EqualStep) -> Run:
        left, right = runs = self._args(step.args)
        most, cost = equality_charge(step)
        self.fixed_cost += most
        if cost is not None:
            self._charged += 1
            return charged(unequal if step.negated else equal, cost, runs, copies=False)
        if not step.negated:
            return lambda env: equal(left(env), right(env))

        return lambda env: unequal(left(env), right(env))

    def _call(self, step: steps.CallStep) -> Run:
        call = step.call
        runs = self._args(step.args)
        cost = call_charge(step)
        if cost is not None:
            self._charged += 1
            return charged(call, cost, runs, copies=step.copies)
        if len(runs) == 1:
            (only,) = runs
            return lambda env: call(only(env))
        if len(runs) == 2:
            first, second = runs
            if step.copies:
                return _copying(call, first, second)
            return lambda env: call(first(env), second(env))
        return lambda env: call(*[run(env) for run in runs])

    def _extend(self, step: steps.ExtendStep) -> Run:
        runs = self._args(step.args)
        slot, call, extend_in_place = step.slots.in_place, step.call, step.extend_in_place
        cost = call_charge(step)

        def extending(env: Env) -> Value:
            values = [run(env) for run in runs]
            if env[slot]:
                return extend_in_place(call, *values)
            value = call(*values)
            env[-1].count_copy(value)
            return value

        if cost is None:
            return extending
        self._charged += 1
        return charged(call, cost, runs, copies=step.copies)  # a text is not changed in place

    def _not_false(self, step: steps.NotFalseStep) -> Run:
        run = self.run(step.args[0])
        may_undercharge = self._may_undercharge

        def not_false(env: Env) -> Value:
            try:
                value = run(env)
            except EvalError:
                if may_undercharge:
                    raise CostLimitNear from None
                return True
            return value if type(value) is bool else True

        return not_false

    def _member(self, step: steps.MemberStep) -> Run:
        run, keys = self.run(step.arg), step.keys
        return lambda env: is_member(run(env), keys)

    def _or(self, step: steps.OrStep) -> Run:
        left, right, unwrap = self.run(step.left), self.run(step.right), step.unwrap

        def either(env: Env) -> Value:
            value = left(env)
            if type(value) is not Optional:
                raise no_such_overload()
            if not value.has_value:
                return right(env)
            return value.value if unwrap else value

        return either

    # -- containers --------------------------------------------------------------------------------
    def _list(self, step: steps.ListStep) -> Run:
        runs = [self.run(item) for item in step.items]
        optional = step.optional
        if not optional:
            return lambda env: [run(env) for run in runs]

        def items(env: Env) -> Value:
            found = []
            for place, run in enumerate(runs):
                value = run(env)
                if place in optional:
                    if not has_value(value):
                        continue
                    value = value.value
                found.append(value)
            return found

        return items

    def _map(self, step: steps.MapStep) -> Run:
        pairs = [
            (self.run(key), self.run(value))
            for key, value in zip(step.keys, step.values, strict=True)
        ]
        optional = step.optional

        def entries(env: Env) -> Value:
            found: dict[Any, tuple[Value, Value]] = {}
            for place, (key_run, value_run) in enumerate(pairs):
                key, value = key_run(env), value_run(env)
                put_entry(found, key, value, optional=place in optional)
            return Map(found)

        return entries

    def _object(self, step: steps.ObjectStep) -> Run:
        runs = [self.run(value) for value in step.values]

        def constructed(env: Env) -> Value:
            return construct(step, [run(env) for run in runs], env[-1])

        return constructed

    # -- loops -------------------------------------------------------------------------------------
    def _fold(self, step: steps.FoldStep) -> Run:
        slots = step.slots
        over = self.run(step.range)
        self._inits[slots.accu] = self.run(slots.init)
        outside, self.fixed_cost = self.fixed_cost, 0
        condition, body = self.run(step.condition), self.run(step.step)
        once, self.fixed_cost = self.fixed_cost, outside
        result = self.run(step.result)
        self._charged += 1
        may_undercharge = self._may_undercharge
        accu, in_place, var, var2, pairs = (
            slots.accu,
            slots.in_place,
            slots.var,
            slots.var2,
            step.pairs,
        )

        def fold(env: Env) -> Value:
            items = loop_items(over(env), pairs=pairs)
            env[-2].charge(len(items) * once)
            env[accu], env[in_place] = UNSET, None
            deadline: Deadline = env[-1]
            for item in items:
                if pairs:
                    env[var], env[var2] = item
                else:
                    env[var] = item
                try:
                    if condition(env) is False:
                        break
                except EvalError:  # the loop goes on
                    if may_undercharge:
                        raise CostLimitNear from None
                try:
                    env[accu] = body(env)
                except EvalError as error:
                    if may_undercharge:
                        raise CostLimitNear from None
                    env[accu] = Failure(error)
                deadline.count_iteration()
            return result(env)

        return fold


def _copying(call: Callable[..., Value], left: Run, right: Run) -> Run:
    def copying(env: Env) -> Value:
        value = call(left(env), right(env))
        env[-1].count_copy(value)
        return value

    return copying


def _constant(step: steps.ConstStep) -> Run:
    value = step.value
    return lambda _: value


def initial_value(init: Run, env: Env) -> Value:
    try:
        return init(env)
    except EvalError as error:
        return Failure(error)


def plain_keys(qualifiers: Iterable[steps.Qualifier]) -> list[str] | None:
    keys = []
    for one in qualifiers:
        if one.attribute is not None or one.optional or one.test or type(one.value) is not str:
            return None
        keys.append(one.value)
    return keys


def plain_path(slot: int, keys: list[str]) -> Run:
    def path(env: Env) -> Value:
        value = env[slot]
        if type(value) is Optional:
            return qualified(value, [(False, False, key, None) for key in keys], env)
        for key in keys:
            if type(value) is Map and (found := value.entries.get(key)) is not None:
                value = found[1]
            else:
                value = get_item(value, key)
        return value

    return path if keys else itemgetter(slot)


# Each qualifier is a part of a path: whether it has a ``?``, whether ``has()`` asks for it, its
# constant key, and the function that computes any other key.
def from_start(start: Run, qualifiers: list[tuple[bool, bool, Value, Run | None]]) -> Run:
    return lambda env: qualified(start(env), qualifiers, env)


def qualified(
    value: Value, qualifiers: list[tuple[bool, bool, Value, Run | None]], env: Env
) -> Value:
    through = type(value) is Optional
    if through:
        if not value.has_value:
            return value
        value = value.value
    for optional, test, constant, run in qualifiers:
        key = constant if run is None else check_key(run(env))
        through = through or optional
        if through or test:
            found = find_item(value, key)
            if not through:
                value = found is not None
            elif found is None:
                return NONE
            else:
                value = found[0]
        else:
            value = get_item(value, key)
    return Optional(has_value=True, value=value) if through else value

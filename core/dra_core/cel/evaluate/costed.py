"""The exact evaluator: evaluates a CEL expression and counts the same cost as Kubernetes.

Errors are returned as values (``Failure``) instead of being raised, because Kubernetes continues to
evaluate and to count costs after an error.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from dra_core.cel.errors import EvalError, no_such_overload
from dra_core.cel.evaluate import costed_calls as calls
from dra_core.cel.evaluate import costed_containers as containers
from dra_core.cel.evaluate import steps
from dra_core.cel.evaluate.cost_tracker import LIST, MAP, OBJECT, CostTracker, Failure
from dra_core.cel.evaluate.costed_paths import Paths
from dra_core.cel.evaluate.limits import Deadline
from dra_core.cel.evaluate.operations import UNSET, construct, is_member, loop_items, unequal
from dra_core.cel.evaluate.steps import Env, Run, Step, identifier
from dra_core.cel.values import Optional, Value, equal


def compile_step(step: Step) -> Run:
    return _Compiler().run(step)


class _Compiler:
    def __init__(self) -> None:
        self._paths = Paths(self.run)
        self._makers: dict[type[Step], Callable[[Any], Run]] = {
            steps.ConstStep: _constant,
            steps.AttributeStep: self._paths.step,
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

    def run(self, step: Step) -> Run:
        return self._makers[type(step)](step)

    def _logic(self, step: steps.LogicStep) -> Run:
        runs = [self.run(term) for term in step.terms]
        terms = calls.identifiers(step.terms)
        step_id, decided_by = step.id, step.decided_by

        def logic(env: Env) -> Value:
            value = decided(runs, env, decided_by)
            if type(value) is Failure:
                calls.located(value.error, step_id)
            tracker: CostTracker = env[-2]
            for term in terms:
                tracker.drop(term)
            tracker.push(step_id, value)
            return value

        return logic

    def _equal(self, step: steps.EqualStep) -> Run:
        left, right = (self.run(arg) for arg in step.args)
        compare = unequal if step.negated else _equal
        charge, step_id = calls.charging(step.id, step.function, step.overload, step.args), step.id

        def equality(env: Env) -> Value:
            a, b = left(env), right(env)
            value = a if type(a) is Failure else b if type(b) is Failure else compare(a, b)
            if type(value) is Failure:
                calls.located(value.error, step_id)
            charge(env, value)
            return value

        return equality

    # -- calls -------------------------------------------------------------------------------------
    def _call(self, step: steps.CallStep) -> Run:
        charge = calls.charging(step.id, step.function, step.overload, step.args)
        runs = [self.run(arg) for arg in step.args]
        if len(runs) == 1:
            return calls.unary(step, runs[0], charge)
        if step.eager:
            return calls.binary(step, runs[0], runs[1], charge)
        return calls.any_arity(step, runs, charge)

    def _extend(self, step: steps.ExtendStep) -> Run:
        slot, call, extend_in_place, step_id = (
            step.slots.in_place,
            step.call,
            step.extend_in_place,
            step.id,
        )
        charge = calls.charging(step.id, step.function, step.overload, step.args)
        runs = [self.run(arg) for arg in step.args]
        gather = calls.both_values if step.eager else calls.all_values

        def extended_accu(env: Env) -> Value:
            value = gather(runs, env)
            if type(value) is not Failure:
                in_place = env[slot]
                args = (call, *value) if in_place else value
                value = calls.called(extend_in_place if in_place else call, args, step_id)
                if not in_place:
                    env[-1].count_copy(value)
            charge(env, value)
            return value

        return extended_accu

    def _not_false(self, step: steps.NotFalseStep) -> Run:
        run = self.run(step.args[0])
        charge = calls.charging(step.id, step.function, step.overload, step.args)

        def not_false(env: Env) -> Value:
            value = run(env)
            value = value if type(value) is bool else True
            charge(env, value)
            return value

        return not_false

    def _member(self, step: steps.MemberStep) -> Run:
        run, keys, step_id = self.run(step.arg), step.keys, step.id

        def member(env: Env) -> Value:
            value = run(env)
            if type(value) is not Failure:
                value = is_member(value, keys)
            env[-2].push(step_id, value)
            return value

        return member

    def _or(self, step: steps.OrStep) -> Run:
        left, right, unwrap, step_id = (
            self.run(step.left),
            self.run(step.right),
            step.unwrap,
            step.id,
        )

        def either(env: Env) -> Value:
            value = left(env)
            if type(value) is Optional:
                if not value.has_value:
                    value = right(env)
                elif unwrap:
                    value = value.value
            elif type(value) is not Failure:
                value = Failure(no_such_overload())
            env[-2].push(step_id, value)
            return value

        return either

    # -- containers --------------------------------------------------------------------------------
    def _list(self, step: steps.ListStep) -> Run:
        runs = [self.run(item) for item in step.items]
        optional, step_id, items = step.optional, step.id, calls.identifiers(step.items)
        parts = [] if optional else containers.in_parts(step.items, runs)

        def listed(env: Env) -> Value:
            value = (
                containers.gathered(parts, env)
                if parts
                else containers.list_of(runs, optional, env)
            )
            containers.record_literal(env[-2], items, LIST, step_id, value)
            return value

        return listed

    def _map(self, step: steps.MapStep) -> Run:
        pairs = list(zip(step.keys, step.values, strict=True))
        runs = [(self.run(key), self.run(value)) for key, value in pairs]
        optional, step_id = step.optional, step.id
        items = calls.identifiers([part for pair in pairs for part in pair])

        def mapped(env: Env) -> Value:
            value = containers.map_of(runs, optional, env)
            containers.record_literal(env[-2], items, MAP, step_id, value)
            return value

        return mapped

    def _object(self, step: steps.ObjectStep) -> Run:
        runs = [self.run(value) for value in step.values]
        step_id, items = step.id, calls.identifiers(step.values)

        def constructed(env: Env) -> Value:
            values: Value = calls.all_values(runs, env)
            if type(values) is not Failure:
                values = calls.called(construct, (step, values, env[-1]), step_id)
            containers.record_literal(env[-2], items, OBJECT, step_id, values)
            return values

        return constructed

    # -- loops -------------------------------------------------------------------------------------
    def _fold(self, step: steps.FoldStep) -> Run:
        slots = step.slots
        over = self.run(step.range)
        self._paths.inits[slots.accu] = self.run(slots.init)
        condition, body, result = (self.run(s) for s in (step.condition, step.step, step.result))
        accu, in_place, var, var2, pairs = (
            slots.accu,
            slots.in_place,
            slots.var,
            slots.var2,
            step.pairs,
        )
        step_id, range_id = step.id, identifier(step.range)

        def looped(env: Env) -> Value:
            items = over(env)
            if type(items) is Failure:
                return items
            try:
                items = loop_items(items, pairs=pairs)
            except EvalError as error:
                return Failure(calls.located(error, step_id))
            env[accu], env[in_place] = UNSET, False
            deadline: Deadline = env[-1]
            for item in items:
                if pairs:
                    env[var], env[var2] = item
                else:
                    env[var] = item
                if condition(env) is False:
                    break
                env[accu] = body(env)
                deadline.count_iteration()
            return result(env)

        def fold(env: Env) -> Value:
            value = looped(env)
            tracker: CostTracker = env[-2]
            tracker.drop(range_id)
            tracker.push(step_id, value)
            return value

        return fold


def _constant(step: steps.ConstStep) -> Run:
    step_id, value = step.id, step.value

    def constant(env: Env) -> Value:
        env[-2].push(step_id, value)
        return value

    return constant


def decided(runs: Sequence[Run], env: Env, decided_by: bool) -> Value:
    failure: Failure | None = None
    for run in runs:
        value = run(env)
        if value is decided_by:
            return value
        if type(value) is not bool and failure is None:
            failure = value if type(value) is Failure else Failure(no_such_overload())
    return (not decided_by) if failure is None else failure


def _equal(left: Value, right: Value) -> Value:
    try:
        return equal(left, right)
    except EvalError as error:
        return Failure(error)

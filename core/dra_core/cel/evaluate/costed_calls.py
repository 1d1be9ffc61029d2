"""Evaluates the function calls in a CEL expression, and counts their exact cost."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from dra_core.cel.cost.call_costs import cost_function
from dra_core.cel.errors import EvalError
from dra_core.cel.evaluate.cost_tracker import CostTracker, Failure
from dra_core.cel.evaluate.steps import CallStep, Env, Run, Step, identifier
from dra_core.cel.values import Value

#: Charges a call and records its value, which can be a ``Failure``.
Charge = Callable[[Env, Value], None]


def identifiers(steps: Sequence[Step]) -> tuple[int, ...]:
    return tuple(identifier(step) for step in steps)


def charging(step_id: int, function: str, overload: str, args: Sequence[Step]) -> Charge:
    cost = cost_function(function, overload)
    steps = identifiers(args)

    def charge(env: Env, value: Value) -> None:
        tracker: CostTracker = env[-2]
        values = tracker.pop(steps)
        if values is not None:
            tracker.cost += cost(values, value)
        tracker.push(step_id, value)

    return charge


def unary(step: CallStep, run: Run, charge: Charge) -> Run:
    call, step_id, copies = step.call, step.id, step.copies

    def function(env: Env) -> Value:
        value = run(env)
        if type(value) is not Failure:
            try:
                value = call(value)
                if copies:
                    env[-1].count_copy(value)
            except EvalError as error:
                value = Failure(located(error, step_id))
        charge(env, value)
        return value

    return function


def binary(step: CallStep, left: Run, right: Run, charge: Charge) -> Run:
    """Returns a function that evaluates a CEL call with two arguments and counts its cost.

    As in Kubernetes, the second argument is evaluated even if the first one fails.
    """
    call, step_id, copies = step.call, step.id, step.copies

    def function(env: Env) -> Value:
        a, b = left(env), right(env)
        if type(a) is Failure:
            value = a
        elif type(b) is Failure:
            value = b
        else:
            try:
                value = call(a, b)
                if copies:
                    env[-1].count_copy(value)
            except EvalError as error:
                value = Failure(located(error, step_id))
        charge(env, value)
        return value

    return function


def any_arity(step: CallStep, runs: Sequence[Run], charge: Charge) -> Run:
    """Returns a function that evaluates a CEL call with any number of arguments.

    As in Kubernetes, the remaining arguments are skipped after one fails.
    """
    call, step_id, copies = step.call, step.id, step.copies

    def function(env: Env) -> Value:
        values = all_values(runs, env)
        if type(values) is not Failure:
            values = called(call, values, step_id)
            if copies:
                env[-1].count_copy(values)
        charge(env, values)
        return values

    return function


def all_values(runs: Sequence[Run], env: Env) -> Value:
    values = []
    for run in runs:
        value = run(env)
        if type(value) is Failure:
            return value
        values.append(value)
    return values


def both_values(runs: Sequence[Run], env: Env) -> Value:
    values = [run(env) for run in runs]
    return next((value for value in values if type(value) is Failure), values)


def called(call: Callable[..., Value], args: Sequence[Value], step_id: int) -> Value:
    try:
        return call(*args)
    except EvalError as error:
        return Failure(located(error, step_id))


def located(error: EvalError, step_id: int) -> EvalError:
    error.node = error.node or step_id
    return error

"""Counts the cost of function calls in evaluations that need only an upper bound of the cost."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from dra_core.cel.cost.call_costs import CostFunction, cost_function, is_fixed
from dra_core.cel.errors import EvalError
from dra_core.cel.evaluate.cost_tracker import Failure
from dra_core.cel.evaluate.limits import CostLimitNear
from dra_core.cel.evaluate.steps import CallStep, ConstStep, Env, EqualStep, Run
from dra_core.cel.values import Value

_FAILED: Final = Failure(EvalError(""))


def call_charge(step: CallStep) -> CostFunction | None:
    """Returns the function that computes a call's cost, or None if the call costs one unit."""
    if is_fixed(step.function, step.overload):
        return None
    return cost_function(step.function, step.overload)


def equality_charge(step: EqualStep) -> tuple[int, CostFunction | None]:
    """Returns the cost of ``a == b`` as a pair of fixed cost and cost function.

    The pair is ``(maximum cost, None)`` if one side is constant, otherwise ``(0, function)``.
    """
    cost = cost_function(step.function, step.overload)
    for arg in step.args:
        if isinstance(arg, ConstStep):
            return max(1, cost([arg.value, arg.value], None)), None
    return 0, cost


def charged(
    call: Callable[..., Value], cost: CostFunction, runs: list[Run], *, copies: bool
) -> Run:
    """Returns a function that runs a call and charges its cost.

    If an argument fails, the function raises ``CostLimitNear``. The evaluation is then repeated
    with exact cost accounting.
    """

    def run_charged(env: Env) -> Value:
        try:
            args = [run(env) for run in runs]
        except EvalError:
            raise CostLimitNear from None
        try:
            value = call(*args)
        except EvalError:
            env[-2].charge(cost(args, _FAILED))
            raise
        env[-2].charge(cost(args, value))
        if copies:
            env[-1].count_copy(value)
        return value

    return run_charged

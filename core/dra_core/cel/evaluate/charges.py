"""Counts the cost of CEL function calls for the fast evaluator, :mod:`.plain`.

That evaluator only needs to know that the cost stays below the limit, so it may count too much.
"""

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
    """Returns a function that computes the cost of a CEL call, or None if it always costs 1."""
    if is_fixed(step.function, step.overload):
        return None
    return cost_function(step.function, step.overload)


def equality_charge(step: EqualStep) -> tuple[int, CostFunction | None]:
    """Returns the cost of ``a == b`` as a pair: a fixed cost, and a function for a variable cost.

    If one side is constant, the result is ``(maximum cost, None)``, otherwise ``(0, function)``.
    """
    cost = cost_function(step.function, step.overload)
    for arg in step.args:
        if isinstance(arg, ConstStep):
            return max(1, cost([arg.value, arg.value], None)), None
    return 0, cost


def charged(
    call: Callable[..., Value], cost: CostFunction, runs: list[Run], *, copies: bool
) -> Run:
    """Wraps a CEL function call so that its cost counts towards the cost limit.

    The functions in ``runs`` evaluate the arguments. If one of them fails, the wrapper raises
    ``CostLimitNear``, so that the expression is evaluated again with exact costs.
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

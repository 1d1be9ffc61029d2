"""Rules for CEL expressions of selectors and derived attributes: length, compilation, cost.

The API server compiles expressions in the environment of its version and feature gates, and refuses
those whose estimated cost is too high.
"""

from __future__ import annotations

from dataclasses import dataclass

from dra_core.cel import (
    MAX_COST,
    MAX_LENGTH,
    CompileError,
    Environment,
    InvalidConstant,
    TypesTooLarge,
    compile_derived,
    compile_selector,
    cost_hint,
    with_hints,
)
from dra_core.schema.servers import Server
from dra_core.validation import names
from dra_core.validation.problems import Path, Problems, forbidden, internal, invalid, too_long


@dataclass(slots=True)
class DerivedCost:
    total: int = 0

    def add(self, cost: int) -> None:
        """Adds the cost of a CEL expression. The total wraps at 2^64, as in the API server."""
        self.total = (self.total + cost) % 2**64

    def problems(self, path: Path) -> Problems:
        if self.total > MAX_COST:
            limit = f"cost up to {self.total} units together, but the limit is {MAX_COST}"
            yield forbidden(path, f"the derived attributes of the claim {limit}: simplify them")


def selector(text: str, path: Path, server: Server, *, unchanged: bool = False) -> Problems:
    yield from _expression(text, path, server, None, unchanged=unchanged)


def derived(text: str, path: Path, server: Server, cost: DerivedCost) -> Problems:
    yield from _expression(text, path, server, cost, unchanged=False)


def _expression(
    text: str, path: Path, server: Server, cost: DerivedCost | None, *, unchanged: bool
) -> Problems:
    environment = Environment.for_validation(
        server.minor,
        consumable_capacity=server.has("DRAConsumableCapacity"),
        list_attributes=server.has("DRAListTypeAttributes"),
        unchanged=unchanged,
    )
    if environment is None:
        return
    if names.size(text) > MAX_LENGTH:
        yield too_long(path, MAX_LENGTH)
        return
    try:
        program = (compile_selector if cost is None else compile_derived)(text, environment)
    except InvalidConstant as error:
        yield internal(path, f"does not compile: {error.summary}")
        return
    except TypesTooLarge:
        yield internal(path, f"the expression is not checked: {TypesTooLarge.REASON}")
        return
    except CompileError as error:
        yield invalid(path, text, f"does not compile: {with_hints(error)}")
        return
    if program.max_cost > MAX_COST:
        limit = f"costs up to {program.max_cost} units, but the limit is {MAX_COST}"
        yield forbidden(path, f"the expression {limit}: {cost_hint(text)}")
    if cost is not None:
        cost.add(program.max_cost)

"""Compares our answers to questions about CEL expressions with the answers of cel-go.

``tests/oracle/README.md`` describes questions and answers; ``dra cel --batch`` uses the same form.
An answer has a value or an error, the type, the estimated cost and the cost of the evaluation. Of
an error only the kind is compared: while compiling, or while evaluating.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from dra_cli.inputs.devices import attribute_to_json, from_data
from dra_cli.outputs.cel_results import compile_expression
from dra_core.cel import (
    CompileError,
    Environment,
    EvaluationFailed,
    ExpressionKind,
    InvalidConstant,
    Program,
)
from dra_core.cel.check.environment import SCHEDULER_1_37
from dra_core.model.devices import AttributeValue

JSON = dict[str, Any]
_KINDS = ("match", "attribute", "compileError", "evalError")


def our_answer(question: Mapping[str, Any], environment: Environment = SCHEDULER_1_37) -> JSON:
    """Our answer in the form of the oracle, evaluated with cost accounting."""
    try:
        program = _compiled(question, environment)
    except CompileError as error:
        error_type = "InternalError" if isinstance(error, InvalidConstant) else "RuleInvalid"
        return {"compileError": str(error), "errorType": error_type}
    outcome = program.evaluate(from_data(question.get("device") or {}).input)
    answer = {
        "cost": outcome.cost,
        "outputType": str(program.output_type),
        "maxCost": program.max_cost,
    }
    if outcome.error is not None:
        return {"evalError": outcome.error.text} | answer
    return _value(program, outcome.value) | answer


def plain_answer(question: Mapping[str, Any], environment: Environment = SCHEDULER_1_37) -> JSON:
    """The value or error, evaluated without cost accounting."""
    try:
        program = _compiled(question, environment)
        device = from_data(question.get("device") or {}).input
        selects = program.kind is ExpressionKind.SELECTOR
        return _value(program, (program.matches if selects else program.attribute)(device))
    except CompileError as error:
        return {"compileError": str(error)}
    except EvaluationFailed as error:
        return {"evalError": error.text}


def _compiled(question: Mapping[str, Any], environment: Environment) -> Program:
    kind = ExpressionKind(question.get("kind", "selector"))
    return compile_expression(kind, question["expression"], environment)


def _value(program: Program, value: AttributeValue) -> JSON:
    if program.kind is ExpressionKind.SELECTOR:
        return {"match": value}
    return {"attribute": attribute_to_json(value)}


def verdict(answer: Mapping[str, Any]) -> tuple[str, Any]:
    """The kind of an answer, and its value unless it is an error."""
    kind = next(kind for kind in _KINDS if kind in answer)
    return kind, None if kind.endswith("Error") else answer[kind]


def other_error(theirs: Mapping[str, Any], ours: Mapping[str, Any]) -> bool:
    """Whether both do not compile, but one is an invalid value and the other an internal error."""
    known = ("RuleInvalid", "InternalError")
    kind = theirs.get("errorType")
    return kind in known and kind != ours.get("errorType", kind)


@dataclass
class Comparison:
    asked: int = 0
    kinds: Counter[str] = field(default_factory=Counter)
    #: Where value or kind of error differ: question, theirs, ours.
    different: list[tuple[JSON, JSON, JSON]] = field(default_factory=list)
    costs: int = 0
    #: Where the cost differs, with theirs and ours.
    other_cost: list[tuple[JSON, int, int]] = field(default_factory=list)
    other_estimate: list[tuple[JSON, int, int]] = field(default_factory=list)
    other_type: list[tuple[JSON, str, str]] = field(default_factory=list)

    def add(self, question: JSON, theirs: Mapping[str, Any], ours: Mapping[str, Any]) -> None:
        self.asked += 1
        kind, _ = verdict(theirs)
        self.kinds[kind] += 1
        if verdict(theirs) != verdict(ours) or other_error(theirs, ours):
            self.different.append((question, dict(theirs), dict(ours)))
            return
        if "outputType" in theirs and theirs["outputType"] != ours["outputType"]:
            self.other_type.append((question, theirs["outputType"], ours["outputType"]))
        if "maxCost" in theirs and int(theirs["maxCost"]) != ours["maxCost"]:
            self.other_estimate.append((question, int(theirs["maxCost"]), ours["maxCost"]))
        if "cost" in theirs:
            self.costs += 1
            if int(theirs["cost"]) != ours["cost"]:
                self.other_cost.append((question, int(theirs["cost"]), ours["cost"]))

    @property
    def worst_cost(self) -> float:
        """The largest relative difference of a cost."""
        return max(
            (abs(theirs - ours) / max(theirs, 1) for _, theirs, ours in self.other_cost), default=0
        )

    def report(self, examples: int = 10) -> str:
        """Counts, and the first differences of each kind."""
        lines = [
            f"{self.asked} asked: {dict(self.kinds)}",
            (
                f"{len(self.different)} different; {len(self.other_cost)} of {self.costs} costs, "
                f"worst {self.worst_cost:.0%}; {len(self.other_estimate)} estimates; "
                f"{len(self.other_type)} types"
            ),
        ]
        for question, theirs, ours in self.different[:examples]:
            lines.append(f"  {question['expression']!r}\n    theirs {_brief(theirs)}")
            lines.append(f"    ours   {_brief(ours)}")
        for name, found in (
            ("cost", self.other_cost),
            ("estimate", self.other_estimate),
            ("type", self.other_type),
        ):
            lines += [f"  {name} {q['expression']!r}: {t} / {o}" for q, t, o in found[:examples]]
        return "\n".join(lines)


def _brief(answer: Mapping[str, Any]) -> str:
    return json.dumps(answer, ensure_ascii=False)[:300]

"""CEL gives the recorded answers of cel-go in ``tests/data/cel``.

``python -m dra_testing.cel.golden_answers`` creates the files and describes them.
"""

from __future__ import annotations

import json
from typing import Any

import pytest

from dra_core.cel.check.environment import SCHEDULER_1_37, Environment
from dra_core.cel.evaluate.limits import MAX_COST
from dra_core.cel.program import Program, compile_selector
from dra_testing.cel import golden_answers
from dra_testing.cel.comparison import our_answer, plain_answer, verdict

JSON = dict[str, Any]


#: What costs more is evaluated in ``tests/contract/core/cel/test_cel.py`` only.
COSTLY = 20_000


def compiled(line: JSON) -> Program:
    """The selector of a question."""
    return compile_selector(line["expression"], environment(line))


def environment(line: JSON) -> Environment:
    """That of a question."""
    env = line.get("env")
    if env is None:
        return SCHEDULER_1_37
    features = {
        "consumable_capacity": env.get("consumableCapacity", True),
        "list_attributes": env.get("listTypeAttributes", True),
    }
    return Environment((1, 37), stored=env.get("type", "stored") == "stored", **features)


def difference(line: JSON) -> str:
    """What is not as the line says."""
    expected = line.get("expect", {})
    if "panic" in expected:
        return ""
    if not expected or int(line.get("cost", 0)) > COSTLY:
        estimate = compiled(line).max_cost
        fits = estimate == int(line.get("maxCost", estimate))
        return "" if fits else f"maxCost {estimate}, expected {line['maxCost']}"
    ours = our_answer(line, environment(line))
    fast = plain_answer(line, environment(line))
    if verdict(ours) != verdict(fast):
        return f"{ours}, without counting {fast}"
    if verdict(ours) != verdict(expected):
        return f"{ours}, expected {expected}"
    return _fact_difference(line, ours)


def _fact_difference(line: JSON, ours: JSON) -> str:
    for key in ("maxCost", "outputType"):
        if key in line and str(line[key]) != str(ours.get(key)):
            return f"{key} {ours.get(key)}, expected {line[key]}"
    if "cost" not in ours:
        return ""
    if "cost" in line and int(line["cost"]) != ours["cost"]:
        return f"cost {ours['cost']}, expected {line['cost']}"
    least, most = line.get("costs", (0, MAX_COST + 1))  # some that were seen, of many
    if not 0.8 * int(least) <= ours["cost"] <= 1.2 * int(most):
        return f"cost {ours['cost']}, seen were {least} to {most}"
    return ""


@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("name", golden_answers.names())
def test_golden_answers(name: str) -> None:
    lines = list(golden_answers.read(name))
    found = [(line["expression"], text) for line in lines if (text := difference(line))]
    assert not found, f"{len(found)} of {len(lines)}: {json.dumps(found[:5], indent=1)}"
    assert len(lines) >= 100


def test_the_shared_cases() -> None:
    data = json.loads((golden_answers.FOLDER / "cases.json").read_text())
    found = []
    for case in data["cases"]:
        line = {**case, "device": data["devices"][case["device"]]}
        if "compileError" in case["expect"]:
            line.pop("outputType", None)
        if case["id"] in golden_answers.RANDOM_ORDER:
            del line["cost"]
        if text := difference(line):
            found.append((case["id"], text))
    assert not found, found
    assert len(data["cases"]) == 204


def test_a_wrong_answer_is_noticed() -> None:
    line = next(line for line in golden_answers.read("selectors-1") if "match" in line["expect"])
    assert difference(line) == ""
    assert difference({**line, "maxCost": line["maxCost"] + 1})
    assert difference({**line, "cost": line["cost"] + 1})
    assert difference({**line, "expect": {"evalError": "no such key: x"}})

"""Names that a CEL expression can use besides ``device``: object types and functions.

::

    python -m dra_testing.cel.declarations  # update tests/data/cel/{objects,declarations}.json

``objects.json`` has a list for each expression: the expression, its result (``true``, ``false``, or
``"eval"`` or ``"compile"`` for errors), its cost, and its estimated cost. To add an expression, add
a list that contains only the expression, and update the file. ``declarations.json`` is the output
of the oracle with ``-declarations``.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from dra_testing.cel.go_oracle import Oracle
from testcluster.repository import TEST_DATA

FOLDER = TEST_DATA / "cel"
OBJECTS = FOLDER / "objects.json"
DECLARATIONS = FOLDER / "declarations.json"
DEVICE = {
    "driver": "d",
    "attributes": {"d/x": {"bool": True}, "d/n": {"int": 5}, "d/s": {"string": "abc"}},
    "capacity": {"d/m": "1Gi"},
}


def question(expression: str) -> dict[str, Any]:
    return {"kind": "selector", "expression": expression, "device": DEVICE}


def row(expression: str, answer: Mapping[str, Any]) -> list[Any]:
    """A line of ``objects.json``."""
    if "compileError" in answer:
        return [expression, "compile"]
    outcome = "eval" if "evalError" in answer else answer["match"]
    return [expression, outcome, int(answer["cost"]), int(answer["maxCost"])]


def _write(path: Path, rows: list[Any]) -> None:
    lines = ",\n".join(json.dumps(one, ensure_ascii=False) for one in rows)
    path.write_text(f"[\n{lines}\n]\n", "utf-8")


def main() -> None:
    oracle = Oracle.build()
    expressions = [line[0] for line in json.loads(OBJECTS.read_text("utf-8"))]
    answers = oracle.ask([question(expression) for expression in expressions])
    _write(OBJECTS, [row(*pair) for pair in zip(expressions, answers, strict=True)])
    _write(DECLARATIONS, oracle.declarations())


if __name__ == "__main__":
    main()

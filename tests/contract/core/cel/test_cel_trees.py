"""Our parser and that of cel-go make the same trees, and report errors at the same offsets.

``DRAGOMAN_SEED`` repeats an earlier run.
"""

from __future__ import annotations

import json
import os
import random
import secrets
from collections.abc import Sequence
from typing import Final

import pytest

from dra_testing.cel import random_syntax
from dra_testing.cel.go_oracle import JSON, Oracle
from dra_testing.cel.hostile_expressions import edges, pairs
from dra_testing.cel.random_devices import a_device
from dra_testing.cel.random_expressions import selectors
from dra_testing.cel.syntax_trees import agree, parsed, reference
from dra_testing.cel.wrong_expressions import damaged
from dra_testing.plugins.soak import FACTOR
from testcluster.repository import TEST_DATA

pytestmark = [pytest.mark.go, pytest.mark.soak]

CASES: Final = TEST_DATA / "cel/cases.json"
COUNT: Final = 1_000 * FACTOR
SEED: Final = os.environ.get("DRAGOMAN_SEED") or secrets.token_hex(4)


def compare(oracle: Oracle, expressions: Sequence[str]) -> None:
    wrong = []
    for expression, theirs in zip(expressions, reference(oracle, expressions), strict=True):
        ours = parsed(expression)
        if not agree(ours, theirs):
            wrong.append(f"{expression!r}\n  ours   {ours}\n  theirs {theirs}")
    assert not wrong, f"DRAGOMAN_SEED={SEED}: {len(wrong)} differ\n" + "\n".join(wrong[:5])


def test_cases(oracle: Oracle) -> None:
    cases = json.loads(CASES.read_text("utf-8"))["cases"]
    compare(oracle, [case["expression"] for case in cases])


def test_every_overload_and_every_pair_of_operators(oracle: Oracle) -> None:
    compare(oracle, [*edges(), *pairs()])


@pytest.fixture(scope="module")
def written() -> list[str]:
    rng = random.Random(f"{SEED} selectors")
    devices = [a_device(rng) for _ in range(5)]
    return [sample.question["expression"] for sample in selectors(rng, devices, COUNT)]


def test_selectors(oracle: Oracle, written: list[str]) -> None:
    compare(oracle, written)


def test_damaged_selectors(oracle: Oracle, written: list[str]) -> None:
    rng = random.Random(f"{SEED} damaged")
    compare(oracle, [damaged(rng, text) for text in written])


def test_expressions_of_every_form(oracle: Oracle) -> None:
    rng = random.Random(f"{SEED} forms")
    compare(oracle, [random_syntax.expression(rng, rng.randint(1, 4)) for _ in range(COUNT)])


def test_damaged_expressions(oracle: Oracle) -> None:
    rng = random.Random(f"{SEED} cut")
    whole = (random_syntax.expression(rng, rng.randint(1, 3)) for _ in range(COUNT))
    compare(oracle, [random_syntax.damaged(rng, text) for text in whole])


def test_random_tokens(oracle: Oracle) -> None:
    rng = random.Random(f"{SEED} words")
    compare(oracle, [random_syntax.random_tokens(rng) for _ in range(3 * COUNT)])


def test_the_environment_for_new_expressions_has_the_same_language(oracle: Oracle) -> None:
    rng = random.Random(f"{SEED} new")
    texts = [random_syntax.expression(rng, 2) for _ in range(COUNT)]
    env = {"type": "new", "consumableCapacity": False, "listTypeAttributes": False}
    stored, new = (oracle.trees(texts), oracle.trees(texts, env=env))
    assert [_syntax(answer) for answer in stored] == [_syntax(answer) for answer in new]


def _syntax(answer: JSON) -> object:
    """What the parser found: a tree, or its error."""
    return "nodes" in answer or "parsed" in answer or answer.get("compileError")

"""The faults of ``tests/mutants`` still have their place in the product, and their tests exist."""

from __future__ import annotations

import re
import runpy
from pathlib import Path

TESTS = Path(__file__).resolve().parents[1]
RUN = runpy.run_path(str(TESTS / "mutants" / "run.py"))


def test_each_fault_has_its_place_and_its_tests() -> None:
    wrong = []
    for mutant in RUN["load"]():
        try:
            RUN["mutated"](mutant)
        except LookupError as error:
            wrong.append(f"{mutant['fault']}: {error}")
        for test in mutant["tests"]:
            file, *names = test.partition("[")[0].split("::")
            text = (TESTS / file).read_text() if (TESTS / file).exists() else ""
            if not text or not all(re.search(rf"(def|class) {name}\b", text) for name in names):
                wrong.append(f"{mutant['fault']}: {test} does not exist")
    assert not wrong, "correct tests/mutants/mutants.toml:\n" + "\n".join(wrong)

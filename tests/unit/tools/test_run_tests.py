"""``make test`` ends with one summary, and shows the output of a part only if it is needed."""

import os
import re
import subprocess
import sys

from testcluster.repository import REPOSITORY

MAKEFILE = """
lint:
\t@echo all is tidy
types:
\t@echo a.py:1: wrong type; exit 1
unit:
\t@echo "2 failed, 7 passed, 1 error in 1.20s"; exit 1
integration:
\t@echo "=== 30 passed, 1 skipped in 61.00s (0:01:01) ==="
first:
\t@sleep 0.2; echo $(WORD) >word
\t@echo "FAILED tests/test_a.py::test_b"; echo "1 failed, 9 deselected in 1.20s"; exit 1
nested:
\t@cat word; echo "30 passed in 1.20s"; echo "37 passed, 0 failed"
"""


def run(folder, *targets):
    (folder / "Makefile").write_text(MAKEFILE)
    command = [sys.executable, REPOSITORY / "tools" / "run_tests.py", *targets]
    environment = {"PATH": os.environ["PATH"]}
    return subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, check=False
    )


def test_all_parts_run_and_count_although_one_fails(tmp_path):
    done = run(tmp_path, "lint", "types", "unit", "integration")
    assert done.returncode == 1
    assert "a.py:1: wrong type" in done.stdout
    assert "all is tidy" not in done.stdout
    assert [
        re.sub(r" +(\d+ s\b)? *", " ", row).strip() for row in done.stdout.splitlines()[-5:]
    ] == [
        "ok make lint",
        "FAILED make types",
        "FAILED make unit 2 failed, 7 passed, 1 error",
        "ok make integration 30 passed, 1 skipped",
        "37 passed, 4 failed",
    ]


def test_the_output_of_a_part_that_has_passed_comes_on_request(tmp_path):
    done = run(tmp_path, "--verbose", "lint", "integration")
    assert done.returncode == 0
    assert "all is tidy" in done.stdout
    assert done.stdout.endswith("\n30 passed, 0 failed\n")


def test_parts_in_turn_go_on_after_a_failure_and_the_summary_names_the_test(tmp_path):
    done = run(tmp_path, "--in-turn", "first WORD=written", "nested")
    assert done.returncode == 1
    assert "make nested:\nwritten\n" in done.stdout
    assert [re.sub(r" +\d+ s +", ": ", row) for row in done.stdout.splitlines()[-4:]] == [
        "FAILED  make first WORD=written: 1 failed",
        "          tests/test_a.py::test_b",
        "ok      make nested: 37 passed, 0 failed",
        "37 passed, 1 failed",
    ]

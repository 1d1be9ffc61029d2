"""``make test`` ends with one summary, and shows the output of a part only if it is needed."""

import os
import re
import subprocess
import sys

from testcluster.installation import REPOSITORY

MAKEFILE = """
lint:
\t@echo all is tidy
types:
\t@echo a.py:1: wrong type; exit 1
unit:
\t@echo "2 failed, 7 passed, 1 error in 1.20s"; exit 1
edges:
\t@echo "=== 30 passed, 1 skipped in 61.00s (0:01:01) ==="
"""


def run(folder, *targets):
    (folder / "Makefile").write_text(MAKEFILE)
    command = [sys.executable, REPOSITORY / "tools" / "run_tests.py", *targets]
    environment = {"PATH": os.environ["PATH"]}
    return subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, check=False
    )


def test_all_parts_run_and_count_although_one_fails(tmp_path):
    done = run(tmp_path, "lint", "types", "unit", "edges")
    assert done.returncode == 1
    assert "a.py:1: wrong type" in done.stdout
    assert "all is tidy" not in done.stdout
    assert [
        re.sub(r" +(\d+ s\b)? *", " ", row).strip() for row in done.stdout.splitlines()[-5:]
    ] == [
        "ok make lint",
        "FAILED make types",
        "FAILED make unit 2 failed, 7 passed, 1 error",
        "ok make edges 30 passed, 1 skipped",
        "37 passed, 4 failed",
    ]


def test_the_output_of_a_part_that_has_passed_comes_on_request(tmp_path):
    done = run(tmp_path, "--verbose", "lint", "edges")
    assert done.returncode == 0
    assert "all is tidy" in done.stdout
    assert done.stdout.endswith("\n30 passed, 0 failed\n")

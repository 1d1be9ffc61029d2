"""The benchmarks use the tests' support code, and no other test would notice if that moved."""

import subprocess
import sys

from testcluster.repository import REPOSITORY

IMPORT_EACH = """
import pathlib, runpy
for path in sorted(pathlib.Path("benchmarks").glob("*.py")):
    runpy.run_path(str(path))
    print(path.stem)
"""


def test_each_benchmark_can_be_imported():
    done = subprocess.run(
        [sys.executable, "-c", IMPORT_EACH],
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stderr
    assert {"allocate", "commands", "prepare", "scale", "year"} <= set(done.stdout.split())

"""``make test`` leaves out only the variations, and ``make test-variations`` has just those."""

import os
import re
import subprocess
import sys

import pytest

TESTS = """
import pytest

def test_plain(): pass

@pytest.mark.variation
def test_long(): pass

@pytest.mark.variation(keep=1)
@pytest.mark.parametrize("case", "ab")
def test_table(case): pass
"""


@pytest.mark.variation(keep=1)
@pytest.mark.parametrize(
    ("suite", "expected"),
    [
        ("quick", "plain table[a]"),
        ("variations", "long table[b]"),
        ("sandbox", "plain long table[a] table[b]"),
    ],
)
def test_the_tests_of_a_suite(suite, expected, tmp_path):
    (tmp_path / "test_a.py").write_text(TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = variation\n")
    options = ["-p", "dra_testing.rules", f"--suite={suite}", "--collect-only", "-q"]
    variables = {"PYTHONPATH": os.pathsep.join(sys.path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    printed = subprocess.check_output(
        [sys.executable, "-m", "pytest", *options],
        cwd=tmp_path,
        env=os.environ | variables,
        text=True,
    )
    assert re.findall(r"::test_(\S+)", printed) == expected.split()

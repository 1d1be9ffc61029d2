"""``make test`` leaves out only the variations, and ``make test-variations`` has just those."""

import os
import re
import subprocess
import sys
import tomllib

import pytest

from testcluster.installation import REPOSITORY

TESTS = """
import pytest

def test_plain(): pass

@pytest.mark.variation
def test_long(): pass

@pytest.mark.variation(keep=1)
@pytest.mark.parametrize("case", "ab")
def test_table(case): pass

@pytest.mark.slow
def test_slow(): pass

@pytest.mark.versions
def test_rare(): pass

@pytest.mark.node
def test_on_a_node(): raise SystemError
"""


@pytest.mark.variation(keep=2)
@pytest.mark.parametrize(
    ("arguments", "expected", "is_skipped"),
    [
        ("", "plain table[a]", False),
        ("test_a.py", "plain long table[a] table[b] slow rare", True),
        ("test_a.py::test_on_a_node", "", True),
        ("-k long", "long", False),
        ("--suite=quick", "plain table[a]", False),
        ("--suite=variations", "long table[b]", False),
        ("--suite=sandbox", "plain long table[a] table[b]", False),
    ],
)
def test_the_tests_of_a_run(arguments, expected, is_skipped, tmp_path):
    (tmp_path / "test_a.py").write_text(TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = variation\n slow\n node\n versions\n")
    options = ["-p", "dra_testing.rules", "-qrA", *arguments.split()]
    variables = {"PYTHONPATH": os.pathsep.join(sys.path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    printed = subprocess.check_output(
        [sys.executable, "-m", "pytest", *options],
        cwd=tmp_path,
        env=os.environ | variables,
        text=True,
    )
    assert re.findall(r"PASSED .*::test_(\S+)", printed) == expected.split()
    assert ("add --cluster=kubernetes" in printed) is is_skipped


def test_pip_and_uv_install_the_same_tools():
    settings = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())
    extra = settings["project"]["optional-dependencies"]["dev"]
    assert settings["dependency-groups"]["dev"] == [*extra, "pip"]


@pytest.mark.variation
def test_each_main_feature_names_a_file_of_the_quick_suite():
    """These are the rows of the architecture's table down to binding conditions."""
    page = (REPOSITORY / "docs" / "architecture.md").read_text()
    rows = page[: page.index("\n| drains |")].splitlines()
    files = [found[1] for row in rows if (found := re.search(r"\(\.\./(tests/\S+?)\)", row))]
    assert len(files) >= 10
    options = ["--suite=quick", "--cluster=sandbox", "--collect-only", "-q"]
    printed = subprocess.check_output(
        [sys.executable, "-m", "pytest", *options, *files], cwd=REPOSITORY, text=True
    )
    assert [file for file in files if f"{file}::" not in printed] == []

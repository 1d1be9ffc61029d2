"""Which tests each suite runs, and that none drops out unnoticed."""

import os
import re
import subprocess
import sys
import tomllib
from unittest.mock import Mock

import pytest

from dra_testing.e2e.namespace import Namespace
from dra_testing.plugins import premerge, selection, suites
from testcluster.repository import REPOSITORY

TESTS = """
import pytest
from dra_testing.plugins.suites import on_version

def test_plain(): pass

@pytest.mark.slow
def test_long(): pass

@pytest.mark.slow(keep=1)
@pytest.mark.parametrize("case", "ab")
def test_table(case): pass

@pytest.mark.large
def test_large(): raise SystemError

@pytest.mark.node
def test_on_a_node(): pass

@pytest.mark.any_cluster
@pytest.mark.control_plane
def test_anywhere(): pass

@pytest.mark.parametrize("version", [on_version("1.36.3"), on_version("1.37.2")])
def test_on(version): pass
"""
MARKERS = ("slow", "large", "node", "any_cluster", "control_plane", "kubernetes_version")


def run_pytest(folder, arguments):
    (folder / "test_a.py").write_text(TESTS)
    (folder / "pytest.ini").write_text("[pytest]\nmarkers = " + "\n ".join(MARKERS))
    options = [
        "-p",
        "testcluster.fixtures",
        "-p",
        "dra_testing.plugins.selection",
        "-qrA",
        *arguments.split(),
    ]
    variables = {"PYTHONPATH": os.pathsep.join(sys.path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(
        [sys.executable, "-m", "pytest", *options],
        cwd=folder,
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.slow(keep=2)
@pytest.mark.parametrize(
    ("arguments", "expected", "text"),
    [
        ("", "plain table[a] anywhere", "3 passed, 6 deselected"),
        ("test_a.py", "plain long table[a] table[b] anywhere", "add --cluster=other-versions"),
        ("test_a.py::test_on_a_node", "", "add --cluster=kubernetes"),
        ("-k long", "long", "1 passed, 8 deselected"),
        ("--collect-only", "", "3/9 tests collected (6 deselected)"),
        ("--suite=quick", "plain table[a] anywhere", "6 deselected"),
        ("--suite=premerge test_a.py::test_plain test_a.py::test_long", "long", "1 deselected"),
        ("--suite=release --cluster=sandbox", "long table[b]", "7 deselected"),
        ("--suite=release --cluster=kubernetes", "anywhere on[1.37.2] on_a_node", "6 deselected"),
        ("--suite=release --cluster=other-versions", "on[1.36.3]", "8 deselected"),
    ],
)
def test_the_tests_of_a_run(arguments, expected, text, tmp_path):
    done = run_pytest(tmp_path, arguments)
    assert done.returncode == 0, done.stdout
    assert re.findall(r"PASSED .*::test_(\S+)", done.stdout) == expected.split()
    assert text in done.stdout


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ("--suite=quick -k plain", "test_anywhere: deselected"),
        (
            "--suite=premerge test_a.py::test_long test_a.py::test_on_a_node",
            "move it in tests/premerge",
        ),
    ],
)
def test_a_suite_that_leaves_out_a_test_says_so(arguments, text, tmp_path):
    done = run_pytest(tmp_path, arguments)
    assert text in done.stdout
    assert done.returncode == (1 if selection.full_machine() else 0)


@pytest.mark.slow
def test_a_renamed_case_fails_the_gate_also_with_workers(tmp_path):
    tests = "test_a.py::test_long test_a.py::test_table[old]"
    done = run_pytest(tmp_path, f"-p xdist.plugin -n1 --suite=premerge {tests}")
    assert done.returncode != 0
    assert "run with WORKERS=0 to see which" in done.stdout


@pytest.mark.control_plane
def needs_a_control_plane(): ...


def test_a_number_in_the_name_of_a_test_does_not_choose_its_cluster(request):
    item = pytest.Function.from_parent(
        request.node.parent, name="test_image[tag=1.36]", callobj=needs_a_control_plane
    )

    assert suites.clusters(item) == ["kubernetes"]


def test_a_failed_assertion_in_support_code_shows_its_values():
    answers = Mock(kubectl_json=lambda *_: {"status": {"containerStatuses": [{"state": {}}]}})
    namespace = Namespace(answers, "team")
    namespace._why = lambda _: "no events"

    with pytest.raises(AssertionError, match="assert False"):
        namespace._running("train")


BREAKS_A_RULE = """
from dra_testing.plugins.safety_rules import new_violations

def test_breaks(): new_violations().append("a reset ran under a pod")

def test_keeps(): new_violations()
"""


@pytest.mark.slow
def test_a_broken_safety_rule_fails_its_test_unasked(tmp_path):
    (tmp_path / "test_b.py").write_text(BREAKS_A_RULE)

    done = run_pytest(tmp_path, "-p dra_testing.plugins.safety_rules test_b.py")

    assert "a reset ran under a pod" in done.stdout
    assert "1 failed, 1 passed" in done.stdout


def test_the_gate_names_only_tests_that_exist():
    assert len(premerge.entries()) > 50
    assert [entry for entry in premerge.entries() if not premerge.is_defined(entry)] == []
    assert not premerge.is_defined("tests/unit/tools/test_run_tests.py::test_all_parts")


def test_pip_and_uv_install_the_same_tools():
    settings = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())
    extra = settings["project"]["optional-dependencies"]["dev"]
    assert settings["dependency-groups"]["dev"] == [*extra, "pip"]


@pytest.mark.slow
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

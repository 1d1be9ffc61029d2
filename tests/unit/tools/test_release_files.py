"""What can be checked of the workflows and the dependencies without running them."""

import re
import tomllib

from testcluster.repository import REPOSITORY


def test_actions_are_pinned_by_commit():
    text = "".join(file.read_text() for file in (REPOSITORY / ".github").rglob("*.yaml"))
    used = re.findall(r"uses: (?!\./)(.*)", text)
    assert used
    assert [one for one in used if not re.fullmatch(r"\S+@[0-9a-f]{40} # v[\d.]+", one)] == []


def test_the_go_of_the_workflows_builds_every_module():
    def go_version(module):
        number = re.search(r"^go (\S+)", module, re.MULTILINE)[1]
        return [int(part) for part in number.split(".")]

    text = "".join(file.read_text() for file in (REPOSITORY / ".github").rglob("*.yaml"))
    (named,) = set(re.findall(r"go-version-file: ([^,]+)", text))
    modules = [file.read_text() for file in (REPOSITORY / "tests").rglob("go.mod")]
    # Go downloads a toolchain that a module names.
    needed = [go_version(module) for module in modules if "\ntoolchain " not in module]
    assert go_version((REPOSITORY / named).read_text()) == max(needed)


def test_the_manual_names_the_tests_for_each_upper_bound():
    dependencies = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"][
        "dependencies"
    ]
    bounded = {line.partition(">")[0] for line in dependencies if "<" in line}
    assert {"aiohttp", "kopf", "kubernetes"} <= bounded
    section = (
        (REPOSITORY / "docs" / "dependencies.md").read_text().partition("## Version bounds")[2]
    )
    assert set(re.findall(r"^\| `(\S+)` .*\(\.\./tests/", section, re.MULTILINE)) == bounded

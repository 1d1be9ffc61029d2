"""A pytest plugin that divides the tests into suites and checks that a suite leaves out no test.

``--suite=NAME`` runs one of them, as its make target does. On a machine that can run everything
(Linux, root, Go, git history) the run then fails if a test is skipped, deselected or expected to
fail. On other machines the skipped tests are listed with their reasons.

Without ``--suite`` and ``--cluster``, pytest runs the tests of ``make test``, and builds nothing.
A test that is named, by its file or by ``-k``, also runs if it is long. If it needs more than
Python, it is skipped with the flag that would run it.

With several workers (pytest-xdist), one worker runs all tests of a file, and one worker runs all
tests on the real node. The workers send what the plugin needs as part of their test reports.
"""

from __future__ import annotations

import collections
import gc
import os
import random
import re
import shutil
import sys
from collections.abc import Generator, Iterator
from typing import Any

import pytest

from dra_testing import earlier_release
from dra_testing.soak import FACTOR
from testcluster import versions

_WHOLE = pytest.StashKey["_Run"]()
#: Fixtures that start a control plane.
_CLUSTERS = {"control_plane", "control_plane_136", "make_control_plane", "cluster_node"}
#: ``quick`` and ``variations`` are the two parts of ``sandbox``.
_OF_SANDBOX = ("quick", "variations", "sandbox")
_SUITES = (*_OF_SANDBOX, "kubernetes", "versions", "soak", "kernel", "all")
_HOW_TO_RUN = {
    "sandbox": "needs no Kubernetes; leave out --cluster=kubernetes",
    "kubernetes": "needs Go or real Kubernetes, or is slow; add --cluster=kubernetes",
    "versions": "needs real Kubernetes (a long build), or is slow; add --cluster=kubernetes",
    "soak": "is a long run; use make soak K=NAME",
    "kernel": "boots a kernel in QEMU; use make test-kernel",
}
#: A version of Kubernetes in the parameters of a test: 1.36.3, 1.36-on, control_plane_136.
_VERSION = re.compile(r"(?:\b1\.|_1)(\d\d)\b")


class _Run:
    """The results of the run. A separate plugin object, because pytest passes it only reports."""

    def __init__(self) -> None:
        self.not_run: dict[str, str] = {}
        self.seconds: dict[str, float] = collections.defaultdict(float)
        self.problems: list[str] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        about = getattr(report, "about", None)
        if about is None:  # a worker broke down
            return
        name, file = about
        self.seconds[file] += report.duration
        if report.skipped or hasattr(report, "wasxfail"):
            reason = (
                report.longrepr[2] if isinstance(report.longrepr, tuple) else "expected to fail"
            )
            self.not_run[name] = reason


def full_machine() -> bool:
    """Whether everything can run here."""
    if sys.platform != "linux" or os.geteuid() != 0 or shutil.which("go") is None:
        return False
    return earlier_release.is_in_history(earlier_release.LAST_RELEASE)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=_SUITES, help="run a whole suite: see rules.py")
    parser.addoption("--seconds-by-file", action="store_true", help="print where the time went")


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_WHOLE] = run = _Run()
    config.pluginmanager.register(run, "run")
    suite = config.getoption("--suite")
    if not config.getoption("--cluster", None) and suite in (None, *_OF_SANDBOX):
        config.option.cluster = "sandbox"
        config.option.is_plain_run = suite is None  # workers get the options
    # Only long runs draw a seed, so that CI fails for a change and not for a lucky find. Seeds
    # stand in names of tests, which have to be the same for all workers.
    seed = random.SystemRandom().randrange(10**6) if "DRAGOMAN_SOAK" in os.environ else 1
    os.environ.setdefault("DRAGOMAN_SEED", str(seed))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Modules and tests stay until the end, so the garbage collector need not visit them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(10_000)
        gc.enable()


def pytest_report_header(config: pytest.Config) -> list[str]:
    lines = [f"seed: {os.environ['DRAGOMAN_SEED']}"]
    if config.getoption("is_plain_run", False):
        lines.append(
            "of folders, only the tests of `make test` run; CONTRIBUTING.md has the others"
        )
    return lines


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Cheap tests first, those on the node last; the other way round with several workers."""
    suite = config.getoption("--suite")
    items[:] = _of_suite(items, suite) if suite else _of_command_line(items, config)
    order = ["unit", "contract", "e2e"]
    shared = hasattr(config, "workerinput")

    # Of several workers one gets the tests on the node, which are long and not to be shared.
    def rank(item: pytest.Item) -> tuple[int, bool]:
        parts = item.path.parts
        folder = next((i for i, name in enumerate(order) if name in parts), len(order))
        on_node = item.get_closest_marker("node") is not None
        return -folder if shared else folder, on_node is not shared

    items.sort(key=rank)


def _without_variations(items: list[pytest.Item]) -> Iterator[pytest.Item]:
    cases: collections.Counter[str] = collections.Counter()
    for item in items:
        function = item.nodeid.partition("[")[0]
        cases[function] += 1
        marker = item.get_closest_marker("variation")
        if marker is None or cases[function] <= marker.kwargs.get("keep", 0):
            yield item


def _of_suite(items: list[pytest.Item], suite: str) -> list[pytest.Item]:
    if suite == "all":
        return items
    if suite == "quick":
        return list(_without_variations(_of_suite(items, "sandbox")))
    if suite == "variations":
        quick = set(_of_suite(items, "quick"))
        return [item for item in _of_suite(items, "sandbox") if item not in quick]
    return [item for item in items if suite in _suites(item)]


def _of_command_line(items: list[pytest.Item], config: pytest.Config) -> list[pytest.Item]:
    is_plain_run = config.getoption("is_plain_run", False)
    if is_plain_run:
        chosen = set(_of_suite(items, "quick"))
    elif config.getoption("--cluster") == "sandbox":
        chosen = set(_of_suite(items, "sandbox"))
    else:
        chosen = {*_of_suite(items, "kubernetes"), *_of_suite(items, "versions")}
    # If nothing else would run, the tests of a folder say why, too.
    names_all = bool(config.option.keyword or config.option.markexpr or not chosen)
    for item in items:
        if item in chosen or not (names_all or item.session.isinitpath(item.path)):
            continue
        chosen.add(item)
        if not (is_plain_run and _needs_python_alone(item)):
            how = next(text for suite, text in _HOW_TO_RUN.items() if suite in _suites(item))
            item.add_marker(pytest.mark.skip(reason=how))
    return [item for item in items if item in chosen]


def _needs_python_alone(item: pytest.Item) -> bool:
    if "sandbox" in _suites(item):
        return True
    marks = {mark.name for mark in item.iter_markers()}
    if "go" in marks or _needs_cluster(item):
        return False
    return bool(_suites(item) & {"kubernetes", "versions"})


def _needs_cluster(item: pytest.Item) -> bool:
    marks = {mark.name for mark in item.iter_markers()}
    fixtures = set(getattr(item, "fixturenames", ()))
    return bool(marks & {"control_plane", "node"} or fixtures & _CLUSTERS)


def _suites(item: pytest.Item) -> set[str]:
    """The suites that have the test: at least one."""
    marks = {mark.name for mark in item.iter_markers()}
    if item.path.parent.name == "mutants" or "large" in marks:
        return {"soak"}
    if item.path.parent.name == "kernel":
        return {"kernel"}
    fixtures = set(getattr(item, "fixturenames", ()))
    suites = marks & {"sandbox", "soak"}
    if "versions" in marks:
        return suites | {"versions"}
    if _needs_cluster(item):
        minors = set(map(int, _VERSION.findall(item.name.partition("[")[2])))
        older = minors - {versions.find(versions.DEFAULT).minor}
        repeated = "sandbox" in marks and "reference" not in marks
        if older or repeated or "control_plane_136" in fixtures:
            return suites | {"versions"}
        return suites | {"kubernetes"}
    return suites | {"kubernetes" if marks & {"go", "slow"} else "sandbox"}


def pytest_deselected(items: list[pytest.Item]) -> None:
    for item in items:
        if item.config.getoption("--suite") not in {None, "soak", "all"}:
            item.config.stash[_WHOLE].not_run[item.nodeid] = "deselected"


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item):  # type: ignore[no-untyped-def]
    outcome = yield
    file = str(item.path.relative_to(item.config.rootpath))
    outcome.get_result().about = item.nodeid, file


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> object:
    """Not ``--dist=loadgroup``, which pytest-xdist 3.8 ignores with pytest 9.2."""
    from xdist.scheduler import LoadScopeScheduling  # noqa: PLC0415 (it may not be installed)

    class ByFile(LoadScopeScheduling):  # type: ignore[misc]
        def _split_scope(self, nodeid: str) -> str:
            file = nodeid if FACTOR > 1 else nodeid.partition("::")[0]
            return "node" if file.startswith("tests/e2e/") else file

    return ByFile(config, log)


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any, error: object) -> None:
    """A worker has ended: what it left out."""
    run, output = node.config.stash[_WHOLE], getattr(node, "workeroutput", {})
    run.not_run.update(output.get("not_run", {}))


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    run = session.config.stash[_WHOLE]
    if hasattr(session.config, "workeroutput"):
        session.config.workeroutput["not_run"] = run.not_run
        return
    if session.config.getoption("--suite") in {None, "soak", "all"} or not full_machine():
        return
    run.problems += [f"{name} did not run: {why}" for name, why in sorted(run.not_run.items())]
    if run.problems and exitstatus == pytest.ExitCode.OK:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    config = terminalreporter.config
    run = config.stash[_WHOLE]
    if run.not_run and config.getoption("--suite"):  # otherwise pytest's own summary is enough
        terminalreporter.section(f"not run: {len(run.not_run)}")
        for name, why in sorted(run.not_run.items()):
            terminalreporter.line(f"{name}: {why}")
    if config.getoption("--seconds-by-file"):
        terminalreporter.section("seconds by file (of one worker)")
        for name, seconds in sorted(run.seconds.items(), key=lambda entry: -entry[1]):
            if seconds >= 0.5:
                terminalreporter.line(f"{seconds:7.1f}  {name}")
    if run.problems:
        terminalreporter.section(f"rules broken: {len(run.problems)}", red=True)
        for problem in run.problems:
            terminalreporter.line(problem, red=True)

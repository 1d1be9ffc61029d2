"""A pytest plugin that runs the suites of ``suites.py`` and checks that they leave out no test.

On a machine that can run everything (Linux, root, Go, git history), a run with ``--suite`` fails if
a test of the suite is skipped, deselected or expected to fail. On other machines the skipped tests
are listed with their reasons.

With several workers (pytest-xdist), one worker runs all tests of a file, and one worker runs all
tests on the real node. The workers send what the plugin needs as part of their test reports.
"""

from __future__ import annotations

import collections
import gc
import os
import random
import shutil
import sys
from collections.abc import Generator
from typing import Any

import pytest

from dra_testing.plugins import suites
from dra_testing.plugins.soak import FACTOR
from dra_testing.programs import earlier_release

_WHOLE = pytest.StashKey["_Run"]()
#: Set on the tests that belong to another suite or cluster.
_OF_OTHER_RUNS = pytest.StashKey[bool]()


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
    return earlier_release.is_in_history(earlier_release.FIRST)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=suites.NAMES, help="run a whole suite: see suites.py")
    parser.addoption("--seconds-by-file", action="store_true", help="print where the time went")


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_WHOLE] = run = _Run()
    config.pluginmanager.register(run, "run")
    suite = config.getoption("--suite")
    if not config.getoption("--cluster", None) and suite != "soak":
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
        lines.append("of folders, only the tests of `make test` run; see tests/README.md")
    return lines


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Cheap tests first, those on the node last; the other way round with several workers."""
    _select(config, items)
    order = ["unit", "contract", "e2e"]
    shared = hasattr(config, "workerinput")

    # Of several workers one gets the tests on the node, which are long and not to be shared.
    def rank(item: pytest.Item) -> tuple[int, bool]:
        parts = item.path.parts
        folder = next((i for i, name in enumerate(order) if name in parts), len(order))
        on_node = item.get_closest_marker("node") is not None
        return -folder if shared else folder, on_node is not shared

    items.sort(key=rank)


def _select(config: pytest.Config, items: list[pytest.Item]) -> None:
    suite = config.getoption("--suite")
    if suite == "premerge":
        _report_unused_arguments(config, items)
    if suite:
        chosen = suites.of_suite(items, suite, config.getoption("cluster", None))
    else:
        chosen = suites.of_command_line(items, config)
    others = [item for item in items if item not in chosen]
    for item in others:
        item.stash[_OF_OTHER_RUNS] = True
    config.hook.pytest_deselected(items=others)
    items[:] = [item for item in items if item in chosen]


def _report_unused_arguments(config: pytest.Config, items: list[pytest.Item]) -> None:
    """A test that starts to need another cluster must not drop out of the premerge unnoticed."""
    cluster = config.getoption("cluster")
    tests = [item.nodeid for item in items if cluster in suites.clusters(item)]
    for argument in config.args:
        if not any(suites.selects(argument, test) for test in tests):
            reason = f"it has no test for --cluster={cluster}; move it in tests/premerge"
            config.stash[_WHOLE].not_run[argument] = reason


def _must_run_all(config: pytest.Config) -> bool:
    return config.getoption("--suite") not in {None, "soak"}


def pytest_deselected(items: list[pytest.Item]) -> None:
    for item in items:
        if _must_run_all(item.config) and _OF_OTHER_RUNS not in item.stash:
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
    if not _must_run_all(session.config) or not full_machine():
        return
    run.problems += [f"{name} did not run: {why}" for name, why in sorted(run.not_run.items())]
    if run.problems and exitstatus == pytest.ExitCode.OK:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    config = terminalreporter.config
    run = config.stash[_WHOLE]
    if run.not_run and config.getoption("--suite"):  # otherwise pytest's own summary is enough
        terminalreporter.section(f"not run: {len(run.not_run)}")
        for name, why in sorted(run.not_run.items()):
            terminalreporter.line(f"{name}: {why}")
    if (
        config.getoption("--suite") == "premerge"
        and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED
    ):
        # Workers do not pass on which argument they have not found.
        hint = "a test in tests/premerge may have been renamed; run with WORKERS=0 to see which"
        terminalreporter.line(hint, red=True)
    if config.getoption("--seconds-by-file"):
        terminalreporter.section("seconds by file (of one worker)")
        for name, seconds in sorted(run.seconds.items(), key=lambda entry: -entry[1]):
            if seconds >= 0.5:
                terminalreporter.line(f"{seconds:7.1f}  {name}")
    if run.problems:
        terminalreporter.section(f"rules broken: {len(run.problems)}", red=True)
        for problem in run.problems:
            terminalreporter.line(problem, red=True)

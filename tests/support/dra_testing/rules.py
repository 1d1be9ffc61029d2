"""A pytest plugin that checks that a run of the whole suite leaves out no test.

``--whole`` means that this run is the whole suite. On a machine that can run everything (Linux,
root, Go) the run then fails if a test is skipped, deselected or expected to fail. On other machines
the skipped tests are listed with their reasons.

With several workers (pytest-xdist), one worker runs all tests of a file, and one worker runs all
tests on the real node. The workers send what the plugin needs as part of their test reports.
"""

from __future__ import annotations

import collections
import os
import random
import shutil
import sys
from typing import Any

import pytest

_WHOLE = pytest.StashKey["_Run"]()
#: Fixtures that start a control plane.
_CLUSTERS = {"control_plane", "control_plane_136", "make_control_plane", "cluster_node"}


class _Run:
    """The results of the run. A separate plugin object, because pytest passes it only reports."""

    def __init__(self) -> None:
        self.not_run: dict[str, str] = {}
        #: Tests that only the run with the other kind of cluster has.
        self.elsewhere: set[str] = set()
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
    return sys.platform == "linux" and os.geteuid() == 0 and shutil.which("go") is not None


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--whole", action="store_true", help="this is the whole suite: see rules.py")


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_WHOLE] = run = _Run()
    config.pluginmanager.register(run, "run")
    # Seeds stand in names of tests, which have to be the same for all workers.
    seed = str(random.SystemRandom().randrange(10**6))
    os.environ.setdefault("DRAGOMAN_SEED", seed)


def pytest_report_header() -> str:
    return f"seed: {os.environ['DRAGOMAN_SEED']}"


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Cheap tests first, those on the node last; the other way round with several workers."""
    here = [item for item in items if _belongs(item, config.getoption("--cluster"))]
    config.stash[_WHOLE].elsewhere |= {i.nodeid for i in items} - {i.nodeid for i in here}
    items[:] = here
    order = ["unit", "contract", "e2e"]
    shared = hasattr(config, "workerinput")

    # Of several workers one gets the tests on the node, which are long and not to be shared.
    def rank(item: pytest.Item) -> tuple[int, bool]:
        parts = item.path.parts
        folder = next((i for i, name in enumerate(order) if name in parts), len(order))
        on_node = item.get_closest_marker("node") is not None
        return -folder if shared else folder, on_node is not shared

    items.sort(key=rank)


def _belongs(item: pytest.Item, cluster: str | None) -> bool:
    """Whether a run of this kind has the test."""
    marks = {mark.name for mark in item.iter_markers()}
    fixtures = set(getattr(item, "fixturenames", ()))
    needs_more = bool(marks & {"control_plane", "node", "go", "slow"} or fixtures & _CLUSTERS)
    if cluster == "sandbox":
        return not needs_more or "sandbox" in marks
    return needs_more or cluster is None


def pytest_deselected(items: list[pytest.Item]) -> None:
    for item in items:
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
            file = nodeid if "DRAGOMAN_SOAK" in os.environ else nodeid.partition("::")[0]
            return "node" if file.startswith("tests/e2e/") else file

    return ByFile(config, log)


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any, error: object) -> None:
    """A worker has ended: what it left out."""
    run, output = node.config.stash[_WHOLE], getattr(node, "workeroutput", {})
    run.not_run.update(output.get("not_run", {}))
    run.elsewhere.update(output.get("elsewhere", ()))


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    run = session.config.stash[_WHOLE]
    if hasattr(session.config, "workeroutput"):
        session.config.workeroutput["not_run"] = run.not_run
        session.config.workeroutput["elsewhere"] = sorted(run.elsewhere)
        return
    if not session.config.getoption("--whole") or not full_machine():
        return
    run.problems += [f"{name} did not run: {why}" for name, why in sorted(run.not_run.items())]
    if run.problems and exitstatus == pytest.ExitCode.OK:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    config = terminalreporter.config
    run = config.stash[_WHOLE]
    if run.elsewhere:
        other = "test" if config.getoption("--cluster") == "kubernetes" else "test-kubernetes"
        terminalreporter.line(f"{len(run.elsewhere)} more tests: make {other}")
    if run.not_run:
        terminalreporter.section(f"not run: {len(run.not_run)}")
        for name, why in sorted(run.not_run.items()):
            terminalreporter.line(f"{name}: {why}")
    if not config.getoption("--whole"):
        return
    terminalreporter.section("seconds by file (of one worker)")
    for name, seconds in sorted(run.seconds.items(), key=lambda entry: -entry[1]):
        if seconds >= 0.5:
            terminalreporter.line(f"{seconds:7.1f}  {name}")
    if run.problems:
        terminalreporter.section(f"rules broken: {len(run.problems)}", red=True)
        for problem in run.problems:
            terminalreporter.line(problem, red=True)

"""Which tests a run selects. ``--suite`` says how many, and ``--cluster`` says where they run.

* ``quick``: the tests that need only Python, without the slow ones.
* ``premerge``: the tests that a list in ``tests/premerge`` names, unless ``quick`` has run them.
* ``release``: all tests that ``quick`` leaves out, except those marked ``large``.
* ``soak``: the tests that are marked ``soak`` or ``large``.

Without ``--suite`` and ``--cluster``, pytest runs the quick suite and builds nothing. A test that
is named, by its file or by ``-k``, also runs if it is slow. If it needs another cluster, it
is skipped with the flag that would run it.
"""

from __future__ import annotations

import collections

import pytest

from testcluster import versions

NAMES = ("quick", "premerge", "release", "soak")
#: Fixtures that start a control plane.
_CLUSTER_FIXTURES = {"control_plane", "control_plane_136", "make_control_plane", "cluster_node"}
_HOW_TO_RUN = {
    "sandbox": "needs no Kubernetes; leave out --cluster",
    "kubernetes": "needs Go or real Kubernetes; add --cluster=kubernetes",
    "other-versions": "needs another Kubernetes (a long build); add --cluster=other-versions",
    "qemu": "boots a kernel in QEMU; use make test-kernel",
}


def on_version(version: str, parameter: str | None = None):
    """Returns a parameter, by default the version, for a test on that version of Kubernetes."""
    marks = pytest.mark.control_plane, pytest.mark.kubernetes_version(version)
    return pytest.param(parameter or version, marks=marks)


def clusters(item: pytest.Item) -> list[str]:
    """The values of ``--cluster`` with which the test runs."""
    marks = _marks(item)
    if "large" in marks:
        return []
    if item.path.parent.name == "kernel":
        return ["qemu"]
    if not _needs_cluster(item):
        return ["kubernetes" if "go" in marks else "sandbox"]
    real = "other-versions" if _needs_other_version(item) else "kubernetes"
    if "any_cluster" in marks:
        return ["sandbox", real]
    return [real]


def of_suite(items: list[pytest.Item], suite: str, cluster: str) -> set[pytest.Item]:
    if suite == "soak":
        return {item for item in items if _marks(item) & {"soak", "large"}}
    if suite == "quick":
        return _quick(items)
    chosen = {item for item in items if cluster in clusters(item)}
    if cluster == "sandbox":
        chosen -= _quick(items)
    return chosen


def of_command_line(items: list[pytest.Item], config: pytest.Config) -> set[pytest.Item]:
    """The tests of a run without ``--suite``. Those that cannot run are marked as skipped."""
    cluster = config.getoption("cluster")
    runnable = {item for item in items if cluster in clusters(item)}
    chosen = _quick(items) if config.getoption("is_plain_run", False) else set(runnable)
    # If nothing else would run, the tests of a folder say why, too.
    names_all = bool(config.option.keyword or config.option.markexpr or not chosen)
    for item in items:
        if names_all or item.session.isinitpath(item.path):
            chosen.add(item)
    for item in chosen - runnable:
        item.add_marker(pytest.mark.skip(reason=_how_to_run(item)))
    return chosen


def selects(argument: str, test: str) -> bool:
    """Whether an argument of pytest names this test, its function, its class or its file."""
    return test == argument or test.startswith((f"{argument}::", f"{argument}["))


def _quick(items: list[pytest.Item]) -> set[pytest.Item]:
    chosen = set()
    cases: collections.Counter[str] = collections.Counter()
    for item in items:
        if "sandbox" not in clusters(item):
            continue
        function = item.nodeid.partition("[")[0]
        cases[function] += 1
        marker = item.get_closest_marker("slow")
        if marker is None or cases[function] <= marker.kwargs.get("keep", 0):
            chosen.add(item)
    return chosen


def _how_to_run(item: pytest.Item) -> str:
    if possible := clusters(item):
        return _HOW_TO_RUN[possible[0]]
    return "is a long run; use make soak K=NAME"


def _marks(item: pytest.Item) -> set[str]:
    return {mark.name for mark in item.iter_markers()}


def _needs_cluster(item: pytest.Item) -> bool:
    fixtures = set(getattr(item, "fixturenames", ()))
    return bool(_marks(item) & {"control_plane", "node"} or fixtures & _CLUSTER_FIXTURES)


def _needs_other_version(item: pytest.Item) -> bool:
    if item.path.name == "test_versions.py":
        return True
    if "control_plane_136" in getattr(item, "fixturenames", ()):
        return True
    marker = item.get_closest_marker("kubernetes_version")
    if marker is None:
        return False
    (version,) = marker.args
    return versions.find(version).number != versions.DEFAULT

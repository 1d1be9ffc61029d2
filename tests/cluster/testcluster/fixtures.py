"""pytest fixtures for test clusters: ``pytest_plugins = ["testcluster.fixtures"]``.

The fixtures first build missing programs. If the machine does not meet a requirement (Linux, Go,
root for a node), the test is skipped. Clusters are removed when the scope of their fixture ends. If
pytest is killed, another process removes them.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from . import control_plane as control_plane_parts
from . import sandbox, start, versions
from .build import result
from .cluster import Cluster
from .errors import Unavailable
from .progress import Progress
from .record import Options

_numbers = itertools.count(1)

Factory = Callable[..., Cluster]
"""``make_control_plane(**options)``: options of :class:`record.Options` except ``name``."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Which clusters the fixtures give."""
    parser.addoption(
        "--cluster",
        choices=["sandbox", "kubernetes", "other-versions", "qemu"],
        help="sandbox: only tests that need Python alone, control planes are sandboxes; "
        "kubernetes: only tests that need Go, a real control plane or a real node; "
        "other-versions: those on another version than the default; qemu: tests/kernel",
    )


def unique_name(prefix: str = "t") -> str:
    """A cluster name that no other pytest process and no other call uses."""
    return f"{prefix}{os.getpid()}-{next(_numbers)}"


@contextlib.contextmanager
def _on_terminal(config: pytest.Config) -> Iterator[None]:
    """Output goes to the terminal, not into a test's captured output."""
    capture = config.pluginmanager.getplugin("capturemanager")
    with capture.global_and_fixture_disabled() if capture else contextlib.nullcontext():
        yield


def _started(config: pytest.Config, options: Options) -> Cluster:
    if sys.platform != "linux":
        pytest.skip("needs Linux: components are started and found through /proc")
    try:
        modules = control_plane_parts.modules(versions.find(options.version))
        if not all(result(module).exists() for module in modules):
            with _on_terminal(config):
                sys.stderr.write("\n")
                start.provide(options, Progress())
        return start.up(options, Progress(), owner=os.getpid())
    except Unavailable as reason:
        pytest.skip(str(reason))


@contextlib.contextmanager
def running(config: pytest.Config, **wanted: Any) -> Iterator[Cluster]:
    options = Options(name=unique_name(), **wanted)
    if config.getoption("--cluster") == "sandbox":
        with sandbox.running(options.checked()) as cluster:
            yield cluster
        return
    other = versions.find(options.version).number != versions.DEFAULT
    if other and config.getoption("--cluster") == "kubernetes":
        pytest.fail(f"a test on Kubernetes {options.version} needs the marker kubernetes_version")
    cluster = _started(config, options)
    try:
        yield cluster
    finally:
        start.down(cluster.name, Progress())


@pytest.fixture(scope="session")
def control_plane(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """A control plane of the newest version with all feature gates of DRA."""
    with running(pytestconfig) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def control_plane_136(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """A control plane of version 1.36 with all feature gates of DRA."""
    with running(pytestconfig, version="1.36.3") as cluster:
        yield cluster


@pytest.fixture(scope="session")
def cluster_node(pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """A control plane of the newest version with one real node."""
    with running(pytestconfig, node=True) as cluster:
        yield cluster


@pytest.fixture
def make_control_plane(pytestconfig: pytest.Config) -> Iterator[Factory]:
    """Starts control planes, which are removed when the test ends."""
    with contextlib.ExitStack() as stack:

        def make(**options: Any) -> Cluster:
            return stack.enter_context(running(pytestconfig, **options))

        yield make

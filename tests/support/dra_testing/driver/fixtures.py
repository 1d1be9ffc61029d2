"""Fixtures for tests of the driver."""

from __future__ import annotations

import itertools
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import structlog

from dra_testing.programs.program import Program

_numbers = itertools.count(1)


def pytest_configure() -> None:
    """Plain tracebacks, as in our programs: each of structlog's own takes half a second to draw."""
    *processors, _ = structlog.get_config()["processors"]
    plain = structlog.dev.plain_traceback
    renderer = structlog.dev.ConsoleRenderer(colors=False, exception_formatter=plain)
    structlog.configure(processors=[*processors, renderer])


@pytest.fixture
def short_path(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A folder with a short path: unix socket paths are limited to 107 bytes."""
    # A test may make it the temporary folder. pytest's own must not end up inside.
    tmp_path_factory.getbasetemp()
    with tempfile.TemporaryDirectory(prefix="drv", dir="/tmp") as folder:
        yield Path(folder)


@pytest.fixture
def start_driver(tmp_path: Path) -> Iterator[Callable[..., Program]]:
    """Start driver processes; all are gone when the test ends."""
    started: list[Program] = []

    def start(*arguments: str, log: Path | None = None, **options: Any) -> Program:
        file = log or tmp_path / f"driver-{next(_numbers)}.log"
        process = Program(arguments, file, **options)
        started.append(process)
        return process

    yield start
    for process in started:
        process.finish()

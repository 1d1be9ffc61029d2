"""Prints the numbered steps of a demo."""

from __future__ import annotations

import sys
import textwrap
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, TypeVar

import yaml

from dra_core.errors import DraError
from dra_sandbox.timeouts import IdleTimeout

#: Seconds between checks of what a step waits for, and between messages about the wait.
_POLL: Final = 0.1
_REPORT_INTERVAL: Final = 5.0
_WIDTH: Final = 100

T = TypeVar("T")


class StepFailed(DraError):
    pass


class StepPrinter:
    """Prints the steps of a demo. Converts exceptions of the ``expected`` types to StepFailed."""

    def __init__(
        self, total: int, expected: tuple[type[Exception], ...] = (DraError,), timeout: float = 20.0
    ) -> None:
        self._timeout = timeout
        self._total = total
        self._expected = expected
        self._number = 0
        self._start = time.monotonic()
        #: Returns the processes that the steps wait for.
        self.pids: Callable[[], Iterable[int]] = tuple
        #: Returns why no wait can succeed any more, or "".
        self.problem: Callable[[], str] = str

    @contextmanager
    def step(self, title: str, why: str = "") -> Iterator[None]:
        """Print the heading of a step. Errors in the ``with`` block get its title as a prefix."""
        self._number += 1
        self.write(f"\n== {self._number}/{self._total} {title}  [{self.elapsed:.0f} s]")
        if why:
            self.write(textwrap.fill(why, _WIDTH, initial_indent="   ", subsequent_indent="   "))
        try:
            yield
        except self._expected as error:
            raise StepFailed(f"step {self._number} ({title}): {error}") from error

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self._start

    def write(self, text: str) -> None:
        sys.stdout.write(text + "\n")
        sys.stdout.flush()

    def write_yaml(self, value: object) -> None:
        text = yaml.safe_dump(value, sort_keys=False, width=_WIDTH)
        self.write(textwrap.indent(text, "  ").rstrip())

    def write_table(self, header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        lines = [list(header), *map(list, rows)]
        widths = [max(len(line[i]) for line in lines) for i in range(len(header))]
        for line in lines:
            cells = [cell.ljust(width) for cell, width in zip(line, widths, strict=True)]
            self.write("   ".join(cells).rstrip())

    def wait(self, what: str, probe: Callable[[], T | None]) -> T:
        """Returns the first true result of ``probe``. Raises StepFailed after the idle timeout."""
        timeout = IdleTimeout(self._timeout, self.pids)
        start = reported = time.monotonic()
        while not (found := probe()):
            now = time.monotonic()
            if problem := self.problem():
                raise StepFailed(f"waited for {what}, but {problem}")
            if timeout.has_expired():
                raise StepFailed(f"timed out after {now - start:.0f} s waiting for {what}")
            if now - reported > _REPORT_INTERVAL:
                self.write(f"   waiting for {what} ({now - start:.0f} s)")
                reported = now
            time.sleep(_POLL)
        return found

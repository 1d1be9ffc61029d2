"""Notices that the files of claims cannot be written, so that no claim can be prepared."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import structlog

_log = structlog.get_logger(__name__)

#: The size of the test file in bytes, which is about that of a checkpoint.
_SIZE: Final = 4096
#: Seconds between Events. The API server keeps one for an hour.
_REPORT_INTERVAL: Final = 1800.0


class StorageCheck:
    """Writes a file without a name into each directory. Two failures in a row count as a fault.

    It calls ``limit_to_devices_in_use(True)`` when a fault begins, and
    ``limit_to_devices_in_use(False)`` when it ends.
    """

    def __init__(
        self,
        directories: Sequence[Path],
        *,
        limit_to_devices_in_use: Callable[[bool], None],
        report: Callable[[str, str], None],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._directories = directories
        self._limit_to_devices_in_use = limit_to_devices_in_use
        self._report = report
        self._clock = clock
        self._has_failed = True  # at the start, one failure is enough
        self._next_report = 0.0
        #: The error message of the current fault; empty if there is none.
        self.error = ""

    def check(self) -> None:
        """Try to write, and report when a fault begins or ends. Call this every few seconds."""
        failure = self._try_to_write()
        error = failure if self._has_failed else ""
        self._has_failed = bool(failure)
        if error and not self.error:
            self._next_report = self._clock()
            self._limit_to_devices_in_use(True)
        elif self.error and not error:
            _log.info("files of claims can be written again")
            self._limit_to_devices_in_use(False)
        self.error = error
        if error and self._clock() >= self._next_report:
            self._next_report = self._clock() + _REPORT_INTERVAL
            _log.error("failed to write files of claims", error=error)
            self._report(
                "StorageFailed",
                f"{error}; no claim can be prepared, so unused devices are withdrawn. Free some "
                "space or make the folder writable, and the driver recovers by itself",
            )

    def _try_to_write(self) -> str:
        for directory in self._directories:
            try:
                with tempfile.TemporaryFile(dir=directory, prefix=".") as file:
                    file.write(bytes(_SIZE))
            except FileNotFoundError:
                continue  # the next claim creates the directory again
            except OSError as error:
                return f"cannot write a file in {directory}: {error.strerror}"
        return ""

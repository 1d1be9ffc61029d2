"""Follows the logs of drivers, to find a bug that makes ``prepare`` fail at every attempt."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from dra_sandbox import log_excerpts

#: Attempts in a row that must raise the same exception. The kubelet makes them in two seconds.
_ATTEMPTS: Final = 5
_FAILED: Final = "claim operation failed"
_COMPLETED: Final = "claim operation completed"


@dataclass(slots=True)
class _Streak:
    exception: log_excerpts.Chain
    count: int = 0


class PrepareCrashes:
    """Reads what the logs in ``folder`` get from now on. A test may have cured earlier failures."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._offsets = {path: path.stat().st_size for path in folder.glob("*.log")}
        #: By the name of the driver's log, and the claim's UID.
        self._streaks: dict[tuple[str, str], _Streak] = {}

    def describe(self, claim_uids: Callable[[], Collection[str]]) -> str:
        """Returns the traceback if ``prepare`` keeps raising it for one of the claims, or ""."""
        for path in self._folder.glob("*.log"):
            self._read(path)
        for (log, uid), streak in self._streaks.items():
            if streak.count >= _ATTEMPTS and uid in claim_uids():
                return (
                    f"prepare() of {log} has raised this exception {streak.count} times in a row:\n"
                    f"{log_excerpts.traceback(streak.exception)}\n"
                    "If the test expects that, pass fail_fast=False to keep waiting."
                )
        return ""

    def _read(self, path: Path) -> None:
        offset = self._offsets.get(path, 0)
        with path.open("rb") as file:
            file.seek(offset)
            whole_lines, newline, _ = file.read().rpartition(b"\n")
        self._offsets[path] = offset + len(whole_lines) + len(newline)
        for line in whole_lines.splitlines():
            try:
                self._note(path.stem, json.loads(line))
            except (LookupError, TypeError, ValueError):
                continue  # the line is not about a claim, or not in the form of dragoman's logs

    def _note(self, log: str, record: dict[str, Any]) -> None:
        if record["operation"] != "prepare" or record["event"] not in (_FAILED, _COMPLETED):
            return
        key = log, record["uid"]
        previous = self._streaks.pop(key, None)
        exception = record.get("exception")  # a DraError is logged without one
        if not exception:
            return
        count = 1
        if previous and log_excerpts.place(previous.exception) == log_excerpts.place(exception):
            count += previous.count
        self._streaks[key] = _Streak(exception, count)

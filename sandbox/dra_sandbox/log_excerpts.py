"""Shortens a program's log for the report of a failed test."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

#: How many of the last lines are shown, and how many exceptions besides.
_LINES: Final = 40
_EXCEPTIONS: Final = 5


@dataclass(slots=True)
class _Raised:
    """An exception that was raised ``count`` times at one place, and its first log record."""

    record: str
    traceback: str
    #: The type and text of the exception when it was last raised.
    last: str = ""
    count: int = 0

    def __str__(self) -> str:
        text = f"{self.record}\n{self.traceback}"
        if self.count > 1:
            text += f"\nThis exception was raised {self.count} times."
        if not self.traceback.endswith(self.last):
            text += f" The last time, it was {self.last}"
        return text


def readable(log: str) -> str:
    """Returns the end of a log, and then each of its exceptions once, as Python prints it.

    The kubelet repeats a call that fails, so a driver logs the same exception many times.
    """
    lines = []
    exceptions: dict[object, _Raised] = {}
    for line in log.splitlines():
        try:
            record = json.loads(line)
            chain = record.pop("exception")
            place = tuple((item["exc_type"], *_frames(item)) for item in chain)
            last = _summary(chain[0])
            if place not in exceptions:
                exceptions[place] = _Raised(json.dumps(record), "\n".join(_traceback(chain)))
        except (AttributeError, LookupError, TypeError, ValueError):
            lines.append(line)  # it has no exception, or not in the form of dragoman's logs
            continue
        exceptions[place].count += 1
        exceptions[place].last = last
    shown = [*lines[-_LINES:], *map(str, list(exceptions.values())[-_EXCEPTIONS:])]
    return "\n".join(shown)


def _traceback(chain: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yields the lines for an exception and its causes. The log has the outermost one first."""
    for position, exception in reversed(list(enumerate(chain))):
        yield "Traceback (most recent call last):"
        yield from _frames(exception)
        yield _summary(exception)
        if position and exception.get("is_cause"):
            yield "\nThe above exception was the direct cause of the following exception:\n"
        elif position:
            yield "\nDuring handling of the above exception, another exception occurred:\n"


def _frames(exception: Mapping[str, Any]) -> Iterator[str]:
    for frame in exception["frames"]:
        yield f'  File "{frame["filename"]}", line {frame["lineno"]}, in {frame["name"]}'


def _summary(exception: Mapping[str, Any]) -> str:
    return f"{exception['exc_type']}: {exception['exc_value']}"

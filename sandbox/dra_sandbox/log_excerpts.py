"""Shortens a program's log for the report of a failed test."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

#: How many of the last lines are shown, and how many exceptions besides.
_LINES: Final = 40
_EXCEPTIONS: Final = 5

#: An exception and its causes, as the log has them: the outermost one first.
Chain = Sequence[Mapping[str, Any]]


@dataclass(slots=True)
class _Raised:
    """An exception that was raised ``count`` times at one place, and its first log record."""

    record: str
    traceback: str
    #: The type and text of the exception when it was first raised, and when it was last raised.
    first: str
    last: str = ""
    count: int = 0

    def __str__(self) -> str:
        text = f"{self.record}\n{self.traceback}"
        if self.count > 1:
            text += f"\nThis exception was raised {self.count} times."
        if self.last != self.first:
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
            where = place(chain)
            last = _with_members(chain[0])
            if where not in exceptions:
                exceptions[where] = _Raised(json.dumps(record), traceback(chain), first=last)
        except (AttributeError, LookupError, TypeError, ValueError):
            lines.append(line)  # it has no exception, or not in the form of dragoman's logs
            continue
        exceptions[where].count += 1
        exceptions[where].last = last
    shown = [*lines[-_LINES:], *map(str, list(exceptions.values())[-_EXCEPTIONS:])]
    return "\n".join(shown)


def traceback(chain: Chain) -> str:
    """Returns an exception of the log as Python prints it."""
    return "\n".join(_traceback(chain))


def place(chain: Chain) -> tuple[object, ...]:
    """Returns a value that is equal for exceptions of the same types from the same lines."""
    return tuple(
        (exception["exc_type"], *_frames(exception), frozenset(_members(exception)))
        for exception in chain
    )


def _members(exception: Mapping[str, Any]) -> dict[object, Chain]:
    """Returns the members of an ExceptionGroup, by place. Tasks that fail alike count once."""
    members: dict[object, Chain] = {}
    for chain in exception.get("exceptions") or ():
        members.setdefault(place(chain), chain)
    return members


def _traceback(chain: Chain) -> Iterator[str]:
    """Yields the lines for an exception, its causes, and the members of a group."""
    for position, exception in reversed(list(enumerate(chain))):
        yield "Traceback (most recent call last):"
        yield from _frames(exception)
        yield _summary(exception)
        for member in _members(exception).values():
            yield textwrap.indent("\n".join(_traceback(member)), "  | ")
        if position and exception.get("is_cause"):
            yield "\nThe above exception was the direct cause of the following exception:\n"
        elif position:
            yield "\nDuring handling of the above exception, another exception occurred:\n"


def _frames(exception: Mapping[str, Any]) -> Iterator[str]:
    for frame in exception["frames"]:
        yield f'  File "{frame["filename"]}", line {frame["lineno"]}, in {frame["name"]}'


def _with_members(exception: Mapping[str, Any]) -> str:
    """Returns the summary of an exception, followed by those of its members."""
    members = (_with_members(chain[0]) for chain in _members(exception).values())
    return "; ".join([_summary(exception), *members])


def _summary(exception: Mapping[str, Any]) -> str:
    return f"{exception['exc_type']}: {exception['exc_value']}"

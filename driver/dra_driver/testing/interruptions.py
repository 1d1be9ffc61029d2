"""Makes an error, a kill or a reboot happen in the middle of a driver's call.

A kill cannot stop Python code, so it is an exception. From then on the functions that change the
hardware do nothing, and what the driver and the node write is undone afterwards.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Any

from dra_driver.testing.hardware_calls import Side
from dra_driver.testing.hardware_states import Facts, describe
from dra_driver.testing.node import Node
from dra_driver.testing.saved_files import SavedFiles


class Call(Enum):
    """The calls that are interrupted, those with the shortest history first."""

    PREPARE = "prepare"
    UNPREPARE = "unprepare"
    REPEATED_PREPARE = "a repeated prepare"
    PREPARE_AFTER_REBOOT = "prepare after a reboot"

    @property
    def keeps_claim(self) -> bool:
        """Whether the framework repeats the call if it is interrupted, without an unprepare."""
        return self in (Call.REPEATED_PREPARE, Call.PREPARE_AFTER_REBOOT)


class Event(Enum):
    ERROR = "an error"
    KILL = "a kill"
    REBOOT = "a reboot"


@dataclass(frozen=True, slots=True)
class History:
    call: Call
    #: None lets the call run to its end.
    event: Event | None = None
    #: Each change has two moments, counted from 1. The one after the last is the call's end.
    moment: int = 0
    #: Whether the claim ends before a ``prepare`` that keeps it is repeated.
    pod_ends: bool = False


class Killed(BaseException):
    """Unwinds the stack of a killed driver."""


class Violation(BaseException):
    """The driver has broken a rule. It is no Exception, so that the driver does not catch it."""


class Interruption:
    """Makes the event of a history happen at its moment."""

    def __init__(
        self,
        history: History,
        node: Node[Any],
        error: Exception,
        read: Callable[[], Facts],
        watch: Callable[[Side, str], None],
    ) -> None:
        self._history = history
        self._node = node
        self._error = error
        self._read = read
        self._watch = watch
        self._moments: Counter[tuple[Side, str]] = Counter()
        #: The moment in words, once it has come.
        self.where = ""
        self._restore_claims: Callable[[], None] = lambda: None
        self._at_kill: tuple[SavedFiles, Facts] | None = None

    def observe(self, side: Side, name: str) -> None:
        if self._at_kill:
            raise Killed
        self._watch(side, name)
        if self.where:
            return
        self._restore_claims = self._node._save_claims()  # noqa: SLF001
        self._moments[side, name] += 1
        if self._moments.total() != self._history.moment:
            return
        number = self._moments[side, name]
        self.where = f"{side} {name}" if number == 1 else f"{side} call {number} of {name}"
        if self._history.event is Event.ERROR:
            raise self._error.with_traceback(None)
        context = self._node.context
        directories = filter(None, [context.plugin_dir, context.cdi_folder])
        self._at_kill = SavedFiles(directories), self._read()
        raise Killed

    def undo_what_followed(self) -> None:
        """Undo what the driver and the node have done after the kill."""
        self._restore_claims()
        if self._at_kill is None:
            return
        files, expected = self._at_kill
        files.restore()
        now = self._read()
        if now != expected:
            raise Violation(
                "the killed driver has changed the hardware through another function; add that to "
                f"changes{describe(expected - now, now - expected)}"
            )

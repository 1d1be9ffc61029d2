"""How a check ends."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from dra_core.errors import DraError


class Failed(DraError):
    """The message says in one line what the driver did wrong."""


class CallFailed(Failed):
    """``fault`` is the part of the message that is the same in each check that meets the bug."""

    def __init__(self, call: str, fault: str, details: str = "") -> None:
        super().__init__(f"{call} {fault}: {details}" if details else f"{call} {fault}")
        self.fault = fault


class Refused(CallFailed):
    """The driver has answered a call with an error."""


class NotBound(Failed):
    """The binding conditions of a claim are not met, so the driver was not called for it."""


class ParametersRefused(NotBound):
    """The attacher finds a claim's parameters invalid."""


class NotApplicable(DraError):
    """The message says what the driver or its devices lack for the check."""


class DoesNotFit(NotApplicable):
    """The allocator finds no devices for a claim."""


@dataclass(frozen=True, slots=True)
class Result:
    check: str
    outcome: Literal["passed", "failed", "skipped", "waived"]
    message: str = ""
    seconds: float = field(default=0.0, compare=False)
    #: That of a CallFailed.
    fault: str = field(default="", compare=False)

    @property
    def warning(self) -> str:
        """What a passed check has seen, but cannot judge."""
        return self.message.partition("warning: ")[2] if self.outcome == "passed" else ""

"""The Event and the status in which the operator tells of a drain's deadline, for ``dra``."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Final

from dra_core import times

EVENT: Final = "DeviceDrainDeadline"
#: Part of the status of a maintenance whose deadline cannot make Kubernetes delete pods.
KEEPS_BUDGETS: Final = "respect PodDisruptionBudgets, because"
_NOTICE: Final = re.compile(r"DeviceMaintenance (\S+) evicts this pod at (\S+) unless")


def notice(maintenance: str, deadline: datetime, reason: str) -> str:
    text = (
        f"DeviceMaintenance {maintenance} evicts this pod at {times.text(deadline)} unless it has "
        "finished by then"
    )
    return f"{text} ({reason})" if reason else text


def withdrawal(maintenance: str) -> str:
    return f"DeviceMaintenance {maintenance} no longer has a deadline for this pod"


def without_deletions(deadline: datetime, cause: str, *, evicts: bool) -> str:
    """Says what a deadline does if no pod may be deleted. ``evicts`` is ``spec.evict``."""
    moment = times.text(deadline)
    if evicts:
        return f"evictions go on after {moment}, and still {KEEPS_BUDGETS} {cause}"
    return f"evictions begin at {moment}, and {KEEPS_BUDGETS} {cause}"


def read(message: str) -> tuple[str, str]:
    """Returns the maintenance of an Event, and its deadline. That is "" for a withdrawal."""
    if match := _NOTICE.match(message):
        return match[1], match[2]
    return message.removeprefix("DeviceMaintenance ").partition(" ")[0], ""

"""The Event with which the operator tells a pod of a drain's deadline, and which ``dra`` reads."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Final

from dra_core import times

EVENT: Final = "DeviceDrainDeadline"
_NOTICE: Final = re.compile(r"DeviceMaintenance (\S+) evicts this pod at (\S+) unless")


def notice(maintenance: str, deadline: datetime, reason: str) -> str:
    text = (
        f"DeviceMaintenance {maintenance} evicts this pod at {times.text(deadline)} unless it has "
        "finished by then"
    )
    return f"{text} ({reason})" if reason else text


def withdrawal(maintenance: str) -> str:
    return f"DeviceMaintenance {maintenance} no longer has a deadline for this pod"


def read(message: str) -> tuple[str, str]:
    """Returns the maintenance of an Event, and its deadline. That is "" for a withdrawal."""
    if match := _NOTICE.match(message):
        return match[1], match[2]
    return message.removeprefix("DeviceMaintenance ").partition(" ")[0], ""

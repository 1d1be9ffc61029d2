"""The Event and the status in which the operator tells of a drain's deadline, for ``dra``."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Final, NamedTuple

from dra_core import times

EVENT: Final = "DeviceDrainDeadline"
#: Part of the status of a maintenance whose deadline cannot make Kubernetes delete pods.
KEEPS_BUDGETS: Final = "respect PodDisruptionBudgets, because"
_NOTICE: Final = re.compile(r"DeviceMaintenance (\S+) evicts this pod at (\S+) unless")
_BLOCKED: Final = re.compile(
    r"DeviceMaintenance (?P<name>\S+) cannot evict this pod because of PodDisruptionBudget "
    r"(?P<budget>[^\s;]+); (?:(?P<deletes>the pod can be deleted regardless)|the drain is due) "
    r"at (?P<deadline>[^\s;]+)"
)
#: How the API server and the operator name the budget that refuses an eviction.
_BUDGET: Final = re.compile(r"(?:The disruption budget|PodDisruptionBudget) ([a-z0-9][-.a-z0-9]*)")


class Announced(NamedTuple):
    """What an Event says. ``deadline`` is "" for a withdrawal."""

    maintenance: str
    deadline: str
    #: The PodDisruptionBudget that holds up the pod's eviction, if one does.
    budget: str = ""
    #: Whether the pod can then be deleted despite that budget.
    deletes: bool = False


def notice(maintenance: str, deadline: datetime, reason: str) -> str:
    text = (
        f"DeviceMaintenance {maintenance} evicts this pod at {times.text(deadline)} unless it has "
        "finished by then"
    )
    return f"{text} ({reason})" if reason else text


def budget_in(refusal: str) -> str:
    """Returns the budget that the reason for a refused eviction names, or ""."""
    match = _BUDGET.search(refusal)
    return match[1] if match else ""


def blocked_notice(
    maintenance: str, deadline: datetime, reason: str, budget: str, *, deletes: bool
) -> str:
    effect = "the pod can be deleted regardless" if deletes else "the drain is due"
    text = (
        f"DeviceMaintenance {maintenance} cannot evict this pod because of PodDisruptionBudget "
        f"{budget}; {effect} at {times.text(deadline)}; make room in the budget, such as with "
        "another replica"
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


def read(message: str) -> Announced:
    if match := _NOTICE.match(message):
        return Announced(match[1], match[2])
    if match := _BLOCKED.match(message):
        return Announced(match["name"], match["deadline"], match["budget"], bool(match["deletes"]))
    return Announced(message.removeprefix("DeviceMaintenance ").partition(" ")[0], "")

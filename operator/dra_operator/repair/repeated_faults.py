"""Applies ``relapseWindow`` and ``repeatedFaults`` to a card's faults and a node's reboots."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime

from dra_core import times
from dra_core.errors import counted
from dra_core.repair.device_repair import DeviceRepair, Outcome, label_value
from dra_core.repair.repair_policy import DAY
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Reason, Trigger
from dra_operator.repair import adoption
from dra_operator.repair.observed import Inspection, Observed


def last_return(observed: Observed, inspection: Inspection, began_at: datetime) -> Iterator[Repair]:
    """Yields the card's last repair, if a fault that began at ``began_at`` is a relapse after it.

    The status forgets a return after ``relapseWindow``, but an approval can come days later.
    """
    ran = [record for record in inspection.past if record.phase != Outcome.CANCELLED]
    oldest = times.add_seconds(began_at, -observed.spec.relapse_window)
    for last in ran[-1:]:
        if last.phase == Outcome.RETURNED and last.policy == observed.policy.name:
            yield from (item for item in adoption.returns([last], oldest) if item.since <= began_at)


def of_card(
    observed: Observed, inspection: Inspection, returns: Sequence[Repair], began_at: datetime
) -> tuple[Reason, str] | None:
    """Returns the reason and message if the card has failed too often to be repaired again.

    ``returns`` are its Returned repairs within ``relapseWindow``. ``began_at`` is the time of the
    new fault.
    """
    for item in reversed(returns):
        if item.fault.trigger is Trigger.FAULT and not item.fault.is_of_node:
            returned_at = times.text(item.since)
            return Reason.RELAPSE, f"the fault came back after the return at {returned_at}"
    if limit := observed.spec.repeated_faults:
        past = _recent(observed, inspection.past, limit.days)
        count = _fault_count(past, observed.policy.name, began_at)
        if count >= limit.count:
            days = counted(limit.days, "day")
            return Reason.REPEATED_FAULTS, f"the card has had {count} faults in {days}"
    return None


def of_node(observed: Observed, inspection: Inspection, returns: Sequence[Repair]) -> str:
    """Returns why no further reboot is asked for, or "". A node has the same limits as a card."""
    for item in reversed(returns):
        if item.fault.is_of_node:
            return f"the node needs a reboot again after the return at {times.text(item.since)}"
    if limit := observed.spec.repeated_faults:
        boots = {item.boot_id for item in _recent(observed, inspection.node_past, limit.days)}
        count = 1 + len(boots - {"", label_value(inspection.boot_id)})
        if count >= limit.count:
            return f"the node has needed {count} reboots in {counted(limit.days, 'day')}"
    return ""


def _fault_count(past: Sequence[DeviceRepair], policy: str, began_at: datetime) -> int:
    """Counts the new fault of ``policy``, and the earlier ones.

    Policies that share a sticky fault repair the card one after the other. So a fault that began
    before another policy's repair was closed is the fault of that repair.
    """
    count = 1
    for earlier in reversed(past):
        if not earlier.is_fault or _is_lost_approval(earlier, began_at):
            continue
        if earlier.policy == policy or earlier.closed_at < began_at:
            count += 1
        policy = earlier.policy
        began_at = earlier.time
    return count


def _is_lost_approval(record: DeviceRepair, began_at: datetime) -> bool:
    """Returns whether the record is of the same fault, and never started, as after a restore."""
    is_same_fault = record.closed_at >= began_at.replace(microsecond=0)
    return is_same_fault and record.phase == Outcome.CANCELLED and not record.progress


def _recent(observed: Observed, past: Sequence[DeviceRepair], days: int) -> list[DeviceRepair]:
    oldest = times.add_seconds(observed.now, -days * DAY)
    return [item for item in past if item.time > oldest]

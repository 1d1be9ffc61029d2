"""Applies ``relapseWindow`` and ``repeatedFaults`` to a card's faults and a node's reboots."""

from __future__ import annotations

from collections.abc import Sequence

from dra_core import times
from dra_core.errors import counted
from dra_core.repair.device_repair import DeviceRepair, label_value
from dra_core.repair.repair_policy import DAY
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Reason, Trigger
from dra_operator.repair.observed import Inspection, Observed


def of_card(
    observed: Observed, inspection: Inspection, returns: Sequence[Repair]
) -> tuple[Reason, str] | None:
    """Returns the reason and message if the card has failed too often to be repaired again.

    ``returns`` are its Returned repairs within ``relapseWindow``.
    """
    for item in reversed(returns):
        if item.fault.trigger is Trigger.FAULT and not item.fault.is_of_node:
            returned_at = times.text(item.since)
            return Reason.RELAPSE, f"the fault came back after the return at {returned_at}"
    if limit := observed.spec.repeated_faults:
        count = 1 + sum(item.is_fault for item in _recent(observed, inspection.past, limit.days))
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


def _recent(observed: Observed, past: Sequence[DeviceRepair], days: int) -> list[DeviceRepair]:
    oldest = times.add_seconds(observed.now, -days * DAY)
    return [item for item in past if item.time > oldest]

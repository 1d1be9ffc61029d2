"""Counts the cards that have failed recently, for the circuit breaker (a *mass fault*)."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from dra_core import times
from dra_core.control.maintenance import Selector
from dra_core.repair import mass_faults
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Phase
from dra_operator.repair.faults import Fault
from dra_operator.repair.fleet import Fleet


class RecentFaults:
    """Remembers faults that have gone, such as one that was known from a pod that has crashed.

    After a restart of the operator, only present faults and those in the status are known.
    """

    def __init__(self) -> None:
        #: When each card failed.
        self._failed: dict[Selector, datetime] = {}
        #: The node of each failed card that has needed a reboot.
        self._nodes: dict[Selector, str] = {}
        #: By driver: when it had the most cards, and how many. The current number would be too low
        #: while a driver restarts, because its slices vanish.
        self._peak_sizes: dict[str, tuple[datetime, int]] = {}

    def messages(
        self, faults: Sequence[Fault], repairs: Sequence[Repair], fleet: Fleet, now: datetime
    ) -> dict[str, str]:
        """Returns a message for each driver of whose cards too many have failed together."""
        faults = [fault for fault in faults if not fault.first.replaced_uuid]
        percent = fleet.spec.mass_fault_percent
        oldest = times.add_seconds(now, -mass_faults.WINDOW)
        self._failed = {key: since for key, since in self._failed.items() if since > oldest}
        for fault in faults:
            if fault.has_lasted:
                self._failed |= fault.failed
        sizes = fleet.card_counts()
        self._peak_sizes = {
            driver: (seen_at, peak)
            for driver, (seen_at, peak) in self._peak_sizes.items()
            if seen_at > oldest
        }
        for driver, size in sizes.items():
            _, peak = self._peak_sizes.get(driver, (now, 0))
            if size >= peak:
                self._peak_sizes[driver] = now, size
        failed = {
            fleet.card_key(repair.device, repair.uuid): repair.fault.began_at
            for repair in repairs
            if repair.fault.began_at
            and (repair.fault.began_at > oldest or repair.phase is not Phase.RETURNED)
        }
        failed |= self._failed
        for fault in faults:
            failed |= fault.failed
        self._nodes = {key: node for key, node in self._nodes.items() if key in failed}
        self._nodes |= _rebooting_cards(faults, repairs, fleet)
        by_driver: dict[str, list[datetime]] = {}
        for key, since in self._each_node_once(failed).items():
            by_driver.setdefault(key.driver, []).append(since)
        messages = {}
        for driver, failure_times in by_driver.items():
            _, peak = self._peak_sizes.get(driver, (now, 0))
            if count := mass_faults.mass_fault_size(failure_times, peak, percent):
                total = max(peak, count)
                messages[driver] = (
                    f"{count} of {total} cards of {driver} have failed within an hour"
                )
        return messages

    def _each_node_once(self, failed: dict[Selector, datetime]) -> dict[Selector, datetime]:
        """Counts all cards of a node that needs a reboot as one failure.

        If more than a few nodes need one, all their cards count, or the threshold would never be
        reached.
        """
        if len({self._nodes[key] for key in failed.keys() & self._nodes.keys()}) > mass_faults.FEW:
            return failed
        counted = {}
        for key, since in failed.items():
            node = self._nodes.get(key)
            counted[Selector(key.driver, node=node) if node else key] = since
        return counted


def _rebooting_cards(
    faults: Sequence[Fault], repairs: Sequence[Repair], fleet: Fleet
) -> dict[Selector, str]:
    """Returns the node of each card whose fault needs a reboot."""
    nodes = {}
    for repair in repairs:
        if repair.fault.is_of_node or repair.needs_reboot:
            nodes[fleet.card_key(repair.device, repair.uuid)] = repair.node
    for fault in faults:
        if fault.needs_reboot:
            nodes |= dict.fromkeys(fault.failed, fault.target.node)
    return nodes

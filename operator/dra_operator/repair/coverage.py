"""Finds the devices whose failure is left to a policy's repairs, and to the alerts about those."""

from __future__ import annotations

from dra_core.model.devices import DeviceId
from dra_core.pools.taints import single_device
from dra_operator.cache.in_repair import InRepair
from dra_operator.cache.store import Store
from dra_operator.repair.observed import Observed
from dra_operator.repair.status import Plan


def in_repair(observed: Observed, plan: Plan, store: Store) -> InRepair:
    """Returns what the plan has in hand. A repair that a dry run suspends has nothing."""
    devices: set[DeviceId] = set()
    paused_nodes = set()
    # Their rules name twins and virtual functions, and devices that have left their slice.
    maintenances: list[str] = []
    for repair in plan.out:
        if observed.is_paused(repair):
            continue
        devices |= repair.device_ids
        maintenances += filter(repair.owns, observed.maintenances)
        if repair.pause and not repair.pause.ended_at:
            paused_nodes.add(repair.node)
    if not plan.dry_run and (plan.waiting or plan.unapproved):
        # No alert of the policy is about these cards, whichever others wait.
        unattended = {target.selectors[0] for target in plan.unattended}
        targets = (fault.target for fault in observed.faults if fault.has_lasted)
        devices.update(*(item.group for item in targets if item.selectors[0] not in unattended))
        devices.update(card.device for card in plan.awaiting_approval)
        maintenances += (latch.name for latch in plan.latched if latch.card not in unattended)
    with store.locked() as cluster:
        rules = [rule for name in maintenances for rule in cluster.rules_of_maintenance(name)]
    devices.update(filter(None, (single_device(rule.spec) for rule in rules)))
    return InRepair(frozenset(devices), frozenset(paused_nodes))

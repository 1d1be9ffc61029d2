"""Finds the repairs that would request a reboot, and lists those that lack an approval for it.

:mod:`.reboot_queue` makes the requests by the same rules.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Phase
from dra_core.repair.waiting_cards import LISTED_MAX, WaitingCard
from dra_operator.repair import reboot_queue
from dra_operator.repair.nodes import NodeState
from dra_operator.repair.observed import Observed
from dra_operator.repair.reboot_queue import RebootApprovals, RequestState, state_of
from dra_operator.repair.status import Plan


def would_request(observed: Observed, plan: Plan, repair: Repair) -> bool:
    """Returns whether only a drain, its turn or an approval keeps a repair from its request."""
    return repair.leads_to_reboot and not why_no_request(observed, plan, repair)


def why_no_request(observed: Observed, plan: Plan, repair: Repair) -> str:
    """Returns why the settings or the policy rule out a request for the repair's reboot, or ""."""
    if observed.settings.max_rebooting_nodes is None:
        return "requests for reboots are turned off"
    is_asked = _is_asked(observed, repair)
    return reboot_queue.why_no_request(observed.spec, plan.mass_fault, repair, is_asked=is_asked)


def _is_asked(observed: Observed, repair: Repair) -> bool:
    return state_of(observed.nodes.get(repair.node, NodeState())) is RequestState.ASKED


def with_unapproved(observed: Observed, plan: Plan, approved: Collection[str]) -> Plan:
    """Lists the open repairs whose reboot waits for approval, before the other waiting cards.

    ``approved`` names the repairs that have yet to take over such an approval.
    """
    due = [repair for repair in plan.out if _is_request_due(observed, plan, repair)]
    if not due:
        return plan
    nodes = [node for policy in observed.other_policies for node in policy.nodes_under_approval]
    if observed.spec.require_approval:
        nodes += [repair.node for repair in due]
    other_repairs = [repair for policy in observed.other_policies for repair in policy.repairs]
    approvals = RebootApprovals(nodes, [*plan.repairs, *other_repairs])
    cards = [
        WaitingCard.of_reboot(observed.policy.name, repair)
        for repair in due
        if approvals.is_missing(repair) and repair.name not in approved
    ]
    listed = (*cards, *plan.awaiting_approval)[:LISTED_MAX]
    unlisted = plan.unapproved + len(cards) - len(listed)
    return replace(plan, awaiting_approval=listed, unlisted=unlisted)


def with_restarted_waits(observed: Observed, plan: Plan) -> Plan:
    """Restarts the time to wait for each reboot that no longer waits for approval.

    That wait also ends by the approval for another policy, or when no policy asks for one any more.
    """
    released = {card.repair for card in observed.policy.awaiting_approval}
    released -= {card.repair for card in plan.awaiting_approval}
    for repair in plan.out:
        is_waiting = repair.name in released and repair.phase is Phase.FAILED
        if is_waiting and would_request(observed, plan, repair):
            plan = plan.with_repair(replace(repair, since=observed.now))
    return plan


def _is_request_due(observed: Observed, plan: Plan, repair: Repair) -> bool:
    """Returns whether the repair would request a reboot that is neither requested nor over."""
    if not would_request(observed, plan, repair) or _is_asked(observed, repair):
        return False
    return observed.nodes.get(repair.node, NodeState()).boot_id == repair.reboot.boot_id

"""Keeps the waits between repairs in one order, so that they form no cycle.

Pods come first, then running repairs, then reboots, and then *stopped* repairs, which are Failed or
suspended. A wait without a time limit points only to an earlier level, to an older repair of its
own level, or to a person.

So a running repair does not wait for a stopped one. A Failed repair may need the reboot that the
running one holds up, or its place under ``maxUnavailable``, so the running one stops too. A
suspended repair holds others up only where that is safer, and their wait then names its policy.
"""

from __future__ import annotations

from dra_core.repair.repair_policy import Policy
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Phase, Remedy
from dra_core.repair.repair_steps import Wait
from dra_operator.repair import pod_results
from dra_operator.repair.observed import Observed


def is_for_failed_repair(observed: Observed, wait: Wait) -> bool:
    awaited = _awaited(observed, wait)
    return awaited is not None and awaited.is_out and awaited.phase is Phase.FAILED


def with_suspension(observed: Observed, wait: Wait) -> Wait:
    """Adds the cause to a wait for a suspended repair, which only a person can end."""
    awaited = _awaited(observed, wait)
    if awaited and (why := why_suspended(observed, awaited)):
        return wait._replace(text=f"{wait.text}; {why}")
    return wait


def why_suspended(observed: Observed, repair: Repair) -> str:
    """Returns why a repair of any policy is suspended, or ""."""
    policy = _policy_of(observed, repair)
    if policy is None:
        return "the policy of that repair is missing"
    if policy.spec is None:
        return f"DeviceRepairPolicy {policy.name} is invalid"
    if policy.spec.dry_run and not observed.ignores_dry_run(repair):
        return f"DeviceRepairPolicy {policy.name} is a dry run"
    return ""


def for_result_of_reset(observed: Observed, other: Repair) -> Wait | None:
    """Returns a Wait until another repair has taken the result of a reset that no longer shows.

    A pod that was deleted by force may still run. A suspended repair takes no result, so it is
    awaited only if its reset may have lost the card, beside which the driver would not start.
    """
    if other.phase is not Phase.REPAIRING or not other.pod.uid:
        return None
    if not why_suspended(observed, other):
        text = f"waits until pod {other.pod_name} has ended"
    elif _may_need_reboot(observed, other):
        text = f"the driver is not stopped, since pod {other.pod_name} may have lost its card"
    else:
        return None
    return Wait(text, pauses_timeout=True, repair=other.name)


def _may_need_reboot(observed: Observed, repair: Repair) -> bool:
    """Returns whether the repair's reset has exited in this boot, and may ask for a reboot."""
    pod = observed.pods.get(repair.reset_name)
    exit_code = pod_results.verdict_code(pod) if pod else 0
    if not exit_code:
        return False
    if repair.reboot.pod_boot_id not in ("", observed.nodes[repair.node].boot_id):
        return False
    policy = _policy_of(observed, repair)
    if policy is None or policy.spec is None:  # nothing says what the code means
        return True
    return policy.spec.exit_codes.get(exit_code) is Remedy.REBOOT


def _awaited(observed: Observed, wait: Wait) -> Repair | None:
    """Returns the newest state of the repair that a wait is for, if it is for one."""
    if not wait.repair:
        return None
    newest_first = reversed((*observed.policy.repairs, *observed.other_repairs))
    return next((repair for repair in newest_first if repair.name == wait.repair), None)


def _policy_of(observed: Observed, repair: Repair) -> Policy | None:
    for policy in (observed.policy, *observed.other_policies):
        if any(item.name == repair.name for item in policy.repairs):
            return policy
    return None

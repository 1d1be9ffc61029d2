"""Exports the state of each policy as metrics."""

from __future__ import annotations

from collections import Counter
from datetime import datetime

from dra_core.control.repair_progress import Repair
from dra_core.control.repair_states import PERMANENT, Phase, Reason
from dra_core.control.repair_steps import CRASHES_MAX
from dra_operator.process.metrics import Metrics
from dra_operator.repair.status import Plan


def export(metrics: Metrics, policy: str, plan: Plan, now: datetime) -> None:
    phases = Counter(repair.phase for repair in plan.out)
    for phase in set(Phase) - {Phase.RETURNED}:
        metrics.repairs.labels(policy, phase.value).set(phases[phase])
    metrics.repairs_waiting.labels(policy).set(0 if plan.dry_run else plan.waiting)
    metrics.repair_policy_refused.labels(policy).set(bool(plan.refusal))
    metrics.repair_policy_held.labels(policy).set(plan.mass_fault.holds and not plan.dry_run)
    metrics.repair_resets_hanging.labels(policy).set(len(plan.hanging))
    beginnings = [repair.retry.trouble_since or now for repair in plan.out]
    beginnings += [repair.since for repair in plan.out if _awaits_reboot(repair, plan)]
    if not plan.dry_run:
        beginnings += plan.blocked_since
    longest = now - min(beginnings, default=now)
    metrics.repair_trouble_seconds.labels(policy).set(longest.total_seconds())

    failed = Counter((r.reason or Reason.UNKNOWN, what) for r, what in waits_for(plan).items())
    for family in metrics.repairs_failed.collect():
        for labels in (sample.labels for sample in family.samples):
            if labels["policy"] == policy:
                failed.setdefault((Reason(labels["reason"]), labels["waits_for"]), 0)
    for (reason, what), count in failed.items():
        metrics.repairs_failed.labels(policy, reason.value, what).set(count)


def waits_for(plan: Plan) -> dict[Repair, str]:
    """Says it of each Failed repair. A card beyond ``maxFailed`` brakes, so it needs a person."""
    awaited = {}
    set_aside = 0
    for repair in plan.out:
        if repair.is_postponed:
            awaited[repair] = "retry"
        elif _awaits_reboot(repair, plan):
            awaited[repair] = "reboot"
        elif _is_for_vendor(repair) and set_aside < plan.failed_limit:
            awaited[repair] = "vendor"
            set_aside += 1
        elif repair.phase is Phase.FAILED:
            awaited[repair] = "person"
    return awaited


def _awaits_reboot(repair: Repair, plan: Plan) -> bool:
    """After the boot it waits for the node's slices, at most for ``waitTimeout``."""
    is_under_way = repair.node in plan.reboots or repair.waiting_since is not None
    return repair.phase is Phase.FAILED and repair.asks_for_reboot and is_under_way


def _is_for_vendor(repair: Repair) -> bool:
    """A reset that fails is more often refused than futile, so a person looks at that."""
    if repair.phase is not Phase.FAILED:
        return False
    if repair.reason in PERMANENT or repair.reboot.crashes >= CRASHES_MAX:
        return True
    return repair.has_verdict and repair.reason in (Reason.TEST_FAILED, Reason.NOT_RECOVERED)


def remove(metrics: Metrics, policy: str) -> None:
    for gauge in (
        metrics.repairs,
        metrics.repairs_failed,
        metrics.repair_trouble_seconds,
        metrics.repairs_waiting,
        metrics.repair_policy_refused,
        metrics.repair_policy_held,
        metrics.repair_resets_hanging,
    ):
        gauge.remove_by_labels({"policy": policy})

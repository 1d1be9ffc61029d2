"""Exports the state of each policy as metrics."""

from __future__ import annotations

from collections import Counter

from dra_core.control.repair_states import Phase
from dra_operator.process.metrics import Metrics
from dra_operator.repair.status import Plan


def export(metrics: Metrics, policy: str, plan: Plan) -> None:
    phases = Counter(repair.phase for repair in plan.out)
    for phase in set(Phase) - {Phase.RETURNED}:
        metrics.repairs.labels(policy, phase.value).set(phases[phase])
    metrics.repairs_waiting.labels(policy).set(0 if plan.dry_run else plan.waiting)
    metrics.repair_policy_refused.labels(policy).set(bool(plan.refusal))
    metrics.repair_policy_held.labels(policy).set(plan.mass_fault.holds and not plan.dry_run)
    metrics.repair_resets_hanging.labels(policy).set(len(plan.hanging))


def remove(metrics: Metrics, policy: str) -> None:
    for gauge in (
        metrics.repairs,
        metrics.repairs_waiting,
        metrics.repair_policy_refused,
        metrics.repair_policy_held,
        metrics.repair_resets_hanging,
    ):
        gauge.remove_by_labels({"policy": policy})

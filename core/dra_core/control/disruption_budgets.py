"""How the Eviction API applies a PodDisruptionBudget to a pod."""

from __future__ import annotations

from typing import Final

from dra_core.wire import JSON, label_selectors
from dra_core.wire.pods import has_condition, phase_of, status_of

#: The Eviction API ignores the budgets of pods in these phases.
_UNPROTECTED_PHASES: Final = ("Pending", "Succeeded", "Failed")


def allowed(budget: JSON) -> int:
    """Returns how many evictions the budget allows now."""
    return int(status_of(budget).get("disruptionsAllowed", 0))


def protects(budget: JSON, pod: JSON) -> bool:
    """Returns whether the Eviction API consults the budget for a pod of its namespace."""
    if phase_of(pod) in _UNPROTECTED_PHASES:
        return False
    labels = pod["metadata"].get("labels") or {}
    return label_selectors.selects(budget["spec"].get("selector"), labels)


def charges(budget: JSON, pod: JSON) -> bool:
    """Returns whether evicting a pod that the budget selects takes one of its disruptions.

    By default, an unready pod goes for free only if the budget needs healthy pods and has them.
    """
    if has_condition(pod, "Ready"):
        return True
    if phase_of(pod) in _UNPROTECTED_PHASES:
        return False
    if budget["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow":
        return False
    status = status_of(budget)
    return not 0 < status.get("desiredHealthy", 0) <= status.get("currentHealthy", 0)

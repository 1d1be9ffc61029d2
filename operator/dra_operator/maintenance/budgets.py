"""Checks PodDisruptionBudgets for pods that are evicted together. The Eviction API checks one."""

from __future__ import annotations

from collections.abc import Sequence

from dra_core.model.usage import Pod
from dra_core.wire import JSON
from dra_core.wire.pods import has_condition
from dra_operator.maintenance.client import MaintenanceClient


def exceeded_budget(client: MaintenanceClient, pods: Sequence[Pod]) -> str:
    """Returns why not all of these pods of one namespace may be evicted, or "". Raises ApiError."""
    namespace = pods[0].namespace
    uids = {pod.uid for pod in pods}
    for budget in client.budgets(namespace):
        allowed = (budget.get("status") or {}).get("disruptionsAllowed", 0)
        selector = budget["spec"].get("selector")
        if selector is None or allowed >= len(pods):
            continue
        covered = client.labelled_pods(namespace, _label_selector(selector))
        ready = {pod["metadata"]["uid"] for pod in covered if has_condition(pod, "Ready")}
        needed = len(ready & uids)
        if needed > allowed:
            return (
                f"the pods are evicted together, but PodDisruptionBudget "
                f"{budget['metadata']['name']} allows {allowed} of {needed} evictions"
            )
    return ""


def _label_selector(selector: JSON) -> str:
    forms = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}
    terms = [f"{key}={value}" for key, value in (selector.get("matchLabels") or {}).items()]
    terms += [
        forms[term["operator"]].format(term["key"], ",".join(term.get("values") or ()))
        for term in selector.get("matchExpressions") or []
    ]
    return ",".join(terms)

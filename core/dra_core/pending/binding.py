"""Explains an allocated claim whose binding conditions are not met."""

from __future__ import annotations

from collections.abc import Sequence

from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import refused_writes
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.binding import binding_state, conditions_of
from dra_core.model.claims import AllocationResult, Claim
from dra_core.wire import JSON


def explain_binding(claim: Claim, cluster: ClusterSnapshot) -> Finding | None:
    """Describes the first device that is not attached. Returns None if all are."""
    for result in claim.results or ():
        missing, failed = binding_state(claim, result)
        device = f"claim {claim.metadata.name}: device {result.device_id}"
        facts: JSON = {"claim": claim.metadata.name, "device": str(result.device_id)}
        if failed:
            text = f"{device} cannot be attached: {failed.type}: {failed.message or failed.reason}"
            return Finding(Code.BINDING_FAILED, text, facts)
        if missing:
            text = (
                f"{device} is allocated, and the pod waits until it is attached: the controller of "
                f"{result.driver} has to set the condition {', '.join(missing)}"
            )
            facts |= {"conditions": list(missing)}
            if refusal := refused_writes.last_refusal(claim, cluster):
                text += ", but the API server has refused its write"
                return Finding(Code.BINDING, text, facts, (refusal,))
            return Finding(Code.BINDING, f"{text}; {_states(claim, result, missing)}", facts)
    return None


def _states(claim: Claim, result: AllocationResult, missing: Sequence[str]) -> str:
    """Quotes each unmet condition, or says that nobody has set it."""
    conditions = conditions_of(claim, result)
    reported = [conditions[name] for name in missing if name in conditions]
    parts = [f"{item.type} is {item.status}: {item.message or item.reason}" for item in reported]
    if unset := [name for name in missing if name not in conditions]:
        parts.append(f"nobody has set {', '.join(unset)} yet, so check that the controller runs")
    return "; ".join(parts)

"""Recognises a claim from which the API server has dropped a field for a disabled feature gate."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence

from dra_core import wire
from dra_core.allocation.allocator.gates import DERIVED
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.custom_fields import APPLIED
from dra_core.errors import InvalidValue
from dra_core.model.claims import Claim
from dra_core.schema.servers import Server, nearest
from dra_core.validation import gates
from dra_core.wire import JSON


def traces(claims: Sequence[Claim], cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Names the gate of each field that one of these claims seems to have lost."""
    for claim in claims:
        clues = {}
        for gate in lost_since_applied(wire.write(claim), cluster):
            clues[gate] = "lacks a field that was applied"
        if attribute := _undefined_attribute(claim, cluster):
            clues[DERIVED] = f"has a constraint on {attribute}, but no derivedAttributes"
        for gate, clue in clues.items():
            is_enabled = cluster.server_gates().get(gate)
            if is_enabled:
                continue
            conjunction = "if" if is_enabled is None else "because"
            text = (
                f"claim {claim.metadata.name} {clue}: the API server drops that field "
                f"{conjunction} the feature gate {gate} is disabled; enable it, and recreate the "
                "claim or its template"
            )
            yield Finding(Code.FEATURE_GATE, text, {"claim": claim.metadata.name, "gate": gate})


def lost_since_applied(claim: JSON, cluster: ClusterSnapshot) -> list[str]:
    """Returns the gates of the fields that ``kubectl apply`` has sent, and that the claim lacks."""
    annotation = (claim["metadata"].get("annotations") or {}).get(APPLIED)
    if not annotation:
        return []
    server = Server(nearest(cluster.minor))
    try:
        applied = json.loads(annotation)
        if not isinstance(applied, dict) or applied.get("kind") != "ResourceClaim":
            return []
        sent = gates.used_by(wire.to_v1(applied) | {"status": None}, server)
    except (ValueError, RecursionError, InvalidValue):
        return []  # users can write anything into an annotation
    return sorted(sent - gates.used_by(wire.to_v1(claim), server))


def _undefined_attribute(claim: Claim, cluster: ClusterSnapshot) -> str:
    """Returns a derived attribute that a constraint uses but nothing defines, or "".

    Such an attribute starts with ``derived/`` or ``derived.``, no device publishes it, and the
    claim has no ``derivedAttributes``.
    """
    for request in claim.spec.devices.requests:
        if any(
            item and item.derived_attributes for item in (request.exactly, *request.first_available)
        ):
            return ""
    for constraint in claim.spec.devices.constraints:
        attribute = constraint.match_attribute or constraint.distinct_attribute or ""
        if not attribute.startswith(("derived/", "derived.")):
            continue
        devices = (item.device for pool in cluster.devices.pools() for item in pool.devices)
        if not any(attribute in device.attributes for device in devices):
            return attribute
    return ""

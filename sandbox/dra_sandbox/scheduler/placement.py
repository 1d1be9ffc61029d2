"""Chooses a node for a pod, and devices for its claims."""

from __future__ import annotations

import uuid
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from dra_core.allocation.allocator.requests import options
from dra_core.allocation.allocator.results import allocation_of
from dra_core.allocation.allocator.search import why_not
from dra_core.allocation.placement.extended_resources import ExtendedClaim
from dra_core.allocation.placement.feasible_nodes import (
    COMPARED,
    Attempt,
    SchedulingContext,
    scheduling_context,
)
from dra_core.allocation.reasons import Aborted, Unschedulable
from dra_core.model.claims import Claim
from dra_core.wire import model_codecs
from dra_sandbox.client import JSON
from dra_sandbox.scheduler.cluster import Cluster

_REASONS_MAX = 3
#: The allocator's state of a device that is in the class, but fails a selector of the request.
_NOT_SELECTED = "not selected by the request"
#: The search for one node ends after so many steps, so that it does not stall the sandbox.
_CHECKS_MAX = 100_000


@dataclass(frozen=True, slots=True)
class Placement:
    """``allocations`` is by the UID of the claim; that for ``extended`` has none yet: "".

    ``statuses`` has the cpu and memory of the node that the devices need.
    """

    node: str
    allocations: Mapping[str, JSON]
    extended: ExtendedClaim | None = None
    statuses: Sequence[JSON] = ()


def place(pod: JSON, claims: Sequence[Claim], cluster: Cluster) -> Placement:
    """Choose a node for the pod, and devices for its claims.

    Chooses the suitable node with the fewest pods, or raises Unschedulable. Like kube-scheduler, it
    does not stop at the first match if another node can have a better one, or an error: it looks
    for up to 100 suitable nodes, and raises Aborted if any node that it tries ends the attempt.
    """
    missing = [claim for claim in claims if claim.results is None]
    wanted = [
        options(claim, request, cluster.classes, cluster.devices.features)
        for claim in missing
        for request in claim.spec.devices.requests
    ]
    compares = any(len(o) > 1 or o[0].request.selectors or o[0].needs_all for o in wanted)
    allocated = [claim for claim in claims if claim.results is not None]
    fleet = cluster.usage.fleet(cluster.nodes)
    context = scheduling_context(pod, allocated, fleet, cluster.devices, cluster.classes)
    pods = cluster.usage.pods
    reasons, found = list[Unschedulable](), list[Attempt]()
    for name in sorted(cluster.nodes, key=lambda name: (pods[name], name)):
        try:
            found.append(_attempt(missing, context, name))
        except Aborted:
            raise
        except Unschedulable as reason:
            reasons.append(reason)
        if len(found) == (COMPARED if compares else 1):
            break
    if not found:
        raise Unschedulable(_message(reasons))
    best, now = min(found, key=lambda item: item.rank), datetime.now(UTC)
    allocations: dict[str, JSON] = {
        claim.metadata.uid: model_codecs.ALLOCATION.write(
            allocation_of(claim, best.answer.choices, best.node, uuid.uuid4, now)
        )
        for claim in best.claims
    }
    return Placement(best.node, allocations, best.extended, best.statuses)


def _attempt(claims: Sequence[Claim], context: SchedulingContext, name: str) -> Attempt:
    if name in context.refused:
        raise Unschedulable(context.refused[name])
    found = context.attempt(claims, context.nodes[name], limit=_CHECKS_MAX)
    if found.answer.chosen is None:
        raise why_not(found.answer.problem, context.devices)
    if found.short:
        raise Unschedulable(found.short)
    return found


def _message(reasons: Sequence[Unschedulable]) -> str:
    nodes = Counter(map(str, reasons))
    parts = []
    for text, count in nodes.most_common(_REASONS_MAX):
        devices = [reason.devices for reason in reasons if str(reason) == text]
        # `dra explain` looks for "device(s) of class" in the request, so those words must stay.
        request, separator, pools = text.partition("; ")
        parts.append(f"{count} node(s): {request}{_shortage(devices)}{separator}{pools}")
    if len(nodes) > _REASONS_MAX:
        parts.append("other reasons on the remaining nodes")
    details = f": {'. '.join(parts)}." if parts else "."
    return f"0/{len(reasons)} nodes are available{details}"


def _shortage(devices: Sequence[Counter[str] | None]) -> str:
    """Completes "the request needs a device", from the states of the devices on each node."""
    known = [item for item in devices if item is not None]
    if not known:
        return ""
    total = sum(known, Counter[str]())
    if not total:
        return ", but none is available"
    if total.keys() == {_NOT_SELECTED}:
        return ", but none matches its selector"
    states = ", ".join(f"{count} {state}" for state, count in total.most_common())
    return f", but no node has enough ({states})"

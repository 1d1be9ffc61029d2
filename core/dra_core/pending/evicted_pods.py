"""Says that a pod which finds devices would not keep them, because a toleration ends."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from dra_core.allocation.explaining import timed_tolerations
from dra_core.allocation.explaining.timed_tolerations import Eviction
from dra_core.allocation.placement.feasible_nodes import SchedulingContext
from dra_core.allocation.reasons import Finding
from dra_core.model.claims import Claim
from dra_core.pending.not_modelled import omission


def explain(claims: Sequence[Claim], context: SchedulingContext) -> Iterator[Finding]:
    """Yields a cause if the pod would be evicted on each node, and a caveat if on some.

    ``claims`` are those of the pod's claims that are not allocated yet.
    """
    results = (result for claim in context.allocated for result in claim.results or ())
    if eviction := timed_tolerations.of_results(results, context.devices):
        yield eviction.finding("it would be evicted", is_new_pod=False)
        return
    if not timed_tolerations.has_tolerations(claims):
        return
    tainted = timed_tolerations.tainted_devices(context.devices)
    evictions = timed_tolerations.by_node(claims, tainted, context)
    if not evictions:
        return
    node = min(evictions)
    other_nodes = [item for name, item in context.nodes.items() if name not in evictions]
    if context.find_node(claims, other_nodes, whole=True).node:
        yield on_some_nodes(node, evictions[node])
    else:
        yield evictions[node].finding("it would be evicted")


def on_some_nodes(node: str, eviction: Eviction) -> Finding:
    text = f"which node the scheduler chooses; on {node}, a pod would be evicted: {eviction}"
    return omission("eviction", text, node=node, device=str(eviction.device))

"""Marks the outcomes whose new pods would get a tainted device, and be evicted from it."""

from __future__ import annotations

from functools import cached_property

from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.allocation.explaining import timed_tolerations
from dra_core.allocation.explaining.timed_tolerations import Eviction
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.pending import evicted_pods
from dra_core.simulation.applying import Application
from dra_core.wire import model_codecs
from dra_core.workloads.pod_claims import pod_claims
from dra_core.workloads.replicas import Placed


class TaintedPlacements:
    """Checks placed pods. The slices and rules of ``cluster`` must not change meanwhile."""

    def __init__(self, cluster: ClusterSnapshot) -> None:
        self._cluster = cluster

    @cached_property
    def _tainted(self) -> list[PublishedDevice]:
        return timed_tolerations.tainted_devices(self._cluster.devices)

    @cached_property
    def _tainted_nodes(self) -> frozenset[str]:
        """The nodes of the tainted devices, or none if several nodes can reach one of these."""
        names = [device.node_selection[0] or "" for device in self._tainted]
        return frozenset(names) if all(names) else frozenset()

    def eviction_of(self, placed: Placed) -> Eviction | None:
        if not any(result.get("tolerations") for result in placed.devices) or not self._tainted:
            return None
        allocations = (model_codecs.ALLOCATION.read(a, name) for name, a in placed.claims.items())
        results = (result for allocation in allocations for result in allocation.devices.results)
        return timed_tolerations.of_results(results, self._cluster.devices)

    def mark(self, application: Application) -> None:
        """Records in the outcome of a finished application whether its new pods would stay."""
        outcome = application.outcome
        new_pods = application.new_pods()
        evictions = list(filter(None, map(self.eviction_of, new_pods)))
        if evictions:
            outcome.evicted = len(evictions)
            verdict = "it" if outcome.workload["kind"] == "Pod" else str(len(evictions))
            outcome.reasons.append(evictions[0].finding(f"{verdict} would be evicted"))
            return
        has_choice = outcome.workload["kind"] != "DaemonSet"
        if not (new_pods and has_choice and application.needs_caveats):
            return
        # The scheduler may choose another node, on which the next device is a tainted one.
        claims = pod_claims(application.admitted.pod, self._cluster, planned=True)
        if not timed_tolerations.has_tolerations(claims.waiting) or not self._tainted:
            return
        context = claims.context(self._cluster, only=self._tainted_nodes)
        used_nodes = {placed.node for placed in new_pods}
        by_node = timed_tolerations.by_node(claims.waiting, self._tainted, context)
        for node, eviction in by_node.items():
            if used_nodes != {node}:
                outcome.may_be_evicted = True
                outcome.caveats.append(evicted_pods.on_some_nodes(node, eviction))
                return

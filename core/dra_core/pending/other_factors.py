"""What else decides about a pod that waits for devices: plugins, priority, autoscaler."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from dra_core.allocation.placement.feasible_nodes import Places
from dra_core.allocation.placement.inter_pod_rules import labels_of, repelled_by
from dra_core.allocation.placement.nodes import offered, requests
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import driver_pods, rejections, repair_phases
from dra_core.cluster.snapshot import ClusterSnapshot, key_of, namespace_of
from dra_core.errors import listed
from dra_core.repair.repair_pods import REPAIR_LABEL
from dra_core.wire import JSON
from dra_core.wire.pods import node_of

#: Reasons of Events of the Cluster Autoscaler and of Karpenter.
AUTOSCALER_EVENTS: Final = ("NotTriggerScaleUp", "TriggeredScaleUp", "FailedScaleUp", "Nominated")
_TAKEN: Final = frozenset({Code.IN_USE, Code.CAPACITY_LEFT, Code.COUNTERS_LEFT})


def codes(findings: Iterable[Finding]) -> Iterator[Code]:
    for finding in findings:
        yield finding.code
        yield from codes(finding.details)


def rejected_devices(
    findings: Sequence[Finding], places: Places, cluster: ClusterSnapshot
) -> Iterator[Finding]:
    """Quotes the drivers that the classes in ``findings`` may select, and that lack devices.

    Nodes on which the pod cannot run are named only if there are no others, and they have nothing.
    """
    reports = rejections.reports(cluster, rejections.REASONS)
    for driver in dict.fromkeys(item.driver for item in reports):
        if not may_select(findings, driver, cluster):
            continue
        own = [item for item in reports if item.driver == driver]
        with_room = [item for item in own if item.node not in places.refused]
        if own := with_room or [item for item in own if not item.offers_others]:
            facts = {"driver": driver, "nodes": sorted({item.node for item in own} - {""})}
            yield Finding(Code.DEVICES_REJECTED, f"driver {driver} {rejections.text(own)}", facts)


def stopped_drivers(
    findings: Sequence[Finding],
    places: Places,
    cluster: ClusterSnapshot,
    *,
    with_devices: bool = False,
) -> Iterator[Finding]:
    """Names the nodes that could take the pod, and lack devices since their driver fails.

    ``with_devices`` selects the nodes on which the failing driver still has devices instead.
    """
    all_pods = list(filter(driver_pods.is_driver, places.fleet.pods))
    failing = [pod for pod in all_pods if node_of(pod) in places.nodes and driver_pods.failure(pod)]
    if not failing:
        return
    known = cluster.drivers()
    offering = rejections.offering_nodes(cluster)
    samples = {driver_pods.installation_of(pod): pod for pod in all_pods}
    missed = []
    for pod in failing:
        drivers = driver_pods.named_drivers(pod, known)
        if not drivers and with_devices:
            continue  # the node's devices may be those of another driver
        if not drivers and known:
            drivers = frozenset(known) - _drivers_of_others(pod, samples, known)
            if not drivers:
                continue
        present = {driver for driver in drivers if (driver, node_of(pod)) in offering}
        concerned = present if with_devices else drivers - present
        if not drivers or any(may_select(findings, driver, cluster) for driver in concerned):
            missed.append(pod)
    if missed:
        nodes = sorted(set(map(node_of, missed)))
        effect = "" if with_devices else ", and publishes no devices there"
        text = (
            f"the DRA driver does not run on {listed(nodes)}{effect}: pod "
            f"{'/'.join(key_of(missed[0]))}: {driver_pods.failure(missed[0])}"
        )
        yield Finding(Code.DRIVER_MISSING, text, {"nodes": nodes})


def _drivers_of_others(pod: JSON, samples: Mapping[str, JSON], known: Collection[str]) -> set[str]:
    """Returns the drivers that other DaemonSets run. ``samples`` has one pod of each DaemonSet."""
    drivers: set[str] = set()
    for installation, sample in samples.items():
        if installation != driver_pods.installation_of(pod):
            drivers |= driver_pods.named_drivers(sample, known)
    return drivers


def pauses(places: Places) -> Iterator[Finding]:
    """Names the repairs that keep the pod off a node."""
    for pod in filter(repair_phases.pause_role, places.fleet.repelling):
        node = node_of(pod)
        if places.refused.get(node) == repelled_by(pod):
            repair = labels_of(pod).get(REPAIR_LABEL)
            text = f"node {node} takes no new pods while DeviceRepair {repair} resets a card; wait"
            yield Finding(Code.NODE_PAUSED, text, {"node": node, "repair": repair})


def may_select(findings: Sequence[Finding], driver: str, cluster: ClusterSnapshot) -> bool:
    classes = filter(None, map(cluster.classes.get, set(_class_names(findings))))
    selectors = [" ".join(s.expression or "" for s in item.spec.selectors) for item in classes]
    return any(driver in words or "device.driver" not in words for words in selectors)


def _class_names(findings: Iterable[Finding]) -> Iterator[str]:
    for finding in findings:
        yield str(finding.facts.get("class"))
        yield from _class_names(finding.details)


def device_plugins(pod: JSON, places: Places) -> Iterator[Finding]:
    """Names the pods that use up an extended resource which device plugins offer."""
    for resource, amount in requests(pod).items():
        full = (
            n for n in sorted(places.refused) if "/" in resource and places.lacks(n) == resource
        )
        nodes = [places.fleet.nodes[n] for n in full if offered(places.fleet.nodes[n], resource)]
        if not nodes:
            continue
        names = [node["metadata"]["name"] for node in nodes]
        left = max(offered(node, resource) - places.fleet.used_on(node)[resource] for node in nodes)
        users = [
            f"pod {namespace_of(other)}/{other['metadata']['name']}"
            for other in places.fleet.pods
            if other["spec"]["nodeName"] in names and requests(other)[resource]
        ]
        have = f"at most {left // 10**9} left on one node" if left > 0 else "none left"
        text = f"a device plugin offers {resource} on {listed(names)}: {have}"
        text += f", requested {amount // 10**9}"
        text += f"; in use by {listed(users)}" if users else ""
        yield Finding(Code.DEVICE_PLUGIN, text, {"resource": resource, "nodes": len(names)})


def priority(pod: JSON, found: Sequence[Finding]) -> Iterator[Finding]:
    spec = pod["spec"]
    named = spec.get("priorityClassName")
    is_high = spec["priority"] > 0 if "priority" in spec else bool(named)
    if is_high and not _TAKEN.isdisjoint(codes(found)):
        text = (
            f"its priority ({named or spec['priority']}) does not help: the scheduler does not "
            "preempt pods to free devices"
        )
        yield Finding(Code.NO_PREEMPTION, text)


def autoscaler(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    for event in reversed(cluster.events(pod)):
        source = event.get("reportingComponent") or (event.get("source") or {}).get("component")
        if event.get("reason") in AUTOSCALER_EVENTS or source in (
            "cluster-autoscaler",
            "karpenter",
        ):
            text = f"the autoscaler says: {event.get('reason')}: {event.get('message')}"
            yield Finding(Code.AUTOSCALER, text, {"reason": event.get("reason")})
            return

"""Reports what else affects a pending pod: drivers, repairs, plugins, priority, autoscalers."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final

from dra_core.allocation.allocator import gates
from dra_core.allocation.placement.feasible_nodes import SchedulingContext
from dra_core.allocation.placement.inter_pod_rules import labels_of, repelled_by
from dra_core.allocation.placement.nodes import offered, requests
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import driver_pods, rejections, repair_phases
from dra_core.cluster.snapshot import ClusterSnapshot, key_of, namespace_of
from dra_core.errors import listed
from dra_core.pending import not_modelled
from dra_core.repair.repair_pods import REPAIR_LABEL
from dra_core.wire import JSON
from dra_core.wire.pods import container_statuses, node_of, status_of

#: Reasons of Events of the Cluster Autoscaler and of Karpenter.
AUTOSCALER_EVENTS: Final = ("NotTriggerScaleUp", "TriggeredScaleUp", "FailedScaleUp", "Nominated")
_TAKEN: Final = frozenset({Code.IN_USE, Code.CAPACITY_LEFT, Code.COUNTERS_LEFT})


def codes(findings: Iterable[Finding]) -> Iterator[Code]:
    """Yields the codes of the findings and of all their details."""
    for finding in findings:
        yield finding.code
        yield from codes(finding.details)


def rejected_devices(
    findings: Sequence[Finding], context: SchedulingContext, cluster: ClusterSnapshot
) -> Iterator[Finding]:
    """Quotes the errors for which drivers of the classes in ``findings`` leave out devices.

    A node on which the pod cannot run is named only if the driver publishes nothing there, and has
    no such error on a node that could take the pod.
    """
    reports = rejections.reports(cluster, rejections.REASONS)
    for driver in dict.fromkeys(report.driver for report in reports):
        if not may_select(findings, driver, cluster):
            continue
        of_driver = [report for report in reports if report.driver == driver]
        on_feasible_nodes = [report for report in of_driver if report.node not in context.refused]
        relevant = on_feasible_nodes or [report for report in of_driver if not report.offers_others]
        if relevant:
            facts = {"driver": driver, "nodes": sorted({report.node for report in relevant} - {""})}
            text = f"driver {driver} {rejections.text(relevant)}"
            yield Finding(Code.DEVICES_REJECTED, text, facts)


def stopped_drivers(
    findings: Sequence[Finding],
    context: SchedulingContext,
    cluster: ClusterSnapshot,
    *,
    with_devices: bool = False,
) -> Iterator[Finding]:
    """Names the nodes that could take the pod, and lack devices since their driver fails.

    ``with_devices`` selects the nodes on which the failing driver still has devices instead.
    """
    all_pods = list(filter(driver_pods.is_driver, context.fleet.pods))
    failing = [pod for pod in all_pods if node_of(pod) in context.nodes and _fails(pod)]
    if not failing:
        return
    known_drivers = cluster.drivers()
    offering = rejections.offering_nodes(cluster)
    pod_by_installation = {driver_pods.installation_of(pod): pod for pod in all_pods}
    relevant_pods = []
    for pod in failing:
        drivers = driver_pods.named_drivers(pod, known_drivers)
        if not drivers and with_devices:
            continue  # the node's devices may be those of another driver
        if not drivers and known_drivers:
            # The pod does not tell its driver, so suspect all that no other DaemonSet runs.
            drivers = frozenset(known_drivers) - _drivers_of_others(
                pod, pod_by_installation, known_drivers
            )
            if not drivers:
                continue
        present = {driver for driver in drivers if (driver, node_of(pod)) in offering}
        concerned = present if with_devices else drivers - present
        # If the cluster knows no driver at all, any failing driver pod may be the cause.
        if not drivers or any(may_select(findings, driver, cluster) for driver in concerned):
            relevant_pods.append(pod)
    if relevant_pods:
        nodes = sorted(set(map(node_of, relevant_pods)))
        effect = "" if with_devices else ", and publishes no devices there"
        text = (
            f"the DRA driver does not run on {listed(nodes)}{effect}: pod "
            f"{'/'.join(key_of(relevant_pods[0]))}: {driver_pods.failure(relevant_pods[0])}"
        )
        yield Finding(Code.DRIVER_MISSING, text, {"nodes": nodes})


def _fails(pod: JSON) -> bool:
    """Returns whether a driver's pod fails. A simulated replica has no phase, and does not."""
    status = status_of(pod)
    is_reported = bool(status.get("phase") or container_statuses(pod))
    return is_reported and bool(driver_pods.failure(pod))


def _drivers_of_others(pod: JSON, samples: Mapping[str, JSON], known: Collection[str]) -> set[str]:
    """Returns the drivers that other DaemonSets run. ``samples`` has one pod of each DaemonSet."""
    drivers: set[str] = set()
    for installation, sample in samples.items():
        if installation != driver_pods.installation_of(pod):
            drivers |= driver_pods.named_drivers(sample, known)
    return drivers


def pauses(context: SchedulingContext) -> Iterator[Finding]:
    """Names the repairs that keep the pod off a node."""
    for pod in filter(repair_phases.pause_role, context.fleet.repelling):
        node = node_of(pod)
        if context.refused.get(node) == repelled_by(pod):
            repair = labels_of(pod).get(REPAIR_LABEL)
            text = f"node {node} takes no new pods while DeviceRepair {repair} resets a card; wait"
            yield Finding(Code.NODE_PAUSED, text, {"node": node, "repair": repair})


def may_select(findings: Sequence[Finding], driver: str, cluster: ClusterSnapshot) -> bool:
    """Returns whether a DeviceClass in ``findings`` may select devices of the driver.

    This is a guess from the text of the selectors: they contain the driver's name, or do not
    mention ``device.driver`` at all.
    """
    classes = filter(None, map(cluster.classes.get, set(_class_names(findings))))
    selectors = [" ".join(s.expression or "" for s in item.spec.selectors) for item in classes]
    return any(
        driver in expression or "device.driver" not in expression for expression in selectors
    )


def _class_names(findings: Iterable[Finding]) -> Iterator[str]:
    for finding in findings:
        yield str(finding.facts.get("class"))
        yield from _class_names(finding.details)


def device_plugins(pod: JSON, context: SchedulingContext) -> Iterator[Finding]:
    """Names the pods that use up an extended resource which device plugins offer."""
    for resource, amount in requests(pod).items():
        if "/" not in resource:
            continue
        # lacks() comes last, because it visits all resources of the pod, which can be thousands.
        nodes = [
            context.fleet.nodes[n]
            for n in sorted(context.refused)
            if offered(context.fleet.nodes[n], resource) and context.lacks(n) == resource
        ]
        if not nodes:
            continue
        names = [node["metadata"]["name"] for node in nodes]
        most_free = max(
            offered(node, resource) - context.fleet.used_on(node)[resource] for node in nodes
        )
        users = [
            f"pod {namespace_of(other)}/{other['metadata']['name']}"
            for other in context.fleet.pods
            if other["spec"]["nodeName"] in names and requests(other)[resource]
        ]
        remaining = (
            f"at most {most_free // 10**9} left on one node" if most_free > 0 else "none left"
        )
        text = f"a device plugin offers {resource} on {listed(names)}: {remaining}"
        text += f", requested {amount // 10**9}"
        if users:
            text += f"; in use by {listed(users)}"
        yield Finding(Code.DEVICE_PLUGIN, text, {"resource": resource, "nodes": len(names)})


def priority(pod: JSON, findings: Sequence[Finding], cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Says what a high priority does for a pod whose devices are in use."""
    spec = pod["spec"]
    name = spec.get("priorityClassName")
    is_high = spec["priority"] > 0 if "priority" in spec else bool(name)
    if not is_high or _TAKEN.isdisjoint(codes(findings)):
        return
    if gates.PREEMPTION in cluster.devices.gates_off:
        text = (
            f"its priority ({name or spec['priority']}) does not help: the scheduler does not "
            "preempt pods to free devices"
        )
        yield Finding(Code.NO_PREEMPTION, text)
    elif spec.get("preemptionPolicy") != "Never":
        text = f"with {gates.PREEMPTION}, it may get the devices of pods of a lower priority"
        yield not_modelled.omission("preemption", text)


def autoscaler(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Quotes the latest Event of Cluster Autoscaler or Karpenter about the pod."""
    for event in reversed(cluster.events(pod)):
        source = event.get("reportingComponent") or (event.get("source") or {}).get("component")
        if event.get("reason") in AUTOSCALER_EVENTS or source in (
            "cluster-autoscaler",
            "karpenter",
        ):
            text = f"the autoscaler says: {event.get('reason')}: {event.get('message')}"
            yield Finding(Code.AUTOSCALER, text, {"reason": event.get("reason")})
            return

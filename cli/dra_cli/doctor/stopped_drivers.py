"""The checks of ``dra doctor`` for drivers that do not run, on one node or on any."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import cache, partial
from typing import Final

from dra_cli.doctor import components, waiting_pods
from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.allocation.placement.extended_resources import backed_resources
from dra_core.allocation.placement.nodes import offered, pinned_nodes
from dra_core.cluster import driver_pods, rejections, repair_phases
from dra_core.cluster.snapshot import key_of
from dra_core.errors import listed
from dra_core.wire import JSON
from dra_core.wire.pods import created_at, has_ended, is_deleting, node_of, status_of
from dra_core.workloads import workloads
from dra_core.workloads.owners import owner_of

#: A CEL selector that requires one driver. Group 1 is the driver's name.
_DRIVER: Final = re.compile(r"""\s*device\.driver\s*==\s*['"]([\w.-]+)['"]\s*(&&[^|]*)?""")


def failing_pods(view: View) -> Iterator[Finding]:
    """Reports the pods of drivers that crash, cannot start, or get no node."""
    failing: dict[tuple[str, str], list[JSON]] = defaultdict(list)
    paused = set(repair_phases.paused_nodes(view.cluster))
    for pod in view.cluster.objects.get("Pod", {}).values():
        if not driver_pods.is_driver(pod) or is_deleting(pod) or has_ended(pod):
            continue
        if not node_of(pod) and paused.intersection(pinned_nodes(pod)):
            continue
        # Each restart renews the times in the status, so only the age of the pod counts.
        failure = driver_pods.failure(pod)
        if failure and view.lasts([created_at(pod)]):
            kind, namespace, name = owner_of(pod, view.cluster) or ("Pod", *key_of(pod))
            failing[f"{kind} {namespace}/{name}", failure].append(pod)
    for (subject, failure), pods in failing.items():
        nodes = sorted({node_of(pod) or min(pinned_nodes(pod), default="any node") for pod in pods})
        namespace, name = key_of(pods[0])
        text = f"the DRA driver does not run on {listed(nodes)}: pod {name}: {failure}"
        if set(nodes).isdisjoint(view.cluster.devices.node_names()):
            text += "; no devices are published there"
        advice = f"see the pod's log, and: kubectl -n {namespace} describe pod {name}"
        yield Finding(Code.DRIVER_DOWN, subject, text, advice)


def missing_pods(view: View) -> Iterator[Finding]:
    """Reports the DaemonSets of drivers that select no node, or cannot create their pods."""
    for (namespace, name), daemon_set in view.cluster.objects.get("DaemonSet", {}).items():
        is_installed = daemon_set["metadata"].get("uid") and not is_deleting(daemon_set)
        if not is_installed or not driver_pods.is_driver(daemon_set["spec"]["template"]):
            continue
        if not view.lasts([created_at(daemon_set)]):
            continue
        subject = f"DaemonSet {namespace}/{name}"
        pods = workloads.pods_of(daemon_set, view.cluster)
        wanted = workloads.daemon_nodes(daemon_set, view.cluster) or set()
        served = {node for pod in pods for node in (node_of(pod), *pinned_nodes(pod))}
        nodes = view.cluster.fleet().nodes
        lacking = sorted(node for node in wanted - served if view.lasts([created_at(nodes[node])]))
        if lacking and not _has_all_pods(daemon_set):
            text = f"the DRA driver has no pod on {listed(lacking)}"
            advice = f"see its Events: kubectl -n {namespace} describe daemonset {name}"
            yield Finding(Code.DRIVER_DOWN, subject, text, advice)
        elif not pods and not wanted:
            text = "the DRA driver runs nowhere: no node matches its selectors and tolerations"
            yield Finding(Code.DRIVER_NOWHERE, subject, text)


def _has_all_pods(daemon_set: JSON) -> bool:
    """Returns whether the DaemonSet's status says that all its pods are scheduled.

    Counting pods is not enough, because files may have the pods of only some namespaces.
    """
    status = status_of(daemon_set)
    return bool(
        0 < status.get("desiredNumberScheduled", 0) <= status.get("currentNumberScheduled", 0)
    )


def awaited(view: View) -> Iterator[Finding]:
    """Reports drivers without any ResourceSlice for whose devices pods wait."""
    publishing = {pool.id[0] for pool in view.cluster.devices.pools()}
    absent_driver_by_class = {}
    for name, device_class in view.cluster.classes.items():
        for selector in device_class.spec.selectors:
            match = _DRIVER.fullmatch(selector.expression or "")
            if match and match[1] not in publishing:
                absent_driver_by_class[name] = match[1]
    if not absent_driver_by_class:
        return
    from_plugin = cache(partial(_may_come_from_plugin, view))
    waiting: dict[str, set[str]] = defaultdict(set)
    for pod in waiting_pods.unscheduled(view):
        for name in absent_driver_by_class.keys() & _needed_classes(pod, view, from_plugin):
            waiting[absent_driver_by_class[name]].add("/".join(key_of(pod)))
    in_use = {device.driver for device in view.cluster.devices.allocated()}
    # A driver without slices may still run: some unpublish the devices that are in use. One whose
    # Events report rejected devices runs too, and has its own finding.
    running = in_use | rejections.by_driver(view.cluster).keys()
    running.update(driver for driver, _ in components.ready_host_drivers(view))
    for driver in sorted(waiting.keys() - running):
        pods = listed(sorted(waiting[driver]))
        text = f"pods wait for its devices, and it has no ResourceSlice on any node: {pods}"
        if not view.cluster.knows("ResourceSlice"):
            text += "; or the files leave the slices out"
        advice = "install or start the driver, or add a node that has such devices"
        yield Finding(Code.DRIVER_NOWHERE, f"driver {driver}", text, advice)


def _needed_classes(pod: JSON, view: View, from_plugin: Callable[[str], bool]) -> Iterator[str]:
    """Yields the classes without whose devices the pod cannot run."""
    for request in waiting_pods.unallocated_requests(pod, view):
        if request.exactly:
            yield request.exactly.device_class_name
    for resource, device_class in backed_resources(pod, view.cluster.classes).items():
        if not from_plugin(resource):
            yield device_class.metadata.name


def _may_come_from_plugin(view: View, resource: str) -> bool:
    """Returns whether a node offers the extended resource itself, or the Nodes are not known."""
    if not view.cluster.knows("Node"):
        return True
    return any(offered(node, resource) > 0 for node in view.cluster.nodes())

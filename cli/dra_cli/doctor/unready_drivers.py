"""Finds drivers that fail their readiness probe, while new pods still get their devices."""

from __future__ import annotations

from collections.abc import Iterator

from dra_cli.doctor import components, registration
from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster import driver_pods, rejections
from dra_core.cluster.snapshot import key_of
from dra_core.errors import listed
from dra_core.wire import JSON
from dra_core.wire.pods import condition_of, is_deleting, node_of


def still_offering(view: View) -> Iterator[Finding]:
    for installation in components.installations(view):
        unready = [pod for pod in installation.pods if _stays_unready(pod, view)]
        if not unready:
            continue
        offering = rejections.offering_nodes(view.cluster)
        offering.difference_update(registration.unregistered(view.cluster))  # reported separately
        nodes = {node for driver, node in offering if driver in installation.drivers}
        pods = {node_of(pod): pod for pod in unready if node_of(pod) in nodes}
        if not pods:
            continue
        namespace, name = key_of(pods[min(pods)])
        text = (
            f"the DRA driver is not ready on {listed(sorted(pods))}, but its devices are still "
            "offered, so new pods may get broken ones"
        )
        advice = f"see the driver's log: kubectl -n {namespace} logs {name} --all-containers"
        yield Finding(Code.DRIVER_UNREADY, installation.subject, text, advice)


def _stays_unready(pod: JSON, view: View) -> bool:
    """Returns whether a running pod has been unready for some time, and not because of its node."""
    if is_deleting(pod) or driver_pods.failure(pod):
        return False
    node = view.cluster.find("Node", "default", node_of(pod)) or {}
    node_ready = condition_of(node, "Ready")
    pod_ready = condition_of(pod, "Ready")
    if node_ready.get("status") != "True" or pod_ready.get("status") != "False":
        return False
    return view.lasts([node_ready.get("lastTransitionTime"), pod_ready.get("lastTransitionTime")])

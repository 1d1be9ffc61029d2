"""Finds drivers that no kubelet has registered. Only their Events say so."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster import rejections
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import listed
from dra_core.wire import JSON
from dra_core.wire.pods import has_condition


def unregistered_drivers(view: View) -> Iterator[Finding]:
    notes: defaultdict[str, dict[str, str]] = defaultdict(dict)
    for (driver, node), note in unregistered(view.cluster).items():
        notes[driver][node] = note
    for driver, by_node in notes.items():
        text = f"cannot serve pods on {listed(sorted(by_node))}: {by_node[min(by_node)]}"
        advice = (
            "after a reboot, wait two minutes; otherwise set driver.kubeletRoot to the kubelet's "
            "--root-dir, or see the kubelet's log"
        )
        yield Finding(Code.NOT_REGISTERED, f"driver {driver}", text, advice)


def unregistered(cluster: ClusterSnapshot) -> dict[tuple[str, str], str]:
    """Returns the text of the last Event by driver and node, unless the cause has gone since."""
    all_events = cluster.objects.get("Event", {}).values()
    events = [event for event in all_events if event.get("reason") == rejections.NOT_REGISTERED]
    if not events:
        return {}
    pods = {pod["metadata"].get("uid"): pod for pod in cluster.objects.get("Pod", {}).values()}
    offering = rejections.offering_nodes(cluster)
    messages = {}
    for event in sorted(events, key=lambda event: str(event.get("eventTime"))):
        driver = str(event.get("reportingComponent"))
        node = str((event.get("involvedObject") or {}).get("name"))
        # A driver reports under the UID of its pod, or else under the name of its node.
        instance = str(event.get("reportingInstance"))
        if instance != node and cluster.knows("Pod"):
            persists = _is_unready(pods.get(instance))
        else:
            persists = (driver, node) not in offering
        if persists:
            messages[driver, node] = str(event.get("message"))
    return messages


def _is_unready(pod: JSON | None) -> bool:
    return pod is not None and not has_condition(pod, "Ready")

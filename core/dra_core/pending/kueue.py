"""Quotes Kueue on why it holds back a pod or a job."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from dra_core.allocation.placement.inter_pod_rules import labels_of
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.kueue_index import GROUP, NO_WORKLOAD_EVENT, pod_group
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.wire import JSON
from dra_core.wire.pods import condition_of, created_at, has_condition
from dra_core.workloads import workloads

QUEUE_LABEL: Final = f"{GROUP}/queue-name"


def is_queued(item: JSON) -> bool:
    """Returns whether Kueue holds a pod by a scheduling gate, or a job by ``suspend``."""
    spec = item["spec"]
    if any(gate["name"].startswith(f"{GROUP}/") for gate in spec.get("schedulingGates") or []):
        return True
    return bool(spec.get("suspend")) and QUEUE_LABEL in labels_of(item)


def may_be_queued(item: JSON) -> bool:
    """Returns whether Kueue may be holding back the object, so that its Workloads matter.

    Any suspended job counts, because Kueue can manage one that names no queue. So does any object
    of another project's kind, because its spec is not read.
    """
    if item.get("kind", "Pod") in ("Pod", "ResourceClaim"):
        return is_queued(item)
    return item["kind"] not in workloads.KINDS or bool(item["spec"].get("suspend"))


def admission(item: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Says that Kueue has not admitted a pod or job, and why."""
    if not may_be_queued(item):
        return
    owned = _workloads_of(item, cluster)
    waiting = list(filter(_is_waiting, owned))
    if not waiting and not is_queued(item):
        return
    text = "Kueue has not admitted it"
    if queue := labels_of(item).get(QUEUE_LABEL):
        text += f" from queue {queue}"
    # The Event about a missing Workload outlives its cause, so it is quoted only without one.
    quote = _condition_quote(waiting) if owned else _event_quote(item, cluster)
    yield Finding(Code.QUEUED, f"{text}; {quote or 'see kubectl get workloads'}")


def explain_owner(item: JSON, cluster: ClusterSnapshot) -> Finding | None:
    """Explains an object without known pods by its Workloads. Returns None if it owns none."""
    owned = _workloads_of(item, cluster)
    if not owned:
        return None
    title = workloads.title(item)
    facts = {"pods": 0, "waiting": 0}
    if queued := next(admission(item, cluster), None):
        return Finding(
            Code.PODS, f"{title} is queued: {queued.text}", facts, (queued,), queued.text
        )
    newest = max(owned, key=created_at)
    name = newest["metadata"]["name"]
    if has_condition(newest, "Finished"):
        condition = condition_of(newest, "Finished")
        state = "has failed" if condition.get("reason") == "Failed" else "has finished"
        message = condition.get("message") or condition.get("reason")
        return Finding(Code.PODS, f"{title} {state}; Workload {name} says: {message}", facts)
    text = (
        f"{title} is admitted by Kueue (Workload {name}); if it has pods, select them with "
        "-l LABELS, and otherwise see its Events"
    )
    return Finding(Code.PODS, text, facts)


def _workloads_of(item: JSON, cluster: ClusterSnapshot) -> list[JSON]:
    metadata = item["metadata"]
    namespace = namespace_of(item)
    itself = {"kind": item.get("kind"), "name": metadata["name"], "uid": metadata.get("uid")}
    owned = []
    for owner in (itself, *(metadata.get("ownerReferences") or ())):
        owned += cluster.kueue().workloads(namespace, owner)
    # A group's Workload has the group's name, and may not list a new member as an owner yet.
    if not owned:
        of_group = cluster.find("Workload", namespace, pod_group(item))
        if of_group:
            owned.append(of_group)
    return owned


def _is_waiting(workload: JSON) -> bool:
    return not has_condition(workload, "Admitted") and not has_condition(workload, "Finished")


def _condition_quote(waiting: Sequence[JSON]) -> str:
    for workload in waiting:
        for condition_type in ("QuotaReserved", "Admitted"):
            condition = condition_of(workload, condition_type)
            if condition.get("status") == "False" and condition.get("message"):
                return f"Workload {workload['metadata']['name']} says: {condition['message']}"
    return ""


def _event_quote(item: JSON, cluster: ClusterSnapshot) -> str:
    """Quotes the Event on why Kueue has created no Workload for a pod or its group, or ""."""
    if item.get("kind") != "Pod":
        return ""
    for pod in (item, *cluster.kueue().warned_pods(namespace_of(item), pod_group(item))):
        for event in reversed(cluster.events(pod)):
            if event.get("reason") == "CreatedWorkload":
                return ""  # the Workload could not be read
            if event.get("reason") == NO_WORKLOAD_EVENT:
                return f"Event {NO_WORKLOAD_EVENT}: {event.get('message')}"
    return ""

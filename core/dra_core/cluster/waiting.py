"""Explains many pods at once: those of a workload, or all that wait for devices."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import circumstances, workloads
from dra_core.cluster.progress import explain_pod
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.errors import InvalidValue, counted, listed
from dra_core.wire import JSON
from dra_core.wire.pods import claim_names, extended_claim_status, is_pending, node_of

#: Their texts differ from pod to pod, though the reason is the same.
_QUOTES: Final = frozenset({Code.SCHEDULER, Code.AUTOSCALER, Code.QUEUED, Code.ALLOCATED})


def explain_waiting(pods: Iterable[JSON], cluster: ClusterSnapshot) -> Finding:
    """Groups those of the pods that wait for devices by their reason."""
    groups = _groups([pod for pod in pods if is_pending(pod)], cluster, devices_only=True)
    count = sum(len(group.facts["pods"]) for group in groups)
    text = f"{_pods(count)} {'wait' if count > 1 else 'waits'} for devices"
    return Finding(Code.PODS, text, {"waiting": count}, groups)


def explain_workload(workload: JSON, cluster: ClusterSnapshot) -> Finding:
    """Explains the pods of a workload that wait or, if it has no pods, one that it would create."""
    pods, name = workloads.pods_of(workload, cluster), workloads.title(workload)
    details = [*circumstances.queue(workload, cluster), *_failures(workload)]
    if not pods:
        found = explain_pod(workloads.new_pod(workload), cluster, planned=True)
        reasons = [item for item in found.details if item.code is not Code.SCHEDULER]
        state = "is suspended" if workload["spec"].get("suspend") else "has no pods"
        text = f"{name} {state}; this is what a new pod would find"
        return Finding(Code.PODS, text, {"pods": 0, "waiting": 0}, (*details, *reasons))
    groups = _groups([pod for pod in pods if is_pending(pod)], cluster, devices_only=False)
    count = sum(len(group.facts["pods"]) for group in groups)
    text = f"{name}: {count or 'none'} of {_pods(len(pods))} {'are' if count > 1 else 'is'} pending"
    return Finding(Code.PODS, text, {"pods": len(pods), "waiting": count}, (*details, *groups))


def _failures(workload: JSON) -> Iterator[Finding]:
    for condition in (workload.get("status") or {}).get("conditions") or []:
        if (condition["type"], condition["status"]) == ("ReplicaFailure", "True"):
            yield Finding(Code.ADVICE, f"pods cannot be created: {condition.get('message')}")


def _pods(count: int) -> str:
    return counted(count, "pod") if count else "no pod"


def _groups(
    pods: Sequence[JSON], cluster: ClusterSnapshot, *, devices_only: bool
) -> tuple[Finding, ...]:
    """Returns the explanation of one pod for each reason, with the names of all in ``pods``."""
    known: dict[str, tuple[Finding, object]] = {}
    groups: dict[object, tuple[Finding, list[str]]] = {}
    for pod in pods:
        if devices_only and not workloads.uses_devices(pod):
            continue
        name, claims = (
            f"{namespace_of(pod)}/{pod['metadata']['name']}",
            [*claim_names(pod).values()],
        )
        shape = name if node_of(pod) else _shape(pod, claims, cluster)
        if shape not in known:
            found = _explained(pod, cluster)
            own = "|".join(map(re.escape, sorted([name, *claims], key=len, reverse=True)))
            known[shape] = found, tuple(_reasons(found, re.compile(rf"(?<= )({own})(?![\w.-])")))
        found, reasons = known[shape]
        if not (devices_only and found.code is Code.POD_STARTING):
            groups.setdefault(reasons, (found, []))[1].append(name)
    return tuple(
        Finding(
            found.code,
            found.text + _likewise(names[1:]),
            {**found.facts, "pods": names},
            found.details,
        )
        for found, names in sorted(groups.values(), key=lambda group: -len(group[1]))
    )


def _likewise(others: Sequence[str]) -> str:
    return f"; so {'are' if len(others) > 1 else 'is'} {listed(others)}" if others else ""


def _explained(pod: JSON, cluster: ClusterSnapshot) -> Finding:
    try:
        return explain_pod(pod, cluster)
    except InvalidValue as error:
        name = f"pod {namespace_of(pod)}/{pod['metadata']['name']}"
        return Finding(Code.INVALID_REQUEST, f"{name} cannot be explained: {error}")


def _shape(pod: JSON, claims: Sequence[str], cluster: ClusterSnapshot) -> str:
    """Returns a text that is the same for pods with the same explanation, such as replicas."""
    found = (cluster.find("ResourceClaim", namespace_of(pod), name) for name in claims)
    parts = [
        c and (c["spec"], c.get("status"), "deletionTimestamp" in c["metadata"]) for c in found
    ]
    reduced = workloads.reduced_pod(pod)
    labels = reduced["metadata"].get("labels") if reduced["spec"].get("affinity") else None
    made = extended_claim_status(pod)
    return json.dumps([namespace_of(pod), reduced["spec"], labels, made, parts], default=str)


def _reasons(finding: Finding, names: re.Pattern[str]) -> Iterator[object]:
    yield finding.code, "" if finding.code in _QUOTES else names.sub("", finding.text)
    for detail in finding.details:
        yield from _reasons(detail, names)

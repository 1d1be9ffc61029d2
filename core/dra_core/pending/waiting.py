"""Explains many pods at once: those of a workload, or all that wait for devices."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from dra_core.allocation.reasons import REMARKS, Code, Finding, cause_of, without_advice
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.errors import InvalidValue, counted, listed
from dra_core.pending import advice, kueue, stalled_rollouts, troubled_pods
from dra_core.pending.explanation_cache import Explanations
from dra_core.pending.progress import explain_new_pod, explain_pod
from dra_core.wire import JSON
from dra_core.wire.pods import (
    condition_of,
    has_condition,
    node_of,
)
from dra_core.workloads import (
    admission,
    quotas,
    stateful_sets,
    workloads,
)
from dra_core.workloads.replicas import Replicas

_REPLICA_FAILURE: Final = ("ReplicaFailure", "True")


def explain_one(pod: JSON, cluster: ClusterSnapshot) -> Finding:
    """Explains a pod, and checks the suggested changes against its workload.

    It also recognises a pod that is pending because an update hangs.
    """
    explanation = advice.checked_for(pod, explain_pod(pod, cluster), cluster)
    if not explanation.summary or node_of(pod):
        return explanation
    for workload, hang in stalled_rollouts.hanging_among([pod], cluster):
        cause = f"it belongs to {workloads.title(workload)}, and {hang.summary}"
        text = f"pod {namespace_of(pod)}/{pod['metadata']['name']} is pending: {cause}"
        # The usual advice is wrong here: waiting does not help, and a deleted old pod is recreated.
        details = (hang, *without_advice(explanation.details))
        return replace(explanation, text=text, details=details, summary=cause)
    return explanation


def explain_waiting(pods: Iterable[JSON], cluster: ClusterSnapshot) -> Finding:
    """Groups those of the pods that wait for devices by their reason."""
    groups = _groups(list(filter(workloads.is_held_up, pods)), cluster, devices_only=True)
    count = sum(len(group.facts["pods"]) for group in groups)
    text = f"{_pod_count(count)} {'wait' if count > 1 else 'waits'} for devices"
    return Finding(Code.PODS, text, {"waiting": count}, groups)


def explain_workload(workload: JSON, cluster: ClusterSnapshot) -> Finding:
    """Explains the pods of a workload that wait or, if it has no pods, one that it would create."""
    explanation = _explain_pods(workload, cluster)
    outcome = _job_outcome(workload)
    if not outcome:
        return explanation
    # The Job starts no more pods, so neither waiting nor freeing a device helps it.
    details = without_advice(item for item in explanation.details if item.code is not Code.QUEUED)
    text = f"{workloads.title(workload)} {outcome}"
    if details and not explanation.facts["pods"]:
        text += "; if you recreate it, this is what a new pod would find"
    summary = "" if has_condition(workload, "Complete") else f"it {outcome}"
    return replace(explanation, text=text, details=details, summary=summary)


def _job_outcome(workload: JSON) -> str:
    """Says how a Job has ended, or returns "". It has FailureTarget while its pods terminate."""
    if workload["kind"] != "Job":
        return ""
    for condition_type in ("Failed", "FailureTarget"):
        if has_condition(workload, condition_type):
            condition = condition_of(workload, condition_type)
            parts = ("has failed", condition.get("reason"), condition.get("message"))
            return ": ".join(filter(None, parts))
    return "has completed" if has_condition(workload, "Complete") else ""


def _explain_pods(workload: JSON, cluster: ClusterSnapshot) -> Finding:
    """Does the work of :func:`explain_workload`, without regard to whether a Job has ended."""
    pods = workloads.pods_of(workload, cluster)
    name = workloads.title(workload)
    failures = list(_creation_failures(workload, len(pods), cluster))
    details = list(failures)
    # If Kueue holds back pods, their own explanations already quote it.
    if not any(map(kueue.is_queued, pods)):
        details = [*kueue.admission(workload, cluster), *failures]
    if not pods:
        state = "is suspended" if workload["spec"].get("suspend") else "has no pods"
        text = f"{name} {state}; this is what a new pod would find"
        reasons = _explain_new_pods(workload, cluster)
        if cause := cause_of(failures):
            text = f"{name} has no pods: {cause}"
            reasons = [item for item in reasons if item.code not in REMARKS]
        elif cause := cause_of(reasons):
            text = f"{name} {state}, and a new one would not run: {cause}"
        elif not reasons:
            text = f"{name} {state}"
        return Finding(Code.PODS, text, {"pods": 0, "waiting": 0}, (*details, *reasons), cause)
    waiting = list(filter(workloads.is_held_up, pods))
    facts = {"pods": len(pods), "waiting": len(waiting)}
    groups = _groups(waiting, cluster, devices_only=False)
    count = len(waiting)
    verb = "are" if count > 1 else "is"
    text = f"{name}: {count or 'none'} of {_pod_count(len(pods))} {verb} pending"
    stuck = (item for group in groups for item in group.details if item.code is Code.ROLLOUT_HANGS)
    hang = next(stuck, None)
    # An update can also hang without a pending pod, if a quota lets none be created.
    if hang is None and not admission.is_manifest(workload):
        hang = stalled_rollouts.hanging(workload, cluster)
    if hang:
        text = f"{name}: {hang.summary}"
        details = [hang, *details]
        cause = hang.summary
        groups = tuple(_without_hang(hang, group) for group in groups)
    elif cause := cause_of(failures):
        text = f"{name} has only {_pod_count(len(pods))}: {cause}"
    elif len(groups) == 1 and groups[0].code is Code.POD_PENDING and groups[0].summary:
        cause = groups[0].summary
        text += f": {cause}"
        # The first line now has the cause, so the only group need not repeat it.
        groups = (replace(groups[0], text=_pending_text(groups[0].facts["pods"], "")),)
    troubled = troubled_pods.find(pods, cluster)
    text += troubled_pods.summary(troubled)
    details += troubled_pods.explain(troubled, cluster)
    return Finding(Code.PODS, text, facts, (*details, *groups), cause)


def _without_hang(hang: Finding, group: Finding) -> Finding:
    """Removes a stuck update from a group's details, since it is shown for the whole workload."""
    if hang not in group.details:
        return group
    details = tuple(item for item in group.details if item != hang)
    text = _pending_text(group.facts["pods"], cause_of(details))
    return replace(group, text=text, details=details, summary=cause_of(details))


def _explain_new_pods(workload: JSON, cluster: ClusterSnapshot) -> list[Finding]:
    """Explains a new pod; for a DaemonSet, those that would not fit on their nodes."""
    pod = workloads.new_pod(workload)
    if workload["kind"] == "StatefulSet":
        first = stateful_sets.ordinals(workload, 1).start
        pod = stateful_sets.with_volumes(pod, workload, first, cluster)
    admitted = admission.admit(pod, cluster).pod
    nodes = workloads.daemon_nodes(workload, cluster)
    wanted = max(workloads.wanted(workload, cluster), 1)
    placed = []
    lacks_quota = False
    if nodes:  # find out which nodes of the DaemonSet would get their pod
        with cluster.trial():
            replicas = Replicas(admitted, cluster, nodes)
            placed = list(replicas.placed())
        lacks_quota = replicas.lacks_quota
    lacking = sorted((nodes or set()) - {item.node for item in placed})
    replicated = advice.Replicated(admitted, (), wanted, cluster, nodes, running_before=len(placed))
    findings = explain_new_pod(pod, cluster, lacking)
    # A single new pod fits: the quota runs out only with the pods on the other nodes.
    if lacks_quota and not findings:
        findings = explain_new_pod(pod, cluster)
    return list(replicated.checked(findings))


def _creation_failures(workload: JSON, pods: int, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Yields why the workload's controller cannot create pods.

    An Event outlives its cause, so it counts only while pods are missing. ``pods`` is the number
    that the workload has.
    """
    conditions = (workload.get("status") or {}).get("conditions") or []
    messages = [
        c.get("message") for c in conditions if (c["type"], c["status"]) == _REPLICA_FAILURE
    ]
    is_over = has_condition(workload, "Complete") or has_condition(workload, "Failed")
    if not messages and not is_over and not workload["spec"].get("suspend"):
        events = workloads.creation_failures(workload, cluster)
        if events and pods < workloads.wanted(workload, cluster):
            messages = [events[-1].get("message")]
    for message in messages:
        text = f"its controller cannot create pods: {quotas.in_short(str(message))}"
        yield Finding(Code.PODS_NOT_CREATED, text, {"message": message})


def _pod_count(count: int) -> str:
    return counted(count, "pod") if count else "no pod"


def _groups(
    pods: Sequence[JSON], cluster: ClusterSnapshot, *, devices_only: bool
) -> tuple[Finding, ...]:
    """Groups pods by their reason. Each group has one pod's explanation and the names of all.

    The largest group comes first. ``devices_only`` leaves out the pods that use no devices, and
    those that are just starting.
    """
    explanations = Explanations(pods, cluster, lambda pod: _explain_or_report(pod, cluster))
    groups: dict[str, tuple[Finding, list[str]]] = {}
    for pod in pods:
        if devices_only and not workloads.uses_devices(pod):
            continue
        name = f"{namespace_of(pod)}/{pod['metadata']['name']}"
        explanation, reason_key = explanations.of(pod)
        if not (devices_only and explanation.code is Code.POD_STARTING):
            _, members = groups.setdefault(reason_key, (explanation, []))
            members.append(name)
    return tuple(
        replace(
            explanation,
            text=_group_text(explanation, names),
            facts={**explanation.facts, "pods": names},
        )
        for explanation, names in sorted(groups.values(), key=lambda group: -len(group[1]))
    )


def _group_text(explanation: Finding, names: Sequence[str]) -> str:
    """Rewords the first line of one pod's explanation for a group of pods."""
    if explanation.code is Code.POD_PENDING:
        return _pending_text(names, explanation.summary)
    return explanation.text + (f"; likewise {listed(names[1:])}" if names[1:] else "")


def _pending_text(names: Sequence[str], cause: str) -> str:
    text = f"pods {listed(names)} are pending" if names[1:] else f"pod {names[0]} is pending"
    return f"{text}: {cause}" if cause else text


def _explain_or_report(pod: JSON, cluster: ClusterSnapshot) -> Finding:
    """Like :func:`explain_one`, but an invalid object becomes a finding instead of an error."""
    try:
        return explain_one(pod, cluster)
    except InvalidValue as error:
        name = f"pod {namespace_of(pod)}/{pod['metadata']['name']}"
        return Finding(Code.INVALID_REQUEST, f"{name} cannot be explained: {error}", {"pod": name})

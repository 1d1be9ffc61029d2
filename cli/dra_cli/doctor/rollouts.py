"""The check of ``dra doctor`` for workloads with devices that cannot roll out or create pods."""

from __future__ import annotations

from collections.abc import Iterator

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.allocation import reasons
from dra_core.cluster.snapshot import namespace_of
from dra_core.pending import stalled_rollouts
from dra_core.wire import JSON
from dra_core.wire.pods import condition_of, node_of
from dra_core.workloads import quotas, workloads


def hanging(view: View) -> Iterator[Finding]:
    """Reports stalled rollouts, and workloads whose controller cannot create pods."""
    pods = [
        pod
        for pod in view.cluster.objects.get("Pod", {}).values()
        if workloads.uses_devices(pod) and view.lasts([pod["metadata"].get("creationTimestamp")])
    ]
    reported = set()
    for workload, hang in stalled_rollouts.hanging_among(pods, view.cluster):
        reported.add(_subject(workload))
        yield _hang_finding(workload, hang)
    for workload in workloads.without_new_pods(view.cluster):
        if _subject(workload) not in reported:
            yield from _lacking_pods(workload, view)


def _lacking_pods(workload: JSON, view: View) -> Iterator[Finding]:
    """Reports why a workload's new pods are not created.

    If a quota is unknown or has scopes, only the controller's message can be shown.
    """
    failure = condition_of(workload, "ReplicaFailure")
    if not view.lasts([failure.get("lastTransitionTime")]):
        return
    are_scheduled = all(map(node_of, workloads.pods_of(workload, view.cluster)))
    hang = stalled_rollouts.hanging(workload, view.cluster) if are_scheduled else None
    if hang:
        yield _hang_finding(workload, hang)
    elif failure.get("status") == "True":
        text = f"its controller cannot create pods: {quotas.in_short(str(failure.get('message')))}"
        yield Finding(Code.PODS_NOT_CREATED, _subject(workload), text)


def _hang_finding(workload: JSON, hang: reasons.Finding) -> Finding:
    advice = next((fix.facts.get("command") or fix.text for fix in hang.details), "")
    return Finding(Code.ROLLOUT_HANGS, _subject(workload), hang.summary, advice)


def _subject(workload: JSON) -> str:
    return f"{workload['kind']} {namespace_of(workload)}/{workload['metadata']['name']}"

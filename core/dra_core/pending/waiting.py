"""Explains many pods at once: those of a workload, or all that wait for devices."""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from dra_core.allocation.placement.neighbours import applies, required_terms
from dra_core.allocation.reasons import REMARKS, Code, Finding, cause_of, without_advice
from dra_core.cluster import terminating
from dra_core.cluster.snapshot import ClusterSnapshot, Key, namespace_of
from dra_core.errors import InvalidValue, counted, listed
from dra_core.pending import advice, circumstances, hangs, omissions
from dra_core.pending.progress import explain_new_pod, explain_pod
from dra_core.wire import JSON
from dra_core.wire.pods import (
    claim_names,
    condition_of,
    extended_claim_status,
    has_condition,
    node_of,
    volume_claims,
)
from dra_core.workloads import (
    admission,
    custom_workloads,
    quotas,
    stateful_sets,
    volumes,
    workloads,
)
from dra_core.workloads.replicas import Replicas

#: Their facts differ from pod to pod, though the reason is the same.
_OWN: Final = frozenset({Code.ALLOCATED, Code.NOT_MODELLED, Code.VOLUME})
#: Their texts can quote the scheduler, or another program, which their facts do not tell.
_OF_SCHEDULER: Final = frozenset({Code.SCHEDULER, Code.NO_CLAIMS, Code.VOLUME})
_QUOTING: Final = _OF_SCHEDULER | {Code.AUTOSCALER, Code.QUEUED, Code.CONTAINER_FAILED}
#: Facts with the names of a pod's claims or containers.
_NAMES: Final = frozenset({"claim", "claims", "spec"})
_REPLICA_FAILURE: Final = ("ReplicaFailure", "True")


def explain_one(pod: JSON, cluster: ClusterSnapshot) -> Finding:
    """Like :func:`explain_pod`, and recognises the pod of an update that hangs."""
    found = advice.checked_for(pod, explain_pod(pod, cluster), cluster)
    for workload, hang in (
        hangs.hanging_among([pod], cluster) if found.summary and not node_of(pod) else ()
    ):
        cause = f"it belongs to {workloads.title(workload)}, and {hang.summary}"
        text = f"pod {namespace_of(pod)}/{pod['metadata']['name']} is pending: {cause}"
        # Waiting does not end it, and an old pod that is deleted is made again.
        details = (hang, *without_advice(found.details))
        return replace(found, text=text, details=details, summary=cause)
    return found


def explain_waiting(pods: Iterable[JSON], cluster: ClusterSnapshot) -> Finding:
    """Groups those of the pods that wait for devices by their reason."""
    groups = _groups(list(filter(workloads.is_held_up, pods)), cluster, devices_only=True)
    count = sum(len(group.facts["pods"]) for group in groups)
    text = f"{_pods(count)} {'wait' if count > 1 else 'waits'} for devices"
    return Finding(Code.PODS, text, {"waiting": count}, groups)


def explain_workload(workload: JSON, cluster: ClusterSnapshot) -> Finding:
    """Explains the pods of a workload that wait or, if it has no pods, one that it would create."""
    pods, name = workloads.pods_of(workload, cluster), workloads.title(workload)
    failures = list(_failures(workload, len(pods), cluster))
    details = [*circumstances.queue(workload, cluster), *failures]
    if not pods:
        state = "is suspended" if workload["spec"].get("suspend") else "has no pods"
        text, reasons = (
            f"{name} {state}; this is what a new pod would find",
            _new(workload, cluster),
        )
        if cause := cause_of(failures):
            text = f"{name} has no pods: {cause}"
            reasons = [item for item in reasons if item.code not in REMARKS]
        elif cause := cause_of(reasons):
            text = f"{name} {state}, and a new one would not run: {cause}"
        return Finding(Code.PODS, text, {"pods": 0, "waiting": 0}, (*details, *reasons), cause)
    details += (explain_pod(pod, cluster) for pod in pods if terminating.is_overdue(pod, cluster))
    waiting = list(filter(workloads.is_held_up, pods))
    facts = {"pods": len(pods), "waiting": len(waiting)}
    groups = _groups(waiting, cluster, devices_only=False)
    count = len(waiting)
    text = f"{name}: {count or 'none'} of {_pods(len(pods))} {'are' if count > 1 else 'is'} pending"
    stuck = (item for group in groups for item in group.details if item.code is Code.ROLLOUT_HANGS)
    hang = next(stuck, None)
    if hang is None and not admission.is_manifest(workload):  # a quota may allow no new pod
        hang = hangs.hanging(workload, cluster)
    if hang:
        text, details, cause = f"{name}: {hang.summary}", [hang, *details], hang.summary
        groups = tuple(_apart_from(hang, group) for group in groups)
    elif cause := cause_of(failures):
        text = f"{name} has only {_pods(len(pods))}: {cause}"
    elif len(groups) == 1 and groups[0].code is Code.POD_PENDING and (cause := groups[0].summary):
        text += f": {cause}"
        groups = (replace(groups[0], text=_pending(groups[0].facts["pods"], "")),)
    return Finding(Code.PODS, text, facts, (*details, *groups), cause)


def _apart_from(hang: Finding, group: Finding) -> Finding:
    if hang not in group.details:
        return group
    details = tuple(item for item in group.details if item != hang)
    text = _pending(group.facts["pods"], cause_of(details))
    return replace(group, text=text, details=details, summary=cause_of(details))


def _new(workload: JSON, cluster: ClusterSnapshot) -> list[Finding]:
    """Explains a new pod; for a DaemonSet, those that would not fit on their nodes."""
    pod = workloads.new_pod(workload)
    if workload["kind"] == "StatefulSet":
        first = stateful_sets.ordinals(workload, 1).start
        pod = stateful_sets.with_volumes(pod, workload, first, cluster)
    admitted = admission.admit(pod, cluster).pod
    nodes = workloads.daemon_nodes(workload, cluster)
    wanted = max(workloads.wanted(workload, cluster), 1)
    with cluster.trial():
        placed = list(Replicas(admitted, cluster, nodes).placed()) if nodes else []
    lacking = sorted((nodes or set()) - {item.node for item in placed})
    replicated = advice.Replicated(admitted, (), wanted, cluster, nodes, running_before=len(placed))
    return list(replicated.checked(explain_new_pod(pod, cluster, lacking)))


def _failures(workload: JSON, pods: int, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """An Event outlives its cause, so it counts only while pods are missing."""
    conditions = (workload.get("status") or {}).get("conditions") or []
    said = [c.get("message") for c in conditions if (c["type"], c["status"]) == _REPLICA_FAILURE]
    is_over = has_condition(workload, "Complete") or has_condition(workload, "Failed")
    if not said and not is_over and not workload["spec"].get("suspend"):
        events = workloads.creation_failures(workload, cluster)
        if events and pods < workloads.wanted(workload, cluster):
            said = [events[-1].get("message")]
    for message in said:
        text = f"its controller cannot create pods: {quotas.in_short(str(message))}"
        yield Finding(Code.PODS_NOT_CREATED, text, {"message": message})


def _pods(count: int) -> str:
    return counted(count, "pod") if count else "no pod"


def _groups(
    pods: Sequence[JSON], cluster: ClusterSnapshot, *, devices_only: bool
) -> tuple[Finding, ...]:
    """Returns the explanation of one pod for each reason, with the names of all in ``pods``."""
    known: dict[str, tuple[Finding, object]] = {}
    first_messages: dict[str, str] = {}
    groups: dict[object, tuple[Finding, list[str]]] = {}
    nodes_of: dict[object, Counter[str]] = defaultdict(Counter)
    anti_affinities: list[tuple[JSON, JSON]] = []
    users: Counter[Key] = Counter()
    for pod in cluster.objects.get("Pod", {}).values():
        users.update((namespace_of(pod), name) for name in set(claim_names(pod).values()))
        if node_of(pod):
            anti_affinities += ((term, pod) for term in required_terms(pod, "podAntiAffinity"))
        nodes_of[workloads.owner_of(pod)][node_of(pod)] += 1
    for pod in pods:
        if devices_only and not workloads.uses_devices(pod):
            continue
        name, claims = (
            f"{namespace_of(pod)}/{pod['metadata']['name']}",
            [*claim_names(pod).values()],
        )
        own = [claim for claim in claims if _is_own((namespace_of(pod), claim), users, cluster)]
        shape = name if node_of(pod) else _shape(pod, claims, own, cluster)
        shape += str([applies(term, other, pod) for term, other in anti_affinities])
        shape += _replicas(pod, nodes_of)
        # Most explanations do not quote the scheduler, and hold whatever it has said.
        message = _without_own_names(str(condition_of(pod, "PodScheduled").get("message")), pod)
        if first_messages.setdefault(shape, message) != message:
            first, _ = known[shape]
            if _OF_SCHEDULER.intersection(circumstances.codes([first])):
                shape += message
        if shape not in known:
            found = _explained(pod, cluster)
            asked = [claim["spec"] for claim in _stored(pod, claims, cluster) if claim]
            known[shape] = found, json.dumps([asked, *_reasons(found, pod)], default=str)
        found, reasons = known[shape]
        if not (devices_only and found.code is Code.POD_STARTING):
            groups.setdefault(reasons, (found, []))[1].append(name)
    return tuple(
        replace(found, text=_for_all(found, names), facts={**found.facts, "pods": names})
        for found, names in sorted(groups.values(), key=lambda group: -len(group[1]))
    )


def _replicas(pod: JSON, nodes_of: dict[object, Counter[str]]) -> str:
    """Describes the pods of the same owner, since a change is tried on all of them."""
    if custom := custom_workloads.workload_of(pod):  # with all its roles
        return str(custom)
    owner = workloads.owner_of(pod)
    if not owner:
        return ""
    nodes = str(sorted(nodes_of[owner].items()))
    if any(nodes_of[owner]):  # those that run would give up their own devices
        return nodes + str(owner)
    return nodes


def _for_all(found: Finding, names: Sequence[str]) -> str:
    if found.code is Code.POD_PENDING:
        return _pending(names, found.summary)
    return found.text + (f"; likewise {listed(names[1:])}" if names[1:] else "")


def _pending(names: Sequence[str], cause: str) -> str:
    text = f"pods {listed(names)} are pending" if names[1:] else f"pod {names[0]} is pending"
    return f"{text}: {cause}" if cause else text


def _explained(pod: JSON, cluster: ClusterSnapshot) -> Finding:
    try:
        return explain_one(pod, cluster)
    except InvalidValue as error:
        name = f"pod {namespace_of(pod)}/{pod['metadata']['name']}"
        return Finding(Code.INVALID_REQUEST, f"{name} cannot be explained: {error}", {"pod": name})


def _stored(pod: JSON, claims: Sequence[str], cluster: ClusterSnapshot) -> list[JSON | None]:
    return [cluster.find("ResourceClaim", namespace_of(pod), name) for name in claims]


def _is_own(claim: Key, users: Counter[Key], cluster: ClusterSnapshot) -> bool:
    return users[claim] == 1 and cluster.find("ResourceClaim", *claim) is not None


def _without_claim_names(spec: JSON, names: Mapping[str, str], own: Sequence[str]) -> None:
    """Numbers the entries of ``resourceClaims``, and the claims that the pod alone has."""
    entries = spec.get("resourceClaims") or []
    numbers = {entry["name"]: number for number, entry in enumerate(entries)}
    spec["resourceClaims"] = []
    for entry in entries:
        claim = names.get(entry["name"])
        sources = {field: value for field, value in entry.items() if value and field != "name"}
        if claim in own:
            sources = dict.fromkeys(sources, own.index(claim))
        spec["resourceClaims"].append(sources)
    for container in (*spec.get("containers", ()), *spec.get("initContainers", ())):
        resources = container.get("resources") or {}
        used = [
            use | {"name": numbers.get(use.get("name"))} for use in resources.get("claims") or ()
        ]
        container["resources"] = resources | {"claims": used}


def _shape(pod: JSON, claims: Sequence[str], own: Sequence[str], cluster: ClusterSnapshot) -> str:
    """Returns a text that is the same for pods with the same explanation, such as replicas.

    ``own`` has those of the ``claims`` that exist, and that no other pod names.
    """
    found = _stored(pod, claims, cluster)
    parts = [
        c and (c["spec"], c.get("status"), "deletionTimestamp" in c["metadata"]) for c in found
    ]
    reduced = workloads.reduced_pod(pod)
    spec, metadata = reduced["spec"], reduced["metadata"]
    _without_claim_names(spec, claim_names(pod), own)
    mounted = volumes.of_pod(pod, cluster)  # each pod of a StatefulSet has its own
    spec["volumes"] = [len(mounted.unknown), mounted.selectors, mounted.obstacles]
    labels = metadata.get("labels") if _selects_pods(spec) else None
    made, owners = extended_claim_status(pod), metadata.get("ownerReferences") or []
    updaters = [owner["name"] for owner in owners if owner["kind"] in ("ReplicaSet", "StatefulSet")]
    namespace = namespace_of(pod)
    # Otherwise a template decides, or other pods share a claim.
    has_own_claims = len(own) == len(spec["resourceClaims"])
    if not updaters and has_own_claims and not _depends_on_namespace(pod, cluster):
        namespace = ""
    remarks = (
        *circumstances.autoscaler(pod, cluster),
        *circumstances.queue(pod, cluster),
        *omissions.of_pod(pod, cluster),
    )
    surroundings = [list(_reasons(remark, pod)) for remark in remarks]
    return json.dumps([namespace, spec, labels, made, parts, updaters, surroundings], default=str)


def _selects_pods(spec: JSON) -> bool:
    affinities = (spec.get("affinity") or {}).keys() - {"nodeAffinity"}
    return bool(affinities or spec.get("topologySpreadConstraints"))


def _depends_on_namespace(pod: JSON, cluster: ClusterSnapshot) -> bool:
    """Returns whether an equal pod with equal claims may fare otherwise in another namespace."""
    spec = pod["spec"]
    if admission.is_manifest(pod) or volume_claims(pod) or extended_claim_status(pod):
        return True
    if _selects_pods(spec) or spec.get("schedulingGates"):
        return True
    return any(cluster.names(kind, namespace_of(pod)) for kind in ("ResourceQuota", "LimitRange"))


def _reasons(finding: Finding, pod: JSON) -> Iterator[object]:
    """Yields what two pods have in common if they wait for the same reason."""
    facts = {} if finding.code in _OWN else finding.facts
    yield finding.code, {name: value for name, value in facts.items() if name not in _NAMES}
    if finding.code in _QUOTING:
        yield _without_own_names(finding.text, pod)
    for detail in finding.details:
        yield from _reasons(detail, pod)


def _without_own_names(text: str, pod: JSON) -> str:
    """Drops the names of the pod, its volumes, claims and Kueue Workload, so equal pods compare."""
    own = {f"{namespace_of(pod)}/{pod['metadata']['name']}", *volume_claims(pod)}
    own.update(claim_names(pod).values())
    words = re.findall(r"[\w./-]+", re.sub(r"Workload \S+ says", "", text))
    return " ".join(word for word in words if word.rstrip(".") not in own)

"""Explains what a pod waits for before it can use its devices.

A pod's claims are created from templates, allocated, reserved, bound (if a device has binding
conditions) and prepared on the node.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from dra_core.allocation.allocator.gates import DERIVED
from dra_core.allocation.allocator.node_selectors import matches_node
from dra_core.allocation.explaining import idle_nodes, pod_changes, shortages, timed_tolerations
from dra_core.allocation.explaining.explanation import explain_claims
from dra_core.allocation.explaining.trials import Trials
from dra_core.allocation.placement.feasible_nodes import SchedulingContext, scheduling_context
from dra_core.allocation.placement.nodes import missing_labels
from dra_core.allocation.reasons import REMARKS, Code, Finding, cause_of
from dra_core.cluster import refused_writes, terminating
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.control.eviction import pod_groups
from dra_core.errors import counted, listed
from dra_core.model.claims import Claim
from dra_core.pending import (
    dropped_fields,
    evicted_pods,
    kueue,
    lost_devices,
    not_modelled,
    other_factors,
    partial_view,
    troubles,
    unoffered_resources,
)
from dra_core.pending.binding import explain_binding
from dra_core.pending.starting import devices_of, explain_on_node, failed_container
from dra_core.wire import JSON
from dra_core.wire.pods import (
    all_claim_names,
    condition_of,
    has_ended,
    is_deleting,
    node_of,
    other_scheduler,
    phase_of,
    status_of,
    volume_claims,
)
from dra_core.workloads import admission, denied_claims, workloads
from dra_core.workloads.pod_claims import PodClaims, find_claim, pod_claims, unknown

#: What a scheduler says if it finds no devices.
_NO_DEVICES: Final = (
    "cannot allocate all claims", "timed out trying to allocate", "invalid resource pools",
    "CEL runtime error", "asks for all devices", "device(s) of class", "no devices satisfy",
)  # fmt: skip
_REASONS_SHOWN: Final = 3
#: Errors that end the scheduler's attempt for all nodes.
_EVERYWHERE: Final = (Code.SELECTOR_ERROR, Code.ALLOCATOR_ERROR, Code.INVALID_REQUEST)


def explain_pod(pod: JSON, cluster: ClusterSnapshot, *, planned: bool = False) -> Finding:
    """Explains why the pod does not run, or else lists its devices.

    A ``planned`` pod does not exist yet. Raises InvalidObject if one of its claims is malformed.
    """
    metadata = pod["metadata"]
    spec = pod["spec"]
    phase = phase_of(pod)
    exists = not planned and cluster.find("Pod", namespace_of(pod), metadata["name"]) is not None
    name = f"pod {metadata.get('namespace') or 'default'}/{metadata['name']}"
    if is_deleting(pod):
        return _explain_deleted(name, pod, cluster)
    if has_ended(pod):
        text = f"{name} has ended ({phase}){_why_ended(pod)}"
        if not partial_view.applies(cluster):
            text += "; its devices are free for other pods"
        return Finding(Code.POD_FINISHED, text, {"phase": phase})
    admitted = admission.admit(pod, cluster)
    planned = planned or bool(spec.get("schedulingGates"))
    claims = pod_claims(admitted.pod, cluster, planned=planned)
    if node_of(pod) and not admitted.refusals:
        return explain_on_node(name, claims, cluster)
    if admitted.refusals:
        details = list(admitted.refusals)
    else:
        denied = denied_claims.explain(pod, cluster) if exists else None
        details = _explain_unscheduled(claims, denied, cluster, exists=exists)
    if cause_of(details) and not admitted.refusals:
        details += admitted.changes
    details += other_factors.autoscaler(pod, cluster)
    details += not_modelled.of_pod(admitted.pod, cluster)
    # The scheduler's own message goes last.
    details.sort(key=lambda item: item.code in (Code.SCHEDULER, Code.NO_CLAIMS))
    if gates := [gate["name"] for gate in spec.get("schedulingGates") or []]:
        text = (
            f"{name} has scheduling gates: {', '.join(gates)}; it is not scheduled until they "
            "are removed"
        )
        obstacles = [d for d in details if d.code not in REMARKS]
        if obstacles:
            text += f", and it would not fit then either: {cause_of(obstacles)}"
        queued = kueue.admission(pod, cluster)
        unseen = [partial_view.unseen(cluster)] if partial_view.applies(cluster) else []
        return Finding(Code.POD_GATED, text, {"gates": gates}, (*queued, *obstacles, *unseen))
    cause = cause_of(details)
    text = f"{name} is pending: {cause}" if cause else f"{name} is pending"
    return Finding(Code.POD_PENDING, text, details=tuple(details), summary=cause)


def _why_ended(pod: JSON) -> str:
    """Returns the end of a sentence on why the pod has ended, or "".

    A pod that the kubelet rejects or evicts has the cause in its status, not in a container.
    """
    status = status_of(pod)
    text = ""
    if failure := failed_container(pod):
        text += f", since {failure}"
    if reported := [str(status[field]) for field in ("reason", "message") if status.get(field)]:
        text += f"; its status says: {': '.join(reported).strip().removesuffix('.')}"
    return text


def explain_new_pod(
    pod: JSON, cluster: ClusterSnapshot, nodes: Sequence[str] = ()
) -> list[Finding]:
    """Explains a pod that does not exist yet, as if it had no scheduling gates.

    For a DaemonSet, ``nodes`` are those that lack a pod.
    """
    pod = pod | {"spec": {k: v for k, v in pod["spec"].items() if k != "schedulingGates"}}

    def reasons(new_pod: JSON) -> list[Finding]:
        details = explain_pod(new_pod, cluster, planned=True).details
        return [item for item in details if item.code not in (Code.SCHEDULER, Code.NO_CLAIMS)]

    if not nodes:
        return reasons(pod)
    admitted = admission.admit(pod, cluster)
    if admitted.refusals:
        return reasons(pod)
    refused = pod_claims(admitted.pod, cluster, planned=True).context(cluster).refused
    # Nodes that refuse the pod for the same reason and have the same drivers are explained once.
    similar_nodes: dict[object, list[str]] = {}
    for name in nodes:
        pools = cluster.devices.pools_for(cluster.fleet().nodes[name])
        drivers = {pool.id[0] for pool in pools}
        similar_nodes.setdefault((refused.get(name), *drivers), []).append(name)
    largest_first = sorted(similar_nodes.values(), key=len, reverse=True)
    findings = []
    remarks = dict[str, Finding]()
    for names in largest_first[: 2 * _REASONS_SHOWN]:
        node_findings = reasons(workloads.pinned(pod, names))
        remarks |= {item.text: item for item in node_findings if item.code in REMARKS - {Code.FITS}}
        if cause := cause_of(node_findings):
            details = tuple(
                item for item in node_findings if item.code not in {*REMARKS, Code.NO_DEVICES}
            )
            facts = {"nodes": len(names), "names": names}
            findings.append(Finding(Code.NODE, f"on {listed(names)}: {cause}", facts, details))
    return [*findings, *remarks.values()]


def _explain_unscheduled(
    claims: PodClaims, denied: Finding | None, cluster: ClusterSnapshot, *, exists: bool
) -> list[Finding]:
    """Explains a pod without a node, and says what the user could not see.

    ``denied`` says that admission has denied one of its claims.
    """
    if denied and not claims.obstacles:
        findings = [denied, *_node_refusals(claims, cluster)]
    else:
        findings = _obstacles(claims, cluster, exists=exists)
    if not partial_view.applies(cluster):
        return findings
    findings = [item for item in findings if item.code is not Code.SCHEDULER]
    if not cause_of(findings):
        findings += partial_view.operator_report(claims.pod, cluster)
    findings.append(partial_view.unseen(cluster))
    quote = _quote_scheduler(claims.pod)
    if not any(quote in item.text for item in findings):
        findings.append(Finding(Code.SCHEDULER, quote))
    return findings


def _obstacles(claims: PodClaims, cluster: ClusterSnapshot, *, exists: bool) -> list[Finding]:
    """Returns what keeps a pod from getting a node: first quotas, then nodes and devices."""
    room = claims.quota_room(cluster, exists=exists)
    if room:
        allowed, refusal = room
        if not allowed and exists and not claims.made:
            return [refusal, *_node_refusals(claims, cluster)]
        if not allowed:
            return [refusal]
    if partial_view.lacks_devices(cluster):
        bindings = (explain_binding(claim, cluster) for claim in claims.allocated)
        return [*claims.obstacles, *claims.volumes.obstacles, *filter(None, bindings)]
    findings = list(_explain_placement(claims, cluster))
    if not cause_of(findings):
        exceeded = claims.quota_refusal_of_devices(cluster, exists=exists)
        if exceeded:
            return [exceeded]
        if timed_tolerations.has_tolerations([*claims.waiting, *claims.allocated]):
            return [*findings, *evicted_pods.explain(claims.waiting, claims.context(cluster))]
    if any(
        item.code not in (*REMARKS, Code.SLOW_SEARCH, Code.BINDING, Code.VOLUME)
        for item in findings
    ):
        findings += not_modelled.of_unschedulable(claims, cluster)
    if any(item.facts.get("topic") == "preemption" for item in findings):
        findings = [item for item in findings if item.code is not Code.NO_PREEMPTION]
    return findings


def _explain_deleted(name: str, pod: JSON, cluster: ClusterSnapshot) -> Finding:
    """Explains a pod that is being deleted or evicted."""
    code = Code.POD_DELETED
    removal = "deleted"
    condition = condition_of(pod, "DisruptionTarget")
    if condition.get("status") == "True":
        code = Code.POD_EVICTED
        removal = f"evicted: {condition.get('message') or condition.get('reason')}"
    finalizers = pod["metadata"].get("finalizers")
    if finalizers and (has_ended(pod) or not node_of(pod)):
        state = f"has ended ({phase_of(pod)})" if has_ended(pod) else "will not start"
        text = f"{name} {state}, but its finalizer {listed(finalizers)} keeps it; it was {removal}"
        return Finding(code, text, {"finalizers": finalizers})
    deleted = Finding(code, f"{name} is being {removal}")
    failures = tuple(replace(item, code=code) for item in troubles.of_pod(pod, cluster))
    if not terminating.is_overdue(pod, cluster):
        return replace(deleted, details=failures)
    facts = {"overdue": True, "drivers": sorted(terminating.drivers(pod, cluster))}
    details = (deleted, *failures) if deleted.code is Code.POD_EVICTED else failures
    return Finding(deleted.code, f"{name} {terminating.describe(pod, cluster)}", facts, details)


def _node_refusals(claims: PodClaims, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Yields why no node takes the pod, whatever its devices.

    The scheduler creates the claim for an extended resource only once it has found a node.
    """
    if cluster.nodes() and not claims.context(cluster, anywhere=True).nodes:
        yield from _explain_placement(claims, cluster)


def _explain_placement(claims: PodClaims, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Yields what keeps the pod off the nodes, or else what the scheduler says about it."""
    pod = claims.pod
    # First look at the nodes without regard to where the pod's allocated claims are.
    anywhere = claims.context_to_explain(cluster)
    if not anywhere.nodes and not cluster.nodes() and "Node" in cluster.unlisted:
        yield from claims.obstacles  # without Nodes and slices, no node is known
        yield from _explain_devices(claims.waiting, anywhere, cluster)
        return
    if not anywhere.nodes:
        yield from claims.volumes.obstacles
        if not claims.obstacles:
            anti_affinity = shortages.one_per_node(claims.waiting, anywhere)
            if anti_affinity:
                yield anti_affinity
                return
        yield _no_node(claims, anywhere, missing_labels(pod, cluster.nodes()))
        yield from other_factors.pauses(anywhere)
        yield from other_factors.device_plugins(pod, anywhere)
        yield from unoffered_resources.explain(pod, anywhere, cluster)
        return
    context = claims.context(cluster) if claims.allocated else anywhere
    findings = [*claims.obstacles]
    findings += filter(None, (_not_usable(claim, anywhere, cluster) for claim in claims.allocated))
    if not context.nodes:
        names = listed(claim.metadata.name for claim in claims.allocated)
        text = f"the devices of the claims {names} are on different nodes; use other claims"
        yield from findings or [Finding(Code.OTHER_NODES, text)]
        return
    if claims.waiting or context.backed or (claims.allocated and not findings):
        findings += _explain_devices(claims.waiting, context, cluster, blocked=bool(findings))
    yield from findings
    if any(item.code not in (Code.FITS, Code.SLOW_SEARCH) for item in findings):
        yield from other_factors.priority(pod, findings, cluster)
        if Code.NOT_SEARCHED in other_factors.codes(findings):
            yield Finding(Code.SCHEDULER, _quote_scheduler(pod))
    else:
        yield _scheduler_finding(pod, cluster, findings)


def _explain_devices(
    claims: Sequence[Claim],
    context: SchedulingContext,
    cluster: ClusterSnapshot,
    *,
    blocked: bool = False,
) -> Iterator[Finding]:
    """Explains the claims, and adds findings on drivers and nodes. The main cause comes first.

    ``blocked`` says that something else already keeps the pod from being scheduled.
    """
    if claims and not cluster.whole and not cluster.knows("DeviceClass"):
        yield unknown("DeviceClass", "devices cannot be matched to the request")
        return
    knows_slices = cluster.whole or cluster.knows("ResourceSlice")
    findings = explain_claims(claims, context, blocked=blocked, knows_slices=knows_slices)
    if all(item.code in (Code.FITS, Code.SLOW_SEARCH) for item in findings):
        yield from findings
        return
    plugins = [*other_factors.device_plugins(context.pod, context)] if context.pod else []
    # Omit "no devices" for a resource that a device plugin offers: a DeviceClass can exist for it
    # although no DRA driver is meant to run.
    plugin_resources = [plugin.facts["resource"] for plugin in plugins]
    request_findings = [
        item
        for item in findings
        if item.code is not Code.NO_DEVICES or item.facts["request"] not in plugin_resources
    ]
    driver_findings = [
        *other_factors.rejected_devices(findings, context, cluster),
        *other_factors.stopped_drivers(findings, context, cluster),
    ]
    troubled_nodes = {node for item in driver_findings for node in item.facts["nodes"]}
    idle = idle_nodes.find(claims, context, troubled_nodes)
    # The ONE_PER_NODE finding already says that only some nodes have the devices.
    others = () if findings[0].code is Code.ONE_PER_NODE else idle.others
    claim_findings = [item for item in findings if item.facts.get("request") not in context.backed]
    if idle.suspect and not any(map(_holds_on_any_node, findings)):
        ordered = [*idle.suspect, *driver_findings, *plugins, *request_findings, *others]
    elif cause_of(claim_findings):
        # A claim's problem comes first: it also applies where a device plugin has room.
        ordered = [*request_findings, *idle.suspect, *others, *driver_findings, *plugins]
    else:
        ordered = [*plugins, *request_findings, *idle.suspect, *others, *driver_findings]
    ordered = lost_devices.before_advice(ordered, claims, context, cluster)
    for trace in dropped_fields.traces(claims, cluster):
        # The first finding is shown as the cause. A dropped field goes there only if it is
        # derivedAttributes, and a constraint is unmet.
        if trace.facts["gate"] == DERIVED and Code.CONSTRAINT in other_factors.codes(findings):
            ordered.insert(0, trace)
        else:
            ordered.append(trace)
    yield from ordered
    yield from other_factors.pauses(context)


def _holds_on_any_node(finding: Finding) -> bool:
    """Returns whether the pod would not fit on a further node like those that have devices."""
    return finding.code in _EVERYWHERE or "mostOnOneNode" in finding.facts


def _quote_scheduler(pod: JSON) -> str:
    """Quotes the scheduler's message in the pod's PodScheduled condition."""
    name = other_scheduler(pod)
    scheduler = f"scheduler {name}" if name else "the scheduler"
    if message := condition_of(pod, "PodScheduled").get("message"):
        return f"{scheduler} says: {message}"
    doubt = "; does it run, and does it support DRA?" if name else ""
    return f"{scheduler} has not reported a reason{doubt}"


def _scheduler_finding(pod: JSON, cluster: ClusterSnapshot, devices: Sequence[Finding]) -> Finding:
    """Quotes the scheduler about a pod for which we have found no obstacle.

    ``devices`` are the findings on the pod's devices. There are none if it has no claims.
    """
    quote = _quote_scheduler(pod)
    if not devices:
        return Finding(Code.NO_CLAIMS, f"the pod uses no ResourceClaim; {quote}")
    if devices[-1].code is Code.SLOW_SEARCH:
        return Finding(Code.SCHEDULER, quote)
    volumes = volume_claims(pod)
    if "volume" in str(condition_of(pod, "PodScheduled").get("message")).lower():
        summary = _volume_problem(quote, volumes)
        return Finding(Code.VOLUME, quote, {"volumes": volumes}, summary=summary)
    if other_scheduler(pod):
        return Finding(Code.SCHEDULER, quote)
    if not any(text in quote for text in _NO_DEVICES):
        return Finding(Code.SCHEDULER, f"devices do not block scheduling; {quote}")
    doubt = "it may not have tried again yet, or have a feature gate off (--feature-gates)"
    if not cluster.knows("DeviceTaintRule"):
        doubt = "DeviceTaintRules are not known here, and one may taint these devices"
    return Finding(Code.SCHEDULER, f"but {quote.rstrip('. ')}; {doubt}")


def _volume_problem(message: str, volumes: Sequence[str]) -> str:
    """Summarizes the scheduler's message about a volume."""
    if match := re.search(r'persistentvolumeclaim "(\S+)" (not found|is being deleted)', message):
        problem = "does not exist; create it" if match[2] == "not found" else match[2]
        return f"PersistentVolumeClaim {match[1]} {problem}"
    volume = f"its volume {listed(volumes)}" if volumes else "a volume"
    if "unbound immediate" in message:
        return f"{volume} is not bound"
    return f"{volume} keeps it off the nodes that have its devices"


def _no_node(claims: PodClaims, context: SchedulingContext, labels: Iterable[str]) -> Finding:
    """Explains a pod that no node can run, by the most common reasons.

    Each reason gets the first change to the pod that would make it fit one of those nodes, if any.
    ``labels`` are messages about the labels in the pod's nodeSelector that no node has.
    """
    trials = Trials(claims.waiting, replace(context, allocated=claims.allocated))
    with_devices = set(context.devices.node_names())
    details = []
    for reason, count in Counter(context.refused.values()).most_common(_REASONS_SHOWN):
        nodes = [name for name, why in context.refused.items() if why == reason]
        nodes.sort(key=lambda name: name not in with_devices)
        edits = (pod_changes.for_node(context, name) for name in nodes[:10])
        tried = (
            trials.tried(node_edits) for node_edits in edits if node_edits and not claims.obstacles
        )
        text = f"{count} of {counted(len(context.refused), 'node')}: {reason}"
        suggestions = (
            *pod_changes.largest_users(context, nodes[0]),
            *next(filter(None, tried), ()),
        )
        details.append(Finding(Code.NODE, text, {"nodes": count, "reason": reason}, suggestions))
    reasons = "; ".join(item.facts["reason"] for item in details)
    subject = "its node cannot" if context.pinned else "no node can"
    summary = f"{subject} take the pod ({reasons})" if context.refused else ""
    details += [Finding(Code.NODE, text) for text in labels]
    text = "no node can run the pod, whatever devices it gets"
    if not context.refused:
        text = "there are no nodes"
    return Finding(Code.NO_NODE, text, details=tuple(details), summary=summary)


def _not_usable(
    claim: Claim, context: SchedulingContext, cluster: ClusterSnapshot
) -> Finding | None:
    """Returns why the pod cannot use an allocated claim yet, or None if it can."""
    name = claim.metadata.name
    selector = claim.allocation and claim.allocation.node_selector
    if not selector or any(matches_node(selector, node) for node in context.nodes.values()):
        return explain_binding(claim, cluster)
    reasons = [
        f"{node}: {why}"
        for node, why in context.refused.items()
        if matches_node(selector, context.fleet.nodes[node])
    ]
    if not reasons and context.fleet.known:
        names = [v for term in selector.terms for item in term.match_fields for v in item.values]
        consumers = claim.status.reserved_for if claim.status else ()
        users = [user.name for user in consumers]
        if groups := pod_groups(consumers):
            to_delete = f"PodGroup {listed(groups)} and its pods"
        elif users:
            noun = "pods" if len(users) > 1 else "pod"
            to_delete = f"{noun} {listed(users, 10)}"
        else:
            to_delete = "the claim"
        deleted_node = f"node {names[0]}" if names else "a node"
        text = (
            f"claim {name} is allocated on {deleted_node}, which no longer exists; to release it, "
            f"delete {to_delete}"
        )
        return Finding(Code.NODE_DELETED, text, {"claim": name, "users": users})
    text = f"claim {name} is allocated on a node where the pod cannot run"
    if reasons:
        text += f" ({'; '.join(reasons[:_REASONS_SHOWN])})"
    return Finding(Code.OTHER_NODES, text, {"claim": name})


def explain_claim(
    claim: JSON,
    cluster: ClusterSnapshot,
    explain: Callable[[JSON, ClusterSnapshot], Finding] = explain_pod,
) -> Finding:
    """Explains why the claim is not allocated, or else lists its devices and pods.

    ``explain`` is called for the first pod that waits for the claim. Raises InvalidObject if the
    claim is malformed.
    """
    namespace = claim["metadata"].get("namespace") or "default"
    name = claim["metadata"]["name"]
    decoded = find_claim(namespace, name, cluster)
    if isinstance(decoded, Finding):
        return decoded
    users = cluster.pods_of_claim(f"{namespace}/{name}")
    waiting = [pod for pod in _pods_of(decoded, namespace, cluster) if pod not in users]
    title = f"claim {namespace}/{name}"
    if decoded.results is not None:
        lacking = explain_binding(decoded, cluster) or refused_writes.missing_data(decoded, cluster)
        details: Sequence[Finding] = [*filter(None, [lacking]), devices_of(decoded)]
        ended = cluster.ended_users(f"{namespace}/{name}")
        marked = [f"{user} (ended)" if user in ended else user for user in users]
        usage = f" and in use by pod {', '.join(marked)}" if users else ", but no pod uses it"
        if left_over := cluster.devices.left_over(f"{namespace}/{name}"):
            usage = ", but no pod uses it"
            details = [*details, Finding(Code.CLAIM_LEFT_OVER, left_over)]
        if groups := cluster.groups_of_claim(f"{namespace}/{name}"):
            usage += f"; PodGroup {listed(groups)} holds it"
        if waiting:
            usage += f"; waiting: pod {', '.join(waiting)}"
        return Finding(Code.ALLOCATED, f"{title} is allocated{usage}", details=tuple(details))
    if waiting:
        text = f"{title} is not allocated; pod {waiting[0]} waits for it"
        pod = cluster.objects["Pod"][namespace, waiting[0]]
        reasons = explain(pod, cluster).details
        if not partial_view.applies(cluster):
            reasons = tuple(item for item in reasons if item.code is not Code.SCHEDULER)
        return Finding(Code.CLAIM_PENDING, text, {"pods": waiting}, reasons)
    text = f"{title} is not allocated, because no pod uses it"
    return Finding(Code.CLAIM_UNUSED, text, details=tuple(_explain_unused(decoded, cluster)))


def _explain_unused(claim: Claim, cluster: ClusterSnapshot) -> list[Finding]:
    """Says what the first pod of a claim would find."""
    findings: list[Finding] = []
    if not partial_view.lacks_devices(cluster):
        context = scheduling_context(None, (), cluster.fleet(), cluster.devices, cluster.classes)
        findings += _explain_devices([claim], context, cluster)
        if not cause_of(findings):
            findings += evicted_pods.explain([claim], context)
    if partial_view.applies(cluster):
        findings.append(partial_view.unseen(cluster))
    return findings


def _pods_of(claim: Claim, namespace: str, cluster: ClusterSnapshot) -> list[str]:
    """Returns the names of pods that refer to the claim and have not ended."""
    return [
        name
        for name, pod in cluster.in_namespace("Pod", namespace).items()
        if not has_ended(pod)
        and claim.metadata.name in all_claim_names(cluster.with_owned_claims(pod))
    ]

"""Explains what a pod waits for before it can use its devices.

A pod's claims are created from templates, allocated, reserved, bound (if a device has binding
conditions) and prepared on the node.
"""

from __future__ import annotations

import difflib
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from dra_core.allocation.allocator.node_selectors import matches_node, unknown_node
from dra_core.allocation.explaining import pod_changes
from dra_core.allocation.explaining.explanation import explain_claims
from dra_core.allocation.explaining.trials import Trials
from dra_core.allocation.placement.extended_resources import dropped_name
from dra_core.allocation.placement.nodes import allocatable_of, missing_labels, requests
from dra_core.allocation.placement.places import Places, places_for
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import circumstances, health
from dra_core.cluster.former_plugins import blocked_by_former_plugin
from dra_core.cluster.pod_claims import PodClaims, find_claim, pod_claims, unknown
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.binding import binding_state
from dra_core.errors import counted, listed
from dra_core.model.claims import AllocationResult, Claim
from dra_core.wire import JSON
from dra_core.wire.pods import claim_names, condition_of, has_ended, is_deleting, node_of, phase_of

#: What a scheduler says if it finds no devices.
_NO_DEVICES: Final = (
    "cannot allocate all claims", "timed out trying to allocate", "invalid resource pools",
    "CEL runtime error", "asks for all devices", "device(s) of class", "no devices satisfy",
)  # fmt: skip
_REASONS: Final = 3


def explain_pod(pod: JSON, cluster: ClusterSnapshot, *, planned: bool = False) -> Finding:
    """Explains why the pod does not run, or else lists its devices.

    A ``planned`` pod does not exist yet. Raises InvalidObject if one of its claims is malformed.
    """
    metadata, spec, phase = pod["metadata"], pod["spec"], phase_of(pod)
    name = f"pod {metadata.get('namespace') or 'default'}/{metadata['name']}"
    if is_deleting(pod):
        return _deleted(name, pod)
    if has_ended(pod):
        text = f"{name} has ended ({phase}); its devices are free for other pods"
        return Finding(Code.POD_FINISHED, text, {"phase": phase})
    claims = pod_claims(pod, cluster, planned=planned or bool(spec.get("schedulingGates")))
    if node_of(pod):
        return _on_node(name, claims, cluster)
    details = [*_pending(claims, cluster), *circumstances.autoscaler(pod, cluster)]
    if gates := [gate["name"] for gate in spec.get("schedulingGates") or []]:
        text = (
            f"{name} has scheduling gates: {', '.join(gates)}; it is not scheduled until they "
            "are removed"
        )
        later = [d for d in details if d.code not in (Code.FITS, Code.SCHEDULER, Code.NO_CLAIMS)]
        text += ", and as things are it would not fit then either" if later else ""
        queued = circumstances.queue(pod, cluster)
        return Finding(Code.POD_GATED, text, {"gates": gates}, (*queued, *later))
    return Finding(Code.POD_PENDING, f"{name} is pending", details=tuple(details))


def _deleted(name: str, pod: JSON) -> Finding:
    condition = condition_of(pod, "DisruptionTarget")
    if condition.get("status") == "True":
        text = f"{name} is being evicted: {condition.get('message') or condition.get('reason')}"
        return Finding(Code.POD_EVICTED, text)
    return Finding(Code.POD_DELETED, f"{name} is being deleted")


def _on_node(name: str, wanted: PodClaims, cluster: ClusterSnapshot) -> Finding:
    pod, claims = wanted.pod, wanted.allocated
    node = pod["spec"]["nodeName"]
    devices = tuple(map(_allocated, claims))
    if cluster.knows_nodes and not cluster.find("Node", "default", node):
        text = f"{name} is on {node}, but that node does not exist; delete the pod"
        return Finding(Code.NODE_DELETED, text, {"node": node}, devices)
    if blocked := blocked_by_former_plugin(pod, cluster):
        text = f"{name} cannot start a container: {blocked}"
        return Finding(Code.FORMER_PLUGIN, text, {"node": node}, devices)
    faults = tuple(
        Finding(Code.DEVICE_UNHEALTHY, f"the kubelet reports {item.subject} as {item.state}")
        for item in health.of_pod(pod, cluster)
    )
    devices += faults
    if phase_of(pod) == "Running":
        text = f"{name} runs on {node}"
        if faults:
            text += ", but a device is unhealthy"
        return Finding(Code.POD_RUNNING, text, {"node": node}, devices)
    if obstacles := tuple(_not_scheduled(wanted, cluster)):
        text = f"{name} is on {node}, but cannot start"
        return Finding(Code.POD_BLOCKED, text, {"node": node}, obstacles)
    scheduling = ("Scheduled", "FailedScheduling")
    events = [event for event in cluster.events(pod) if event.get("reason") not in scheduling]
    latest = ""
    if events:
        reason, message = events[-1].get("reason"), events[-1].get("message")
        if reason == "FailedPrepareDynamicResources":
            text = f"{name} is on {node}, but its devices are not prepared: {message}"
            advice = _advice(str(message), node, claims, cluster)
            return Finding(Code.PREPARE_FAILED, text, {"node": node}, (*devices, *advice))
        latest = f"; last Event: {reason}: {message}"
    text = f"{name} is starting on {node}{latest}"
    return Finding(Code.POD_STARTING, text, {"node": node}, devices)


def _not_scheduled(claims: PodClaims, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Yields claim problems that arise if a pod got its node from something that ignores claims."""
    spec = claims.pod["spec"]
    name = spec["nodeName"]
    node = cluster.find("Node", "default", name) or unknown_node(name)
    fix = f"replace nodeName with nodeSelector: {{kubernetes.io/hostname: {name}}}"
    why, other = (
        f"only the scheduler allocates them; {fix}",
        "remove nodeName, or use another claim",
    )
    scheduler = spec.get("schedulerName") or "default-scheduler"
    was_scheduled = any(event.get("reason") == "Scheduled" for event in cluster.events(claims.pod))
    if was_scheduled or scheduler != "default-scheduler":
        why = other = (
            f"scheduler {scheduler} bound the pod without regard to its claims, so it does not "
            "support DRA or has it turned off; enable it there, or use another schedulerName"
        )
    for found in claims.obstacles:
        if cluster.whole and found.code is not Code.CLAIM_DELETED:
            yield found
    for claim in (*claims.waiting, *claims.allocated):
        allocation = claim.allocation
        title, facts = f"claim {claim.metadata.name}", {"claim": claim.metadata.name}
        if allocation is None:
            yield Finding(Code.NOT_ALLOCATED, f"{title} has no devices: {why}", facts)
        elif allocation.node_selector and not matches_node(allocation.node_selector, node):
            yield Finding(Code.OTHER_NODES, f"{title} is allocated on another node; {other}", facts)


def _advice(
    message: str, node: str, claims: Sequence[Claim], cluster: ClusterSnapshot
) -> Iterator[Finding]:
    drivers = sorted({result.driver for claim in claims for result in claim.results or ()})
    # A driver that has crashed is still registered: the kubelet fails to connect to its socket.
    dialed = message.partition("dial unix ")[2]
    missing = [
        driver
        for driver in drivers
        if f"driver {driver} is not registered" in message or f"/{driver}/" in dialed
    ]
    if not missing:
        text = f"the kubelet retries; see the log of the DRA driver on {node}"
        yield Finding(Code.ADVICE, text)
        return
    text = f"driver {missing[0]} does not run on {node}; if it stays so, ask an administrator"
    yield Finding(Code.DRIVER_MISSING, text, {"driver": missing[0]})
    wanted = [request for claim in claims for request in claim.spec.devices.requests]
    used = {o.device_class_name for r in wanted for o in (r.exactly, *r.first_available) if o}
    if others := difflib.get_close_matches(missing[0], cluster.classes.keys() - used, cutoff=0):
        text = (
            "or recreate the claim or its template, and the pod, with another deviceClassName "
            f"than {', '.join(sorted(used))} (not tried): {', '.join(others)}"
        )
        yield Finding(Code.ADVICE, text, {"classes": others})


def _pending(claims: PodClaims, cluster: ClusterSnapshot) -> Iterator[Finding]:
    pod, anywhere = claims.pod, claims.places(cluster, anywhere=True)
    if not anywhere.nodes:
        yield _no_node(claims, anywhere, missing_labels(pod, cluster.nodes()))
        yield from circumstances.device_plugins(pod, anywhere)
        yield from _unknown_resources(pod, anywhere, cluster)
        return
    places = claims.places(cluster) if claims.allocated else anywhere
    found = [*claims.obstacles]
    found += filter(None, (_not_usable(claim, anywhere) for claim in claims.allocated))
    if not places.nodes:
        names = listed(claim.metadata.name for claim in claims.allocated)
        text = f"the devices of the claims {names} are on different nodes; use other claims"
        yield from found or [Finding(Code.OTHER_NODES, text)]
        return
    if claims.waiting or places.backed or (claims.allocated and not found):
        found += _devices(claims.waiting, places, cluster, blocked=bool(found))
    yield from found
    if any(item.code not in (Code.FITS, Code.SLOW_SEARCH) for item in found):
        yield from circumstances.priority(pod, found)
        if Code.NOT_SEARCHED in circumstances.codes(found):
            yield Finding(Code.SCHEDULER, _said(pod))
    else:
        yield _scheduler(pod, cluster, found)


def _devices(
    claims: Sequence[Claim], places: Places, cluster: ClusterSnapshot, *, blocked: bool = False
) -> Iterator[Finding]:
    """Yields what :func:`explain_claims` finds, as far as the objects that are known tell it."""
    if claims and not cluster.whole and not cluster.knows("DeviceClass"):
        yield unknown("DeviceClass", "it cannot be told which devices fit")
        return
    knows_slices = cluster.whole or cluster.knows("ResourceSlice")
    found = explain_claims(claims, places, blocked=blocked, knows_slices=knows_slices)
    fits = all(item.code in (Code.FITS, Code.SLOW_SEARCH) for item in found)
    plugins = [] if fits or not places.pod else [*circumstances.device_plugins(places.pod, places)]
    yield from plugins
    # For these there is a class, but no DRA driver is meant to run.
    of_plugins = [plugin.facts["resource"] for plugin in plugins]
    for item in found:
        if item.code is not Code.NO_DEVICES or item.facts["request"] not in of_plugins:
            yield item
    if not fits:
        yield from circumstances.rejected_devices(found, cluster)


def _unknown_resources(pod: JSON, places: Places, cluster: ClusterSnapshot) -> Iterator[Finding]:
    known = set(places.backed)
    known.update(*map(allocatable_of, cluster.nodes()))
    known.update(item.spec.extended_resource_name or "" for item in cluster.classes.values())
    for name in sorted(name for name in requests(pod).keys() - known if "/" in name):
        if found := dropped_name(
            name, pod, cluster.classes, drops=cluster.drops_extended_resources
        ):
            yield found
            continue
        if not cluster.whole and not cluster.knows("DeviceClass"):
            yield unknown("DeviceClass", f"it cannot be told whether one provides {name}")
            continue
        near = difflib.get_close_matches(name, known, 1, cutoff=0.85)
        hint = f"did you mean {near[0]}?" if near else "create such a class"
        text = f"no DeviceClass has extendedResourceName {name}, and no device plugin offers it"
        yield Finding(Code.CLASS_MISSING, f"{text}; {hint}", {"resource": name})


def _said(pod: JSON) -> str:
    name = pod["spec"].get("schedulerName") or "default-scheduler"
    who = "the scheduler" if name == "default-scheduler" else f"scheduler {name}"
    if said := condition_of(pod, "PodScheduled").get("message"):
        return f"{who} says: {said}"
    doubt = "" if name == "default-scheduler" else "; does it run, and does it support DRA?"
    return f"{who} has not reported a reason{doubt}"


def _scheduler(pod: JSON, cluster: ClusterSnapshot, devices: Sequence[Finding]) -> Finding:
    said = _said(pod)
    if not devices:
        return Finding(Code.NO_CLAIMS, f"the pod uses no ResourceClaim; {said}")
    if devices[-1].code is Code.SLOW_SEARCH:
        return Finding(Code.SCHEDULER, said)
    if not any(text in said for text in _NO_DEVICES):
        return Finding(Code.SCHEDULER, f"devices do not block scheduling; {said}")
    doubt = "it may not have tried again yet, or have a feature gate off (--feature-gates)"
    if not cluster.knows("DeviceTaintRule"):
        doubt = "DeviceTaintRules are not known here, and one may taint these devices"
    return Finding(Code.SCHEDULER, f"but {said.rstrip('. ')}; {doubt}")


def _no_node(claims: PodClaims, places: Places, labels: Iterable[str]) -> Finding:
    trials = Trials(claims.waiting, replace(places, allocated=claims.allocated))
    with_devices = set(places.devices.node_names())
    details = []
    for reason, count in Counter(places.refused.values()).most_common(_REASONS):
        nodes = [name for name, why in places.refused.items() if why == reason]
        nodes.sort(key=lambda name: name not in with_devices)
        edits = (pod_changes.for_node(places, name) for name in nodes[:10])
        tried = (trials.tried(found) for found in edits if found and not claims.obstacles)
        text = f"{count} of {counted(len(places.refused), 'node')}: {reason}"
        more = (*pod_changes.largest_users(places, nodes[0]), *next(filter(None, tried), ()))
        details.append(Finding(Code.NODE, text, {"nodes": count}, more))
    details += [Finding(Code.NODE, text) for text in labels]
    text = "no node can run the pod, whatever devices it gets"
    text = text if places.refused else "there are no nodes"
    return Finding(Code.NO_NODE, text, details=tuple(details))


def _not_usable(claim: Claim, places: Places) -> Finding | None:
    """Returns why the pod cannot use an allocated claim yet, or None if it can."""
    name, selector = claim.metadata.name, claim.allocation and claim.allocation.node_selector
    if not selector or any(matches_node(selector, node) for node in places.nodes.values()):
        return _binding(claim)
    reasons = [
        f"{node}: {why}"
        for node, why in places.refused.items()
        if matches_node(selector, places.fleet.nodes[node])
    ]
    if not reasons and places.fleet.known:
        names = [v for term in selector.terms for item in term.match_fields for v in item.values]
        text = (
            f"claim {name} is allocated on {f'node {names[0]}' if names else 'a node'}, which no "
            "longer exists; delete the pods that use the claim, or the claim"
        )
        return Finding(Code.NODE_DELETED, text, {"claim": name})
    text = f"claim {name} is allocated on a node where the pod cannot run"
    text += f" ({'; '.join(reasons[:_REASONS])})" if reasons else ""
    return Finding(Code.OTHER_NODES, text, {"claim": name})


def _binding(claim: Claim) -> Finding | None:
    for result in claim.results or ():
        missing, failed = binding_state(claim, result)
        device = f"claim {claim.metadata.name}: device {result.device_id}"
        facts = {"claim": claim.metadata.name, "device": str(result.device_id)}
        if failed:
            text = f"{device} cannot be attached: {failed.type}: {failed.message or failed.reason}"
            return Finding(Code.BINDING_FAILED, text, facts)
        if missing:
            text = (
                f"{device} is allocated, and the pod waits until it is attached: the controller of "
                f"{result.driver} has to set the condition {', '.join(missing)}"
            )
            return Finding(Code.BINDING, text, facts | {"conditions": list(missing)})
    return None


def _allocated(claim: Claim) -> Finding:
    results = claim.results or ()
    text = ", ".join(f"{result.request} {_device(result)}" for result in results) or "no devices"
    facts = {"claim": claim.metadata.name, "devices": [str(r.device_id) for r in results]}
    return Finding(Code.ALLOCATED, f"claim {claim.metadata.name}: {text}", facts)


def _device(result: AllocationResult) -> str:
    amounts = ", ".join(f"{name} {amount}" for name, amount in result.consumed_capacity.items())
    return f"{result.device_id}{f' ({amounts})' if amounts else ''}"


def explain_claim(claim: JSON, cluster: ClusterSnapshot) -> Finding:
    """Explains why the claim is not allocated, or else lists its devices and pods.

    Raises InvalidObject if the claim is malformed.
    """
    namespace, name = claim["metadata"].get("namespace") or "default", claim["metadata"]["name"]
    found = find_claim(namespace, name, cluster)
    if isinstance(found, Finding):
        return found
    users = [user.name for user in found.status.reserved_for] if found.status else []
    waiting = [pod for pod in _pods_of(found, namespace, cluster) if pod not in users]
    whole = f"claim {namespace}/{name}"
    if found.results is not None:
        details: Sequence[Finding] = [*filter(None, [_binding(found)]), _allocated(found)]
        by = f" and in use by pod {', '.join(users)}" if users else ", but no pod uses it"
        if left_over := cluster.devices.left_over(f"{namespace}/{name}"):
            by, details = (
                ", but no pod uses it",
                [*details, Finding(Code.CLAIM_LEFT_OVER, left_over)],
            )
        by += f"; waiting: pod {', '.join(waiting)}" if waiting else ""
        return Finding(Code.ALLOCATED, f"{whole} is allocated{by}", details=tuple(details))
    if waiting:
        text = f"{whole} is not allocated; pod {waiting[0]} waits for it"
        pod = cluster.objects["Pod"][namespace, waiting[0]]
        reasons = (d for d in explain_pod(pod, cluster).details if d.code is not Code.SCHEDULER)
        return Finding(Code.CLAIM_PENDING, text, {"pods": waiting}, tuple(reasons))
    places = places_for(None, (), cluster.fleet(), cluster.devices, cluster.classes)
    findings = tuple(_devices([found], places, cluster))
    text = f"{whole} is not allocated, because no pod uses it"
    return Finding(Code.CLAIM_UNUSED, text, details=findings)


def _pods_of(claim: Claim, namespace: str, cluster: ClusterSnapshot) -> list[str]:
    """Returns the names of pods that refer to the claim and have not ended."""
    return [
        name
        for (space, name), pod in cluster.objects.get("Pod", {}).items()
        if space == namespace
        and not has_ended(pod)
        and claim.metadata.name in claim_names(pod).values()
    ]

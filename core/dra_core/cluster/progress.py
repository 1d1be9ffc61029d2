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

from dra_core.allocation.explanation import explain_claims
from dra_core.allocation.extended_resources import dropped_name, request_mappings
from dra_core.allocation.node_resources import replaces_requests
from dra_core.allocation.nodes import (
    allocatable_of,
    check_node,
    matches_node,
    missing_labels,
    requests,
    unknown_node,
)
from dra_core.allocation.places import Places
from dra_core.allocation.reasons import Code, Finding, Unschedulable
from dra_core.cluster import health
from dra_core.cluster.former_plugins import blocked_by_former_plugin
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.binding import binding_state
from dra_core.model.claims import PODS_MAX, AllocationResult, Claim
from dra_core.wire import JSON, claim_from_json, to_v1

_REASONS: Final = 3


def explain_pod(pod: JSON, cluster: ClusterSnapshot) -> Finding:
    """Explains why the pod does not run, or else lists its devices.

    Raises InvalidObject if one of the pod's claims is malformed.
    """
    metadata, spec, status = pod["metadata"], pod["spec"], pod.get("status") or {}
    name = f"pod {metadata.get('namespace') or 'default'}/{metadata['name']}"
    phase = status.get("phase") or "Pending"
    if "deletionTimestamp" in metadata:
        return _deleted(name, status)
    if phase in ("Succeeded", "Failed"):
        text = f"{name} has ended ({phase}); its devices are free for other pods"
        return Finding(Code.POD_FINISHED, text, {"phase": phase})
    if spec.get("nodeName"):
        return _on_node(name, pod, cluster)
    if gates := [gate["name"] for gate in spec.get("schedulingGates") or []]:
        text = (
            f"{name} has scheduling gates: {', '.join(gates)}; it is not scheduled until they "
            "are removed"
        )
        return Finding(Code.POD_GATED, text, {"gates": gates})
    details = tuple(_pending(pod, cluster))
    return Finding(Code.POD_PENDING, f"{name} is pending", details=details)


def _deleted(name: str, status: JSON) -> Finding:
    for condition in status.get("conditions") or []:
        if condition.get("type") == "DisruptionTarget" and condition.get("status") == "True":
            text = f"{name} is being evicted: {condition.get('message') or condition.get('reason')}"
            return Finding(Code.POD_EVICTED, text)
    return Finding(Code.POD_DELETED, f"{name} is being deleted")


def _on_node(name: str, pod: JSON, cluster: ClusterSnapshot) -> Finding:
    node = pod["spec"]["nodeName"]
    claims = [c for c in _claims(pod, cluster) if isinstance(c, Claim) and c.results is not None]
    devices = tuple(map(_allocated, claims))
    if blocked := blocked_by_former_plugin(pod, cluster):
        text = f"{name} cannot start a container: {blocked}"
        return Finding(Code.FORMER_PLUGIN, text, {"node": node}, devices)
    faults = tuple(
        Finding(Code.DEVICE_UNHEALTHY, f"the kubelet reports {item.subject} as {item.state}")
        for item in health.of_pod(pod, cluster)
    )
    devices += faults
    if (pod.get("status") or {}).get("phase") == "Running":
        text = f"{name} runs on {node}" + ", but a device is unhealthy" * bool(faults)
        return Finding(Code.POD_RUNNING, text, {"node": node}, devices)
    if obstacles := tuple(_not_scheduled(pod, cluster)):
        text = f"{name} is on {node}, but cannot start"
        return Finding(Code.POD_BLOCKED, text, {"node": node}, obstacles)
    scheduling = ("Scheduled", "FailedScheduling")
    events = [event for event in _events(pod, cluster) if event.get("reason") not in scheduling]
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


def _not_scheduled(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Yields claim problems that arise if a pod sets ``nodeName`` and so skips the scheduler."""
    name = pod["spec"]["nodeName"]
    node = cluster.find("Node", "default", name) or unknown_node(name)
    fix = f"replace nodeName with nodeSelector: {{kubernetes.io/hostname: {name}}}"
    # Without the containers: a device plugin may serve their extended resources.
    spec = {"containers": [], "resourceClaims": pod["spec"].get("resourceClaims")}
    for claim in _claims({**pod, "spec": spec}, cluster):
        if isinstance(claim, Finding):
            if cluster.whole and claim.code is not Code.CLAIM_DELETED:
                yield claim
            continue
        allocation = claim.allocation
        title, facts = f"claim {claim.metadata.name}", {"claim": claim.metadata.name}
        if allocation is None:
            text = f"{title} has no devices: only the scheduler allocates them; {fix}"
            yield Finding(Code.NOT_ALLOCATED, text, facts)
        elif allocation.node_selector and not matches_node(allocation.node_selector, node):
            text = f"{title} is allocated on another node; remove nodeName, or use another claim"
            yield Finding(Code.OTHER_NODES, text, facts)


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


def _events(pod: JSON, cluster: ClusterSnapshot) -> list[JSON]:
    """Returns the Events of the pod, the oldest first."""
    name, uid = pod["metadata"]["name"], pod["metadata"].get("uid")
    found = [
        event
        for event in cluster.objects.get("Event", {}).values()
        if (event.get("involvedObject") or {}).get("name") == name
        and (event["involvedObject"].get("uid") or uid) == uid
    ]
    return sorted(found, key=lambda e: str(e.get("lastTimestamp") or e.get("eventTime") or ""))


def _pending(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    places = _places(pod, cluster)
    if not places.nodes:
        yield _no_node(places, missing_labels(pod, cluster.nodes()))
        yield from _unknown_resources(pod, cluster)
        return
    waiting, stopped = [], False
    for claim in _claims(pod, cluster):
        if isinstance(claim, Finding):
            stopped = True
            yield claim
        elif claim.results is None:
            waiting.append(claim)
        elif found := _not_usable(claim, pod, places):
            stopped = True
            yield found
        else:
            places = _restricted(places, claim)
    if waiting:
        found_all = explain_claims(waiting, places)
        stopped = stopped or any(item.code is not Code.FITS for item in found_all)
        yield from found_all
    if not stopped:
        yield _scheduler(pod, uses_claims=bool(waiting or pod["spec"].get("resourceClaims")))


def _unknown_resources(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    known = {found["resourceName"] for _, found in request_mappings(pod, cluster.classes)}
    known.update(*map(allocatable_of, cluster.nodes()))
    known.update(item.spec.extended_resource_name or "" for item in cluster.classes.values())
    for name in sorted(name for name in requests(pod).keys() - known if "/" in name):
        if found := dropped_name(
            name, pod, cluster.classes, drops=cluster.drops_extended_resources
        ):
            yield found
            continue
        near = difflib.get_close_matches(name, known, 1, cutoff=0.85)
        hint = f"did you mean {near[0]}?" if near else "create such a class"
        text = f"no DeviceClass has extendedResourceName {name}, and no device plugin offers it"
        yield Finding(Code.CLASS_MISSING, f"{text}; {hint}", {"resource": name})


def _restricted(places: Places, claim: Claim) -> Places:
    """Narrows the candidate nodes in ``places`` to those that can access the claim's devices."""
    selector = claim.allocation.node_selector if claim.allocation else None
    if selector is None:
        return places
    nodes = {name: node for name, node in places.nodes.items() if matches_node(selector, node)}
    reason = f"claim {claim.metadata.name} is allocated on another node"
    refused = dict.fromkeys(places.nodes.keys() - nodes.keys(), reason)
    return replace(places, nodes=nodes, refused={**places.refused, **refused})


def _scheduler(pod: JSON, *, uses_claims: bool) -> Finding:
    conditions = (pod.get("status") or {}).get("conditions") or []
    found = [c.get("message") for c in conditions if c.get("type") == "PodScheduled"]
    name = pod["spec"].get("schedulerName") or "default-scheduler"
    who = "the scheduler" if name == "default-scheduler" else f"scheduler {name}"
    said = f"{who} says: {found[0]}" if found else f"{who} has not reported a reason"
    if uses_claims:
        return Finding(Code.SCHEDULER, f"devices do not block scheduling; {said}")
    return Finding(Code.NO_CLAIMS, f"the pod uses no ResourceClaim; {said}")


def _places(pod: JSON | None, cluster: ClusterSnapshot) -> Places:
    """Finds the nodes on which the pod can run. If no Nodes were loaded, all nodes qualify."""
    nodes, refused, used = {}, {}, cluster.used_by_pods()
    if pod is not None:
        pod = _with_backed_resources(pod, cluster)
    for node in cluster.nodes():
        name = node["metadata"]["name"]
        try:
            if pod is not None and cluster.knows_nodes:
                check_node(pod, node, used.get(name, Counter()))
        except Unschedulable as error:
            refused[name] = str(error)
        else:
            nodes[name] = node
    return Places(cluster.devices, cluster.classes, nodes, refused, pod, used)


def _with_backed_resources(pod: JSON, cluster: ClusterSnapshot) -> JSON:
    """Returns the pod with ``status.extendedResourceClaimStatus`` filled in, if it needs one."""
    status = pod.get("status") or {}
    if "extendedResourceClaimStatus" in status:
        return pod
    mappings = [mapping for _, mapping in request_mappings(pod, cluster.classes)]
    marked = {**status, "extendedResourceClaimStatus": {"requestMappings": mappings}}
    return {**pod, "status": marked} if mappings else pod


def _no_node(places: Places, labels: Iterable[str]) -> Finding:
    counts = Counter(places.refused.values())
    details = [
        Finding(Code.NODE, f"{count} of {len(places.refused)} nodes: {reason}", {"nodes": count})
        for reason, count in counts.most_common(_REASONS)
    ]
    details += [Finding(Code.NODE, text) for text in labels]
    text = "no node can run the pod, whatever devices it gets"
    return Finding(Code.NO_NODE, text if counts else "there are no nodes", details=tuple(details))


def _claims(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Claim | Finding]:
    """Yields each claim of the pod, or a Finding if the claim is missing."""
    namespace = pod["metadata"].get("namespace") or "default"
    status = pod.get("status") or {}
    made = {
        item["name"]: item.get("resourceClaimName")
        for item in status.get("resourceClaimStatuses") or []
    }
    for entry in pod["spec"].get("resourceClaims") or []:
        template = entry.get("resourceClaimTemplateName")
        if template and entry["name"] not in made:
            yield _not_created(pod, entry["name"], template, cluster)
        elif name := entry.get("resourceClaimName") or made.get(entry["name"]):
            yield _claim(namespace, name, cluster)
    if name := (status.get("extendedResourceClaimStatus") or {}).get("resourceClaimName"):
        yield _claim(namespace, name, cluster)
    elif mappings := request_mappings(pod, cluster.classes):
        wanted = [{**request, "name": found["resourceName"]} for request, found in mappings]
        yield _made_up("for extended resources", {"devices": {"requests": wanted}})


def _made_up(name: str, spec: JSON) -> Claim:
    return claim_from_json({"metadata": {"name": name}, "spec": spec})


def _claim(namespace: str, name: str, cluster: ClusterSnapshot) -> Claim | Finding:
    data = cluster.find("ResourceClaim", namespace, name)
    if data is None:
        text = _does_not_exist("ResourceClaim", namespace, name, cluster)
        return Finding(Code.CLAIM_MISSING, text, {"claim": name})
    if "deletionTimestamp" in data["metadata"]:
        text = f"claim {name} is being deleted; the pod needs a new one"
        return Finding(Code.CLAIM_DELETED, text, {"claim": name})
    return claim_from_json(to_v1(data))


def _does_not_exist(kind: str, namespace: str, name: str, cluster: ClusterSnapshot) -> str:
    where = f"in namespace {namespace}" if cluster.whole else "in the files"
    near = difflib.get_close_matches(name, cluster.names(kind, namespace), 1)
    hint = f"did you mean {near[0]}?" if near else "create it"
    return f"{kind} {name} does not exist {where}; {hint}"


def _not_created(pod: JSON, entry: str, template: str, cluster: ClusterSnapshot) -> Claim | Finding:
    namespace = pod["metadata"].get("namespace") or "default"
    data = cluster.find("ResourceClaimTemplate", namespace, template)
    facts = {"template": template}
    if data is None and "ResourceClaimTemplate" not in cluster.unlisted:
        text = _does_not_exist("ResourceClaimTemplate", namespace, template, cluster)
        return Finding(Code.TEMPLATE_MISSING, text, facts)
    if data is not None and not cluster.whole:
        return _made_up(f"from template {template}", to_v1(data)["spec"]["spec"])
    for event in reversed(_events(pod, cluster)):
        if event.get("reason") == "FailedResourceClaimCreation":
            text = f"no claim could be created from template {template}: {event.get('message')}"
            return Finding(Code.CLAIM_NOT_CREATED, text, facts)
    text = (
        f"no claim has been created from template {template} for {entry} yet; if this persists, is "
        "kube-controller-manager running?"
    )
    return Finding(Code.CLAIM_NOT_CREATED, text, facts)


def _not_usable(claim: Claim, pod: JSON, places: Places) -> Finding | None:
    """Returns why the pod cannot use an allocated claim yet, or None if it can."""
    name = claim.metadata.name
    users = claim.status.reserved_for if claim.status else ()
    if users and pod["metadata"].get("uid") not in {user.uid for user in users}:
        if len(users) >= PODS_MAX:
            text = f"claim {name} is in use by {len(users)} pods, the limit; use another claim"
            return Finding(Code.CLAIM_FULL, text, {"claim": name})
        devices = (places.devices.find(result.device_id) for result in claim.results or ())
        if any(device and replaces_requests(device) for device in devices):
            text = (
                f"claim {name} is in use by pod {users[0].name}, and its devices count as cpu or "
                "memory of one pod; use another claim"
            )
            return Finding(Code.CLAIM_OF_ONE_POD, text, {"claim": name})
    selector = claim.allocation.node_selector if claim.allocation else None
    if selector and not any(matches_node(selector, node) for node in places.nodes.values()):
        reasons = "; ".join(
            f"{node}: {why}"
            for node, why in places.refused.items()
            if matches_node(selector, {"metadata": {"name": node}})
        )
        text = f"claim {name} is allocated on a node where the pod cannot run"
        return Finding(
            Code.OTHER_NODES, text + (f" ({reasons})" if reasons else ""), {"claim": name}
        )
    return _binding(claim)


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
    found = _claim(namespace, name, cluster)
    if isinstance(found, Finding):
        return found
    users = [user.name for user in found.status.reserved_for] if found.status else []
    waiting = [pod for pod in _pods_of(found, namespace, cluster) if pod not in users]
    whole = f"claim {namespace}/{name}"
    if found.results is not None:
        details: Sequence[Finding] = [*filter(None, [_binding(found)]), _allocated(found)]
        by = f" and in use by pod {', '.join(users)}" if users else ", but no pod uses it"
        by += f"; waiting: pod {', '.join(waiting)}" if waiting else ""
        return Finding(Code.ALLOCATED, f"{whole} is allocated{by}", details=tuple(details))
    findings = tuple(explain_claims([found], _places(None, cluster)))
    if waiting:
        text = f"{whole} is not allocated; pod {waiting[0]} waits for it"
        return Finding(Code.CLAIM_PENDING, text, {"pods": waiting}, findings)
    text = f"{whole} is not allocated, because no pod uses it"
    return Finding(Code.CLAIM_UNUSED, text, details=findings)


def _pods_of(claim: Claim, namespace: str, cluster: ClusterSnapshot) -> list[str]:
    """Returns the names of pods that refer to the claim and have not ended."""
    found = []
    for (space, name), pod in cluster.objects.get("Pod", {}).items():
        status = pod.get("status") or {}
        named = [
            *(pod["spec"].get("resourceClaims") or []),
            *(status.get("resourceClaimStatuses") or []),
        ]
        waits = status.get("phase") not in ("Succeeded", "Failed")
        if (
            space == namespace
            and waits
            and claim.metadata.name in {entry.get("resourceClaimName") for entry in named}
        ):
            found.append(name)
    return found

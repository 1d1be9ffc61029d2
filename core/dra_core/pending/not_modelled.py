"""Builds the "not modelled" caveats: what could affect a pod, but is not simulated."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from dra_core.allocation.placement import extended_resources, node_problems, node_resources
from dra_core.allocation.placement.feasible_nodes import Fleet, scheduling_context
from dra_core.allocation.placement.inter_pod_rules import labels_of, required_terms
from dra_core.allocation.placement.nodes import requests, untolerated
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import terminating
from dra_core.cluster.snapshot import ClusterSnapshot, key_of, namespace_of
from dra_core.errors import listed
from dra_core.pending import kueue
from dra_core.schema import behaviours
from dra_core.wire import JSON
from dra_core.wire.label_selectors import keys_of
from dra_core.wire.pods import other_scheduler
from dra_core.workloads import admission, namespaces, quotas, volumes, workloads
from dra_core.workloads.pod_claims import PodClaims

_NAMESPACE_NAME_LABEL: Final = "kubernetes.io/metadata.name"


def omission(topic: str, text: str, **facts: Any) -> Finding:
    """Returns a caveat. ``topic`` identifies its kind in the JSON output."""
    return Finding(Code.NOT_MODELLED, f"not modelled: {text}", {"topic": topic, **facts})


def of_pod(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Yields the caveats that apply to a pod whether or not it fits."""
    if unknown := list(dict.fromkeys(volumes.of_pod(pod, cluster).unknown)):
        text = (
            "volumes that are not bound or were not read, which may be missing or tie the pod to "
            f"some nodes: {listed(unknown)}"
        )
        yield omission("volumes", text, volumes=unknown)
    if scheduler := other_scheduler(pod):
        text = f"scheduler {scheduler} may decide otherwise than kube-scheduler, or ignore claims"
        yield omission("scheduler", text, scheduler=scheduler)
    if group := _group(pod):
        text = f"pod group {group} may start all of its pods or none"
        if _may_share_claims(pod) and not cluster.find("PodGroup", namespace_of(pod), group):
            text += "; they may also share a claim of the PodGroup, which is not in the files"
        yield omission("pod-group", text, group=group)
    terms = (
        term for kind in ("podAffinity", "podAntiAffinity") for term in required_terms(pod, kind)
    )
    if any(
        keys_of(term.get("namespaceSelector") or {}) - {_NAMESPACE_NAME_LABEL} for term in terms
    ):
        yield omission("namespace-labels", "the labels of namespaces, which its affinity selects")
    if admission.is_manifest(pod):
        scoped = quotas.of_namespace(namespace_of(pod), cluster, scoped=True)
        if names := [quota["metadata"]["name"] for quota in scoped]:
            text = f"ResourceQuota {listed(names)} has scopes, and may refuse the pod"
            yield omission("quota-scopes", text, quotas=names)
        yield from _of_namespace(pod, cluster)
    yield from admission.unchecked(pod, cluster)


def _of_namespace(pod: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    if level := namespaces.security_level(pod, cluster):
        text = (
            f"Pod Security: namespace {namespace_of(pod)} enforces the level {level}, which may "
            "refuse the pod; kubectl apply --dry-run=server warns if it does"
        )
        yield omission("pod-security", text, level=level)
    if names := namespaces.placement_annotations(pod, cluster):
        text = f"admission may apply the annotation {listed(names)} of its namespace to the pod"
        yield omission("namespace-annotations", text, annotations=names)


def shared_volumes(pods: Sequence[JSON], cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Warns if pods that run at the same time use a ReadWriteOnce volume on several nodes."""
    if names := volumes.attached_twice(pods, cluster):
        text = f"volume {listed(names)} is ReadWriteOnce, so pods on a second node may not start"
        yield omission("volumes", text, volumes=names)


def refused_binding(pods: Sequence[JSON], cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Warns that a bug before Kubernetes 1.38 may keep these placed pods from being bound.

    This is only a caveat, since a patch release may have the fix.
    """
    if behaviours.BINDS_MAPPED_EXTENDED_RESOURCES.applies_to(cluster.minor):
        return
    claims = {name for pod in pods for name in node_resources.claims_in_statuses(pod)}
    if extended_resources.CLAIM_NAME in claims:
        text = (
            "Kubernetes before 1.38 may fail to bind a pod whose extended resource is a device "
            "that takes cpu or memory of the node (kubernetes/kubernetes#141467); request the "
            "device with a ResourceClaim"
        )
        yield omission("extended-resource-binding", text)


def of_unschedulable(claims: PodClaims, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Names what could let a pod run that does not fit."""
    yield from _preemption(claims, cluster)
    pod = claims.pod
    resources = {name for name in requests(pod) if "/" in name}
    if not resources or pod["metadata"].get("uid"):  # a pod with a UID has passed admission
        return
    taints = (taint for node in cluster.nodes() for taint in untolerated(pod, node))
    if keys := sorted(resources & {t["key"] for t in taints if t["effect"] == "NoSchedule"}):
        text = (
            "where the admission plugin ExtendedResourceToleration is on, as on GKE and AKS, the "
            f"pod tolerates the taint {listed(keys)}, and may run"
        )
        yield omission("extended-resource-toleration", text, taints=keys)


def _may_share_claims(pod: JSON) -> bool:
    """Returns whether a new pod may get its PodGroup's claim instead of one of its own."""
    entries = pod["spec"].get("resourceClaims") or []
    has_template = any(entry.get("resourceClaimTemplateName") for entry in entries)
    return has_template and "schedulingGroup" in pod["spec"] and admission.is_manifest(pod)


def _group(pod: JSON) -> str:
    """Returns the name of the group with which the pod is scheduled, or ""."""
    spec = pod["spec"]
    metadata = {**labels_of(pod), **(pod["metadata"].get("annotations") or {})}
    names = (
        (spec.get("schedulingGroup") or {}).get("podGroupName"),
        (spec.get("workloadRef") or {}).get("name"),
        *map(metadata.get, workloads.POD_GROUP_KEYS),
    )
    return next(filter(None, names), "")


def before_scheduling(workload: JSON, pod: JSON) -> Iterator[Finding]:
    """Warns of scheduling gates, Kueue and ``suspend``, which a simulation ignores."""
    if gates := [gate["name"] for gate in pod["spec"].get("schedulingGates") or []]:
        text = f"the pod is not scheduled until its scheduling gates are removed: {listed(gates)}"
        yield omission("gates", text, gates=gates)
    if queue := {**labels_of(pod), **labels_of(workload)}.get(kueue.QUEUE_LABEL):
        yield omission("queue", f"whether Kueue admits it from queue {queue}", queue=queue)
    elif workload["spec"].get("suspend"):
        yield omission("suspended", "it is suspended, and makes no pods until it is resumed")


def overdue_pods(workload: JSON, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Warns of the workload's deleted pods that have outlasted their grace period."""
    pods = [p for p in workloads.pods_of(workload, cluster) if terminating.is_overdue(p, cluster)]
    if pods:
        names = ["/".join(key_of(pod)) for pod in pods]
        text = (
            "when deleted pods free their devices, and whether new ones are made before; pod "
            f"{names[0]} {terminating.describe(pods[0], cluster)}"
        )
        yield omission("overdue", text, pods=names)


def on_nodes(used: Iterable[tuple[str, str]], cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Warns of old kubelets, and of device plugins for the same hardware, on the chosen nodes.

    ``used`` has the node and the driver of each device that pods would get.
    """
    outdated = set()
    plugin_nodes = dict[str, set[str]]()
    for name, driver in set(used):
        node = cluster.find("Node", "default", name) or {}
        if node_problems.old_kubelet(node):
            outdated.add(name)
        for resource in node_problems.plugin_resources(node, driver):
            plugin_nodes.setdefault(resource, set()).add(name)
    if outdated:
        text = (
            f"a kubelet older than 1.34 may not prepare the devices, on {listed(sorted(outdated))}"
        )
        yield omission("kubelet", text, nodes=sorted(outdated))
    for resource, names in sorted(plugin_nodes.items()):
        text = (
            f"a device plugin also offers {resource} on {listed(sorted(names))}, so its pods may "
            "have the same devices"
        )
        yield omission("device-plugin", text, nodes=sorted(names), resource=resource)


def _preemption(claims: PodClaims, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Warns if a pod that does not fit would fit without the pods of a lower priority.

    Their devices stay in use, since by default the scheduler preempts no pod to free devices.
    """
    pod = claims.pod
    fleet = cluster.fleet()
    priority = admission.priority_of(pod, cluster)
    if claims.obstacles or pod["spec"].get("preemptionPolicy") == "Never":
        return
    fleet_after_preemption = Fleet(fleet.nodes, fleet.known)
    preemptible = []
    for other in fleet.pods:
        other_priority = admission.priority_of(other, cluster)
        # If the pod's own priority is unknown, it may be higher than any other.
        if other_priority is not None and (priority is None or other_priority < priority):
            preemptible.append(other)
    if not preemptible:
        return
    gone = set(map(id, preemptible))
    for other in (other for other in fleet.pods if id(other) not in gone):
        fleet_after_preemption.add(other)
    context = scheduling_context(
        pod,
        claims.allocated,
        fleet_after_preemption,
        cluster.devices,
        cluster.classes,
        pinned=claims.pinned,
        volumes=claims.volumes.selectors,
    )
    if node := context.find_node(claims.waiting, context.nodes.values(), whole=True).node:
        victims = [
            other for other in preemptible if other["spec"]["nodeName"] == node
        ] or preemptible
        names = [f"{namespace_of(other)}/{other['metadata']['name']}" for other in victims]
        text = (
            f"the scheduler may make room on {node} by preempting pods of a lower priority: "
            f"{listed(names)}"
        )
        yield omission("preemption", text, node=node, pods=names[:10])

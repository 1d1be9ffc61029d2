"""Finds the nodes to which a pod is restricted by its PersistentVolumeClaims."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from dra_core.allocation.placement.inter_pod_rules import labels_of
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot, namespace_of
from dra_core.model.nodes import NodeSelector
from dra_core.wire import JSON, model_codecs
from dra_core.wire.pods import is_deleting, node_of, status_of, volume_claims
from dra_core.workloads.workloads import only

CLAIM: Final = "PersistentVolumeClaim"
VOLUME: Final = "PersistentVolume"
#: Older volumes have these labels in place of a node affinity.
_TOPOLOGY_LABELS: Final = ("topology.kubernetes.io/zone", "topology.kubernetes.io/region")


@dataclass(slots=True)
class PodVolumes:
    """How a pod's PersistentVolumeClaims restrict its scheduling."""

    #: The names of bound claims, with the nodes that can reach their volumes.
    selectors: list[tuple[str, NodeSelector]] = field(default_factory=list)
    #: What keeps the pod off all nodes.
    obstacles: list[Finding] = field(default_factory=list)
    #: The claims that are not bound, or were not read.
    unknown: list[str] = field(default_factory=list)
    #: Whether any of the pod's claims is ReadWriteOncePod.
    is_exclusive: bool = False


def of_pod(pod: JSON, cluster: ClusterSnapshot) -> PodVolumes:
    pod_volumes = PodVolumes()
    for volume in pod["spec"].get("volumes") or ():
        if volume.get("ephemeral") is not None:
            pod_volumes.unknown.append(volume["name"])
        elif source := volume.get("persistentVolumeClaim"):
            _add_claim(pod_volumes, source["claimName"], pod, cluster)
    return pod_volumes


def _add_claim(pod_volumes: PodVolumes, name: str, pod: JSON, cluster: ClusterSnapshot) -> None:
    namespace = namespace_of(pod)
    claim = cluster.find(CLAIM, namespace, name)
    if claim is None and not cluster.has_listed(CLAIM, namespace):
        pod_volumes.unknown.append(name)
        return
    if claim is None:
        problem = f"does not exist in namespace {namespace}; create it"
    else:
        problem = _problem(claim, cluster)
    if claim is None or problem:
        text = f"{CLAIM} {name} {problem}"
        pod_volumes.obstacles.append(Finding(Code.VOLUME, text, {"volumes": [name]}))
        return
    pod_volumes.is_exclusive |= "ReadWriteOncePod" in _access_modes(claim)
    if volume := _volume_of(claim, cluster):
        pod_volumes.selectors += [(name, selector) for selector in _selectors(volume)]
    else:
        pod_volumes.unknown.append(name)


def _problem(claim: JSON, cluster: ClusterSnapshot) -> str:
    """Returns why a new pod cannot use an existing claim, or ""."""
    if is_deleting(claim):
        return "is being deleted; the pod needs a new one"
    if status_of(claim).get("phase") == "Lost":
        return "has lost its volume; the pod needs a new one"
    if "ReadWriteOncePod" in _access_modes(claim):
        for pod in cluster.fleet().pods:
            same_namespace = namespace_of(pod) == namespace_of(claim)
            if same_namespace and claim["metadata"]["name"] in volume_claims(pod):
                return f"is ReadWriteOncePod, and pod {pod['metadata']['name']} uses it"
    return ""


def _access_modes(claim: JSON) -> list[str]:
    return (claim.get("spec") or {}).get("accessModes") or []


def _volume_of(claim: JSON, cluster: ClusterSnapshot) -> JSON | None:
    name = (claim.get("spec") or {}).get("volumeName")
    if not name or status_of(claim).get("phase") == "Pending":
        return None
    return cluster.find(VOLUME, "default", name)


def _selectors(volume: JSON) -> Iterator[NodeSelector]:
    """Yields the selectors that a node must all match to reach the volume."""
    if required := (volume["spec"].get("nodeAffinity") or {}).get("required"):
        yield model_codecs.NODE_SELECTOR.read(required, "spec.nodeAffinity.required")
    for key in _TOPOLOGY_LABELS:
        if value := labels_of(volume).get(key):
            in_zone = [{"key": key, "operator": "In", "values": value.split("__")}]
            unlabelled = [{"key": label, "operator": "DoesNotExist"} for label in _TOPOLOGY_LABELS]
            terms = [{"matchExpressions": in_zone}, {"matchExpressions": unlabelled}]
            yield model_codecs.NODE_SELECTOR.read({"nodeSelectorTerms": terms}, "metadata.labels")


def attached_twice(pods: Sequence[JSON], cluster: ClusterSnapshot) -> list[str]:
    """Returns the ReadWriteOnce claims of CSI volumes that these pods use on several nodes.

    The scheduler allows that, but most drivers attach such a volume to one node at a time.
    """
    nodes: dict[tuple[str, str], set[str]] = {}
    for pod in filter(node_of, pods):
        for name in volume_claims(pod):
            nodes.setdefault((namespace_of(pod), name), set()).add(node_of(pod))
    names = []
    for (namespace, name), used_on in nodes.items():
        claim = cluster.find(CLAIM, namespace, name) or {}
        if len(used_on) > 1 and _access_modes(claim) == ["ReadWriteOnce"]:
            volume = _volume_of(claim, cluster)
            if volume and "csi" in volume["spec"]:
                names.append(name)
    return names


def reduced(item: JSON) -> JSON:
    """Returns what this module reads of a claim or volume: no addresses, paths or secrets."""
    spec = only(item.get("spec"), ("accessModes", "volumeName", "nodeAffinity"))
    if csi := item["spec"].get("csi"):
        spec["csi"] = only(csi, ["driver"])
    return {"spec": spec, "status": only(item.get("status"), ["phase"])}

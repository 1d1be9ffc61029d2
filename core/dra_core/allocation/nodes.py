"""Checks whether a pod can run on a node, ignoring devices. Pods and nodes are JSON data."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from dra_core.allocation.reasons import Unschedulable
from dra_core.errors import listed
from dra_core.model.nodes import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from dra_core.model.taints import DeviceTaint, DeviceToleration
from dra_core.pools.taints import tolerates
from dra_core.quantity import Quantity
from dra_core.wire import JSON, tables

_CORDONED: Final = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
#: Amounts by resource name, in units of 10^-9.
Amounts = Counter[str]
_UNKNOWN: Final[JSON] = {}


def unknown_node(name: str) -> JSON:
    """Returns a placeholder Node with the given name, which matches any label selector."""
    return {"metadata": {"name": name, "labels": _UNKNOWN}}


def declares(node: Mapping[str, Any], feature: str) -> bool:
    """Returns whether ``feature`` is in the node's ``status.declaredFeatures``.

    Always returns True for a placeholder Node created by :func:`unknown_node`.
    """
    if node["metadata"].get("labels") is _UNKNOWN:
        return True
    return feature in ((node.get("status") or {}).get("declaredFeatures") or [])


def matches_node(selector: NodeSelector, node: Mapping[str, Any]) -> bool:
    """Returns whether a term of the selector matches the node. An empty term matches no node."""
    return any(_matches(term, node) for term in selector.terms)


def _matches(term: NodeSelectorTerm, node: Mapping[str, Any]) -> bool:
    labels = node["metadata"].get("labels")
    fields = {"metadata.name": node["metadata"]["name"]}
    return bool(term.match_expressions or term.match_fields) and all(
        _holds(requirement, values or {})
        for requirements, values in ((term.match_expressions, labels), (term.match_fields, fields))
        if values is not _UNKNOWN
        for requirement in requirements
    )


def _holds(requirement: NodeSelectorRequirement, labels: Mapping[str, str]) -> bool:
    value = labels.get(requirement.key)
    match requirement.operator:
        case "In":
            return value in requirement.values
        case "NotIn":
            return value not in requirement.values
        case "Exists":
            return value is not None
        case "DoesNotExist":
            return value is None
    try:
        number, limit = int(value or ""), int(requirement.values[0])
    except ValueError:
        return False
    return number > limit if requirement.operator == "Gt" else number < limit


def check_node(pod: JSON, node: JSON, used: Amounts) -> None:
    """Raises Unschedulable if the pod cannot run on the node. Devices are not checked.

    ``used`` is what all pods on the node request in total. Preferences of the pod and its affinity
    to other pods are ignored.
    """
    spec = pod["spec"]
    for taint in _untolerated(spec.get("tolerations") or [], node):
        raise Unschedulable(f"untolerated taint {taint['key']}:{taint['effect']}")
    labels = node["metadata"].get("labels") or {}
    if not (spec.get("nodeSelector") or {}).items() <= labels.items():
        raise Unschedulable("not selected by the pod's nodeSelector")
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution")
    if required and not matches_node(tables.NODE_SELECTOR.read(required, "nodeAffinity"), node):
        raise Unschedulable("not selected by the pod's node affinity")
    allocatable = allocatable_of(node)
    backed = (pod.get("status") or {}).get("extendedResourceClaimStatus") or {}
    by_devices = {mapping["resourceName"] for mapping in backed.get("requestMappings") or []}
    for name, amount in requests(pod).items():
        if (
            name not in by_devices
            and used[name] + amount > Quantity.parse(allocatable.get(name, "0")).nanos
        ):
            raise Unschedulable(f"insufficient {name}")


def allocatable_of(node: JSON) -> JSON:
    return (node.get("status") or {}).get("allocatable") or {}


def missing_labels(pod: JSON, nodes: Iterable[JSON]) -> Iterator[str]:
    """Yields a message for each label in the pod's nodeSelector that no node has."""
    labels = [node["metadata"].get("labels") or {} for node in nodes]
    for key, value in (pod["spec"].get("nodeSelector") or {}).items():
        found = sorted({known[key] for known in labels if key in known})
        if value not in found:
            others = f"; existing values: {listed(found)}" if found else ""
            yield f"no node has the label {key}: {value}{others}"


def _untolerated(tolerations: Iterable[JSON], node: JSON) -> Iterable[JSON]:
    fields = ("key", "operator", "value", "effect")
    known = [DeviceToleration(*(item.get(name, "") for name in fields)) for item in tolerations]
    spec = node.get("spec") or {}
    taints = list(spec.get("taints") or [])
    if spec.get("unschedulable"):
        taints.append(_CORDONED)
    for taint in taints:
        placed = DeviceTaint(taint["key"], taint["effect"], taint.get("value", ""))
        if taint["effect"] != "PreferNoSchedule" and not any(tolerates(t, placed) for t in known):
            yield taint


def requests(pod: JSON) -> Amounts:
    """Sums the resource requests of a pod's containers and, once it is scheduled, its devices.

    Amounts are in units of 10^-9. Init containers do not count.
    """
    total: Counter[str] = Counter(pods=10**9)
    for container in pod["spec"]["containers"]:
        for name, amount in container_requests(container).items():
            total[name] += amount.nanos
    status = pod.get("status") or {}
    for extra in status.get("extraNodeAllocatableResources") or []:
        if not extra.get("containerName"):  # the total of the pod
            for name, text in (extra.get("requests") or {}).items():
                total[name] += Quantity.from_json(text).nanos
    for claim in status.get("nodeAllocatableResourceClaimStatuses") or []:  # before 1.38
        for entry in [*(claim.get("mapping") or []), *(claim.get("overhead") or [])]:
            once = (entry.get("quantity"), entry.get("perPod"))
            total[entry["name"]] += sum(Quantity.from_json(amount).nanos for amount in once)
            each = Quantity.from_json(entry.get("perContainer")).nanos
            total[entry["name"]] += each * len(claim.get("containers") or [])
    return total


def container_requests(container: JSON) -> dict[str, Quantity]:
    """Returns a container's resource requests. A missing request defaults to the limit."""
    resources = container.get("resources") or {}
    amounts = {**(resources.get("limits") or {}), **(resources.get("requests") or {})}
    return {name: Quantity.from_json(amount) for name, amount in amounts.items()}

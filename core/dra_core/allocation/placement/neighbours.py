"""Checks the rules that tie a pod to other pods: host ports, affinity and topology spread.

Only required rules count. A ``namespaceSelector`` sees the names of namespaces, not their labels.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from dra_core.allocation.allocator.node_selectors import holds
from dra_core.allocation.placement.nodes import has_affinity, untolerated
from dra_core.model.nodes import NodeSelectorRequirement
from dra_core.wire import JSON
from dra_core.wire.pods import containers_of, is_deleting

_REQUIRED: Final = "requiredDuringSchedulingIgnoredDuringExecution"


def selects(selector: JSON | None, labels: Mapping[str, str]) -> bool:
    """Returns whether a label selector matches. A missing selector matches nothing."""
    if selector is None:
        return False
    return (selector.get("matchLabels") or {}).items() <= labels.items() and all(
        holds(
            NodeSelectorRequirement(e["key"], e["operator"], tuple(e.get("values") or ())), labels
        )
        for e in selector.get("matchExpressions") or []
    )


def labels_of(item: JSON) -> Mapping[str, str]:
    return item["metadata"].get("labels") or {}


def _namespace(pod: JSON) -> str:
    return pod["metadata"].get("namespace") or "default"


def _terms(pod: JSON, kind: str) -> list[JSON]:
    return ((pod["spec"].get("affinity") or {}).get(kind) or {}).get(_REQUIRED) or []


def repels(pod: JSON) -> bool:
    return bool(_terms(pod, "podAntiAffinity"))


def follows_others(pod: JSON) -> bool:
    """Returns whether it depends on the other pods, apart from their requests, where it can run."""
    rules = _terms(pod, "podAffinity") or pod["spec"].get("topologySpreadConstraints")
    return bool(rules or repels(pod) or any(_ports(pod)))


def _applies(term: JSON, owner: JSON, other: JSON) -> bool:
    names, selector = term.get("namespaces") or [], term.get("namespaceSelector")
    namespace, own, labels = _namespace(other), labels_of(owner), labels_of(other)
    if not names and selector is None:
        names = [_namespace(owner)]
    return (
        (namespace in names or selects(selector, {"kubernetes.io/metadata.name": namespace}))
        and selects(term.get("labelSelector"), labels)
        and all(labels.get(k) == own[k] for k in term.get("matchLabelKeys") or [] if k in own)
        and all(labels.get(k) != own[k] for k in term.get("mismatchLabelKeys") or [] if k in own)
    )


def _ports(pod: JSON) -> Iterator[tuple[int, str, str]]:
    field = "containerPort" if pod["spec"].get("hostNetwork") else "hostPort"
    for port in (port for item in containers_of(pod) for port in item.get("ports") or []):
        if number := port.get(field):
            address = (port.get("hostIP") or "").removeprefix("0.0.0.0")  # noqa: S104
            yield number, port.get("protocol") or "TCP", address


class Neighbours:
    """``pods`` are those on nodes, and ``repelling`` those of them with anti-affinity."""

    def __init__(
        self, pod: JSON, nodes: Mapping[str, JSON], pods: Sequence[JSON], repelling: Sequence[JSON]
    ) -> None:
        self._pod, self._nodes, self._pods = pod, nodes, pods
        self._ports_used = self._nodes_with_ports()
        self._avoided = {
            self._domain(other, term)
            for term in _terms(pod, "podAntiAffinity")
            for other in pods
            if _applies(term, pod, other)
        } | {
            self._domain(other, term)
            for other in repelling
            for term in _terms(other, "podAntiAffinity")
            if _applies(term, other, pod)
        }
        self._wanted = _terms(pod, "podAffinity")
        self._near = {
            self._domain(other, term)
            for other in (pods if self._wanted else ())
            if all(_applies(term, pod, other) for term in self._wanted)
            for term in self._wanted
        }
        self._spread = [
            (item, self._counts(item))
            for item in pod["spec"].get("topologySpreadConstraints") or []
            if item.get("whenUnsatisfiable") == "DoNotSchedule"
        ]

    def _domain(self, other: JSON, term: JSON) -> tuple[str, str | None]:
        node = self._nodes.get(other["spec"]["nodeName"])
        return term["topologyKey"], labels_of(node).get(term["topologyKey"]) if node else None

    def _nodes_with_ports(self) -> dict[str, int]:
        own = list(_ports(self._pod))
        return {
            other["spec"]["nodeName"]: port[0]
            for other in (self._pods if own else ())
            for port in _ports(other)
            if any(p[:2] == port[:2] and (p[2] == port[2] or "" in (p[2], port[2])) for p in own)
        }

    def _counts(self, constraint: JSON) -> Counter[str]:
        """Returns the number of matching pods in each domain in which the pod could run."""
        pod, key = self._pod, constraint["topologyKey"]
        selector = (pod["spec"].get("nodeSelector") or {}).items()
        any_labels = constraint.get("nodeAffinityPolicy") == "Ignore"
        any_taints = constraint.get("nodeTaintsPolicy") != "Honor"
        domains = {
            name: labels_of(node)[key]
            for name, node in self._nodes.items()
            if key in labels_of(node)
            and (any_labels or (selector <= labels_of(node).items() and has_affinity(pod, node)))
            and (any_taints or not list(untolerated(pod, node)))
        }
        counts = Counter(dict.fromkeys(domains.values(), 0))
        for other in self._pods:
            domain = domains.get(other["spec"]["nodeName"])
            if domain is not None and not is_deleting(other):
                counts[domain] += _applies(constraint, pod, other)
        return counts

    def refusal(self, node: JSON) -> str:
        """Returns why other pods keep the pod off the node, or ""."""
        labels = labels_of(node)
        if port := self._ports_used.get(node["metadata"]["name"]):
            return f"host port {port} is in use"
        if self._avoided and not self._avoided.isdisjoint(labels.items()):
            return "ruled out by pod anti-affinity"
        # The first pod of a group that wants to be together can go anywhere.
        first = not self._near and all(_applies(t, self._pod, self._pod) for t in self._wanted)
        for key in (term["topologyKey"] for term in self._wanted):
            if key not in labels or not (first or (key, labels[key]) in self._near):
                return "ruled out by the pod's affinity to other pods"
        for constraint, counts in self._spread:
            key = constraint["topologyKey"]
            least = min(counts.values()) if len(counts) >= constraint.get("minDomains", 1) else 0
            own = _applies(constraint, self._pod, self._pod)
            if key not in labels or counts[labels[key]] + own - least > constraint["maxSkew"]:
                return f"ruled out by the topology spread over {key}"
        return ""

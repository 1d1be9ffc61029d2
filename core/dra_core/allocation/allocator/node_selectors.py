"""Checks whether a node matches a node selector or declares a feature. Nodes are JSON data."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from dra_core.model.nodes import NodeSelector, NodeSelectorTerm
from dra_core.wire import JSON
from dra_core.wire.label_selectors import holds

#: The labels of a placeholder Node. It is compared by identity, to tell it from empty labels.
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
        holds(requirement.key, requirement.operator, requirement.values, values or {})
        for requirements, values in ((term.match_expressions, labels), (term.match_fields, fields))
        if values is not _UNKNOWN
        for requirement in requirements
    )

"""``v1.NodeSelector``, as resource.k8s.io uses it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from dra_core.model.objects import empty_map


@dataclass(frozen=True, slots=True)
class NodeSelectorRequirement:
    """A condition for a label or field of a Node.

    ``operator`` is In, NotIn, Exists, DoesNotExist, Gt or Lt.
    """

    key: str
    operator: str
    values: tuple[str, ...] = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class NodeSelectorTerm:
    """A term of a NodeSelector. A node matches the term if it meets all requirements.

    ``match_expressions`` check the node's labels, ``match_fields`` its name.
    """

    match_expressions: tuple[NodeSelectorRequirement, ...] = ()
    match_fields: tuple[NodeSelectorRequirement, ...] = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class NodeSelector:
    """Selects the nodes that match at least one term. In a ResourceSlice it must have one term."""

    terms: tuple[NodeSelectorTerm, ...]
    unknown: Mapping[str, Any] = empty_map()

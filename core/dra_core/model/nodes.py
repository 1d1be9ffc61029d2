"""``v1.NodeSelector``, as resource.k8s.io uses it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from dra_core.model.objects import Strings, empty_map


@dataclass(frozen=True, slots=True)
class NodeSelectorRequirement:
    """A condition for a label or field of a Node."""

    #: The name of the label, or ``metadata.name`` as a field.
    key: str
    #: The operator: In, NotIn, Exists, DoesNotExist, Gt or Lt.
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"]
    #: The values to compare with. In and NotIn need at least one, Gt and Lt need exactly one
    #: integer, and the other operators take none.
    values: Strings = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class NodeSelectorTerm:
    """A term of a NodeSelector. A node matches the term if it meets all requirements."""

    #: Requirements for the node's labels.
    match_expressions: Sequence[NodeSelectorRequirement] = ()
    #: Requirements for the node's name.
    match_fields: Sequence[NodeSelectorRequirement] = ()
    unknown: Mapping[str, Any] = empty_map()


@dataclass(frozen=True, slots=True)
class NodeSelector:
    """Selects the nodes that match at least one term. In a ResourceSlice it must have one term."""

    #: The alternative terms, which the API calls ``nodeSelectorTerms``.
    terms: Sequence[NodeSelectorTerm]
    unknown: Mapping[str, Any] = empty_map()

"""Notices that the pods of one of NVIDIA's ComputeDomains would run in several racks.

The scheduler does not mind, and the pods start. But NVLink connects only the GPUs of one clique.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from dra_core.allocation.placement.inter_pod_rules import labels_of, required_terms
from dra_core.cluster.snapshot import ClusterSnapshot, Key, namespace_of
from dra_core.errors import listed
from dra_core.pending.not_modelled import omission
from dra_core.simulation.outcomes import Outcome
from dra_core.wire import JSON, claim_from_json, to_v1

CHANNEL_CLASS: Final = "compute-domain-default-channel.nvidia.com"
_CLIQUE: Final = "nvidia.com/gpu.clique"


def add_caveats(outcomes: Sequence[Outcome], cluster: ClusterSnapshot) -> None:
    """Adds a caveat to each workload whose ComputeDomain would span several racks.

    A domain's pods are those that use its claim template, and can belong to several workloads.
    """
    nodes = cluster.fleet().nodes
    cliques: defaultdict[Key, set[str]] = defaultdict(set)
    members: defaultdict[Key, dict[int, Outcome]] = defaultdict(dict)
    for outcome in outcomes:
        for placed in outcome.placed:
            clique = labels_of(nodes[placed.node]).get(_CLIQUE) if placed.node in nodes else None
            if not clique:
                continue
            for template in _templates(placed.pod):
                cliques[template].add(str(clique))
                members[template][id(outcome)] = outcome
    for template, racks in cliques.items():
        if len(racks) < 2 or not _is_of_domain(template, cluster):
            continue
        text = (
            f"NVLink does not connect racks, and the pods of the ComputeDomain with template "
            f"{template[1]} span {len(racks)} ({_CLIQUE}: {listed(sorted(racks))}); a required pod "
            "affinity with this label as topologyKey keeps them in one"
        )
        for outcome in members[template].values():
            outcome.caveats.append(
                omission("racks", text, template=template[1], cliques=sorted(racks))
            )


def _templates(pod: JSON) -> Iterator[Key]:
    """Yields the pod's claim templates, unless it has a required affinity by clique.

    With such an affinity, its author has already decided which pods share a rack.
    """
    if any(term.get("topologyKey") == _CLIQUE for term in required_terms(pod, "podAffinity")):
        return
    for entry in pod["spec"].get("resourceClaims") or ():
        if name := entry.get("resourceClaimTemplateName"):
            yield namespace_of(pod), name


def _is_of_domain(template: Key, cluster: ClusterSnapshot) -> bool:
    """Returns whether a claim template requests a channel of a ComputeDomain."""
    stored = cluster.find("ResourceClaimTemplate", *template)
    if stored is None:
        return False
    claim = claim_from_json({"metadata": {}, "spec": to_v1(stored)["spec"].get("spec", {})})
    requests = claim.spec.devices.requests
    return any(r.exactly and r.exactly.device_class_name == CHANNEL_CLASS for r in requests)

"""Explains the extended resources of a pod that neither a DeviceClass nor a node offers."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Final

from dra_core.allocation.explaining import host_sets
from dra_core.allocation.explaining.explanation import RESTORE_CLASS
from dra_core.allocation.placement.extended_resources import dropped_name, implied_class
from dra_core.allocation.placement.feasible_nodes import SchedulingContext
from dra_core.allocation.placement.nodes import allocatable_of, offered, requests
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import listed
from dra_core.wire import JSON
from dra_core.workloads.pod_claims import unknown

_RESOURCES_SHOWN: Final = 5


def explain(pod: JSON, context: SchedulingContext, cluster: ClusterSnapshot) -> Iterator[Finding]:
    """Yields a finding for each such resource, with what the pod could request instead."""
    of_classes = set(context.backed)
    of_classes.update(item.spec.extended_resource_name or "" for item in cluster.classes.values())
    names = sorted(name for name in requests(pod).keys() - of_classes if "/" in name)
    if not names:
        return
    # A node keeps the name of a resource, with the amount 0, when its device plugin drops it.
    of_nodes = {name for node in cluster.nodes() for name in allocatable_of(node)}
    available = _offered_by_nodes(cluster)
    known = of_classes | of_nodes
    for name in names:
        if name in available:
            continue
        domain = name.partition("/")[0]
        siblings = sorted(other for other in available if other.startswith(f"{domain}/"))
        dropped = dropped_name(name, pod, cluster.classes, drops=cluster.drops_extended_resources)
        if name in of_nodes and not (dropped and dropped.facts["class"]):
            if siblings:
                text = f"no node has more than 0 of {name}{_instead(siblings)}"
                yield Finding(Code.CLASS_MISSING, text, {"resource": name})
        elif dropped:
            yield replace(dropped, text=dropped.text + _instead(siblings))
        elif not cluster.whole and not cluster.knows("DeviceClass"):
            doubt = f"it cannot be told whether one provides {name}"
            finding = unknown("DeviceClass", doubt)
            yield replace(finding, text=finding.text + _instead(siblings))
        else:
            text = f"no DeviceClass has extendedResourceName {name}, and no device plugin offers it"
            text += _hints(name, known, siblings, cluster)
            yield Finding(Code.CLASS_MISSING, text, {"resource": name})


def _offered_by_nodes(cluster: ClusterSnapshot) -> set[str]:
    """Returns the extended resources of which some node has more than 0."""
    available = set()
    for node in cluster.nodes():
        for name in allocatable_of(node):
            if "/" in name and name not in available and offered(node, name) > 0:
                available.add(name)
    return available


def _instead(siblings: list[str]) -> str:
    """Returns the end of a message that names the resources of the same domain, or ""."""
    return f"; nodes offer {listed(siblings, _RESOURCES_SHOWN)}" if siblings else ""


def _hints(name: str, known: Collection[str], siblings: list[str], cluster: ClusterSnapshot) -> str:
    """Returns the end of the message for a resource that no node or class knows."""
    domain, _, short_name = name.partition("/")
    # The class of nvidia.com/gpu, for example, has the name of its driver gpu.nvidia.com.
    driver = implied_class(name) or f"{short_name}.{domain}"
    publishing = {pool.id[0] for pool in cluster.devices.pools()}
    similar = difflib.get_close_matches(name, known, 1, cutoff=0.85)
    lacks_class = driver in publishing and driver not in cluster.classes
    hints = ""
    if lacks_class:
        hints += f"; DeviceClass {driver} does not exist, but that driver runs: {RESTORE_CLASS}"
    if siblings != similar:
        hints += _instead(siblings)
    if similar:
        return f"{hints}; did you mean {similar[0]}?"
    if not hints:
        return "; create such a class"
    if lacks_class:
        return hints
    has_driver = any(f".{other}".endswith(f".{domain}") for other in publishing)
    if has_driver or host_sets.is_published(short_name, cluster.devices):
        hints += "; for the devices of a DRA driver, create such a class"
    return hints

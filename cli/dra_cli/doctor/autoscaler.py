"""The check of ``dra doctor`` for the ``host`` profile in a cluster with Cluster Autoscaler."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster import installed_programs
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import listed
from dra_core.pools import cards
from dra_core.wire.pods import has_ended

_TAINTS: Final = ("ToBeDeletedByClusterAutoscaler", "DeletionCandidateOfClusterAutoscaler")


def beside_host_profile(view: View) -> Iterator[Finding]:
    """Reports once that the autoscaler may take busy nodes with host devices for unused."""
    nodes = _nodes_with_host_slices(view.cluster)
    if not nodes:
        return
    if evidence := _evidence_of_autoscaler(view):
        text = (
            f"seems to run ({evidence}), and the host profile has ResourceSlices on "
            f"{listed(sorted(nodes))}. From version 1.35, the autoscaler measures such a node by "
            "its devices alone, so it can remove a busy node as unused"
        )
        yield Finding(Code.HOST_WITH_AUTOSCALER, "Cluster Autoscaler", text)


def _nodes_with_host_slices(cluster: ClusterSnapshot) -> set[str]:
    """Returns the nodes on which the host profile has ResourceSlices.

    Empty slices count too, because the autoscaler measures their nodes as unused.
    """
    pools = cluster.devices.pools()
    drivers = {cards.HOST_DRIVER}
    for pool in pools:
        if pool.devices and cards.is_of_host(pool.id[0], pool.devices[0].device):
            drivers.add(pool.id[0])
    slices = (item for pool in pools if pool.id[0] in drivers for item in pool.slices)
    return {item.spec.node_name for item in slices if item.spec.node_name}


def _evidence_of_autoscaler(view: View) -> str:
    """Returns what shows that the autoscaler runs, or "". A managed cluster hides its pod."""
    for (namespace, name), pod in view.cluster.objects.get("Pod", {}).items():
        if installed_programs.is_cluster_autoscaler(pod) and not has_ended(pod):
            return f"pod {namespace}/{name}"
    for (_, name), node in view.cluster.objects.get("Node", {}).items():
        for taint in (node.get("spec") or {}).get("taints") or ():
            if taint.get("key") in _TAINTS:
                return f"node {name} has the taint {taint['key']}"
    if view.has_autoscaler_status:
        return installed_programs.AUTOSCALER_STATUS
    return ""

"""The check of ``dra doctor`` for nodes that should have the devices for which pods wait."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Iterator

from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.allocation.explaining import idle_nodes
from dra_core.allocation.placement.nodes import requests
from dra_core.cluster import repair_phases
from dra_core.cluster.snapshot import key_of
from dra_core.errors import InvalidValue, listed
from dra_core.pending.pod_sizes import without_size
from dra_core.wire.pods import created_at, is_pending, node_of
from dra_core.workloads import workloads
from dra_core.workloads.pod_claims import PodClaims, pod_claims


def awaited(view: View) -> Iterator[Finding]:
    """Reports nodes that seem meant for waiting pods, but lack their kind of device.

    These are the nodes that ``dra explain`` blames, except new ones and those that a repair has
    paused.
    """
    # The waiting pods, by a node's name and the text that says which devices it lacks.
    pods_by_lack: dict[tuple[str, str], list[str]] = defaultdict(list)
    for group in _groups_of_waiting_pods(view):
        names = ["/".join(key_of(claims.pod)) for claims in group]
        with contextlib.suppress(InvalidValue):
            idle = idle_nodes.find(group[0].waiting, group[0].context(view.cluster), troubled=())
            for lack, nodes in idle.lacking.items():
                for node in nodes:
                    pods_by_lack[node, lack] += names
    paused = set(repair_phases.paused_nodes(view.cluster))
    for (node, lack), pods in sorted(pods_by_lack.items()):
        if node not in paused and view.lasts([created_at(view.cluster.fleet().nodes[node])]):
            text = f"has {lack}, but seems meant for pods that wait for one: {listed(sorted(pods))}"
            yield Finding(Code.DEVICES_MISSING, f"Node {node}", text)


def _groups_of_waiting_pods(view: View) -> list[list[PodClaims]]:
    """Groups the waiting pods that look for the same kinds of devices on the same nodes."""
    groups: dict[str, list[PodClaims]] = defaultdict(list)
    for pod in view.cluster.objects.get("Pod", {}).values():
        is_waiting = is_pending(pod) and not node_of(pod) and workloads.uses_devices(pod)
        if is_waiting and view.lasts([created_at(pod)]):
            with contextlib.suppress(InvalidValue):  # dra explain names a malformed claim
                claims = pod_claims(without_size(pod), view.cluster)
                groups[_grouping_key(claims)].append(claims)
    return list(groups.values())


def _grouping_key(claims: PodClaims) -> str:
    """Returns a key made of a pod's device classes, selectors, placement and resource names."""
    kinds = [
        (option.device_class_name, option.selectors)
        for claim in claims.waiting
        for request in claim.spec.devices.requests
        for option in ([request.exactly] if request.exactly else request.first_available)
    ]
    placement = workloads.only(claims.pod["spec"], ("nodeSelector", "affinity", "tolerations"))
    return str([kinds, placement, sorted(requests(claims.pod))])

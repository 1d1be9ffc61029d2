"""Tells the owner of a running pod that a device has a fault's taint, or awaits a repair."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster import device_problems, terminating
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.cluster.unapproved_cards import UnapprovedCards
from dra_core.errors import listed
from dra_core.model.claims import AllocationResult
from dra_core.model.taint_pairs import without_second_halves
from dra_core.wire import JSON, reduced
from dra_core.wire.pods import node_of, status_of


def of_pod(
    pod: JSON, results: Sequence[AllocationResult], cluster: ClusterSnapshot
) -> Iterator[Finding]:
    """``results`` are the pod's devices. Those that it only monitors are left out."""
    used = [result for result in results if not result.admin_access]
    if not may_have_failed(pod, used, cluster):
        return
    yield from _fault_taints(pod, used, cluster)
    yield from _unapproved_repairs(pod, used, cluster)


def may_have_failed(
    pod: JSON, results: Iterable[AllocationResult], cluster: ClusterSnapshot
) -> bool:
    """Returns whether a device of the pod is unhealthy, unpublished or tainted in any way."""
    for result in results:
        published = cluster.devices.find(result.device_id)
        if published is None or any(cluster.devices.taints_of(published)):
            return True
    return bool(reduced.unhealthy(pod))


def _fault_taints(
    pod: JSON, results: Iterable[AllocationResult], cluster: ClusterSnapshot
) -> Iterator[Finding]:
    claims = terminating.claims(pod, cluster)
    interfaces = {device for claim in claims for device in reduced.interfaces(status_of(claim))}
    for result in results:
        published = cluster.devices.find(result.device_id)
        if published is None:
            continue
        is_interface = result.device_id in interfaces
        names = [
            str(taint)
            for taint in without_second_halves(published.device.taints)
            if device_problems.is_fault(taint, result, is_interface=is_interface)
        ]
        if names:
            text = f"device {result.device_id} has a fault: its driver has set {listed(names)}"
            facts = {"device": str(result.device_id), "taints": names}
            yield Finding(Code.DEVICE_UNHEALTHY, text, facts)


def _unapproved_repairs(
    pod: JSON, results: Iterable[AllocationResult], cluster: ClusterSnapshot
) -> Iterator[Finding]:
    """Yields each card that awaits approval, and whose repair would drain a device of the pod."""
    unapproved = UnapprovedCards(cluster, node_of(pod))
    cards = filter(None, (unapproved.of(result.device_id) for result in results))
    for device, card in {card.device: card for card in cards}.items():
        what = "the reboot of its node" if card.repair else "its repair"
        text = (
            f"device {device} has failed ({card.approval.fault}); {what}, for which the pod must "
            f"leave, waits until an administrator runs: {card.command}"
        )
        facts = {"device": str(device), "policy": card.approval.policy}
        yield Finding(Code.DEVICE_UNHEALTHY, text, facts)

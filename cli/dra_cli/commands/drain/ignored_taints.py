"""Warns about schedulers and autoscalers that ignore a drain.

A warning never stops a drain, so objects that cannot be read are skipped.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from dra_cli.inputs import autoscaler
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.cel import CelError
from dra_core.cluster.installed_programs import AUTOSCALER_STATUS
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import DraError, listed
from dra_core.model.devices import DeviceId
from dra_core.model.reduced import ClaimInUse, Pod
from dra_core.wire import reduced
from dra_service.kube.snapshots import CORE, list_objects

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient

#: In most clusters this selects no pod, which keeps the request cheap.
_OF_OTHER_SCHEDULERS: Final = {"fieldSelector": "spec.schedulerName!=default-scheduler"}
#: How many nodes the suggested command names at most.
_NODES_MAX: Final = 5


def about_schedulers(
    client: ApiClient, snapshot: ClusterSnapshot, devices: Collection[DeviceId]
) -> Iterator[str]:
    """Yields a warning if pods of another scheduler use, or wait for, devices like these."""
    pods = _pods_of_other_schedulers(client)
    if not pods:
        return
    published = _published_devices(snapshot, devices)
    drivers = {device.driver for device in devices}
    classes = _classes_selecting(published, snapshot)
    schedulers = set()
    for pod in pods:
        for claim in _claims_of(pod, snapshot):
            if _competes(claim, drivers, classes):
                schedulers.add(pod.other_scheduler)
    if not schedulers:
        return
    noun = "scheduler" if len(schedulers) == 1 else "schedulers"
    yield (
        f"warning: pods with such devices use the {noun} {listed(sorted(schedulers))}, which may "
        "ignore the taint and allocate the devices again; to keep new pods away, also run: "
        f"kubectl cordon {_nodes_to_cordon(published)}"
    )


def about_autoscaler(
    client: ApiClient, snapshot: ClusterSnapshot, devices: Collection[DeviceId]
) -> Iterator[str]:
    """Yields a warning if Cluster Autoscaler may count these devices as free capacity of a node."""
    published = _published_devices(snapshot, devices)
    # node_selection[0] is the nodeName of the device or its slice.
    node_local = [device for device in published if device.node_selection[0]]
    if not node_local:
        return
    if not autoscaler.has_status_config_map(client):
        return
    nodes = _nodes_to_cordon(node_local)
    yield (
        f"warning: Cluster Autoscaler seems to run ({AUTOSCALER_STATUS}). It counts a "
        "drained or cordoned device as free, so it may add no node, or remove a healthy one; to "
        f"prevent that, also run: kubectl cordon {nodes}"
    )
    yield (
        "a cordoned node gets no new pods for its other devices either, and may be removed once "
        f"it is empty; when the devices are back in service, run: kubectl uncordon {nodes}"
    )


def _published_devices(
    snapshot: ClusterSnapshot, devices: Collection[DeviceId]
) -> list[PublishedDevice]:
    pools = snapshot.devices.pools()
    return [device for pool in pools for device in pool.devices if device.id in devices]


def _pods_of_other_schedulers(client: ApiClient) -> list[Pod]:
    pods = []
    with contextlib.suppress(DraError):
        for item in list_objects(client, f"{CORE}/pods", "Pod", _OF_OTHER_SCHEDULERS):
            with contextlib.suppress(DraError):
                pods.append(reduced.pod(item))
    return [pod for pod in pods if pod.other_scheduler and pod.claims and not pod.finished]


def _classes_selecting(devices: Sequence[PublishedDevice], snapshot: ClusterSnapshot) -> set[str]:
    names = set()
    for name, device_class in snapshot.classes.items():
        expressions = [item.expression for item in device_class.spec.selectors if item.expression]
        with contextlib.suppress(CelError):
            if any(all(map(device.is_selected_by, expressions)) for device in devices):
                names.add(name)
    return names


def _claims_of(pod: Pod, snapshot: ClusterSnapshot) -> Iterator[ClaimInUse]:
    for reference in pod.claims:
        if claim := snapshot.find("ResourceClaim", pod.namespace, reference.name):
            with contextlib.suppress(DraError):
                yield reduced.claim(claim)


def _competes(claim: ClaimInUse, drivers: Collection[str], classes: Collection[str]) -> bool:
    """Returns whether the claim has a device of these drivers, or waits for one of the classes."""
    if claim.results:
        return any(result.driver in drivers for result in claim.results)
    return any(device_class in classes for _, device_class in claim.classes)


def _nodes_to_cordon(devices: Sequence[PublishedDevice]) -> str:
    """Returns the devices' nodes, or a placeholder if they are unknown or too many."""
    nodes = {device.node_selection[0] or "" for device in devices}
    if not nodes or "" in nodes or len(nodes) > _NODES_MAX:
        return "NODE"
    return " ".join(sorted(nodes))

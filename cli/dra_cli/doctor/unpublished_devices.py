"""The check of ``dra doctor`` for allocated devices that no ResourceSlice has."""

from __future__ import annotations

import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

from dra_cli.doctor import claims, components
from dra_cli.doctor.findings import Code, Finding
from dra_cli.doctor.view import View
from dra_core.cluster import device_problems, driver_pods, repair_phases
from dra_core.cluster.rejections import pod_interfaces
from dra_core.cluster.unapproved_cards import UnapprovedCards
from dra_core.errors import listed
from dra_core.model.devices import DeviceId
from dra_core.wire.pods import node_of


def gone(view: View) -> Iterator[Finding]:
    """Reports allocated devices that are no longer published, by pool."""
    missing = _missing(view)
    if not missing:
        return
    published_pools = {pool.id for pool in view.cluster.devices.pools()}
    hidden = hidden_devices(view, missing)
    in_repair = repair_phases.devices_in_repair(view.cluster)
    users: dict[tuple[tuple[str, str], Code], list[str]] = defaultdict(list)
    unapproved = UnapprovedCards(view.cluster)
    for device in missing:
        if device.pool_id in published_pools and unapproved.of(device):
            continue
        for claim in view.cluster.devices.claims(device):
            is_lost = device not in hidden
            # Without its pool, the driver is probably down, and any pod needs it to terminate.
            if device.pool_id in published_pools:
                is_lost = is_lost and device not in in_repair and _may_have_pod(view, claim)
            code = Code.DEVICE_GONE if is_lost else Code.DEVICE_UNLISTED
            users[device.pool_id, code].append(f"{device.device} of claim {claim}")
    for ((driver, pool), code), names in users.items():
        text = f"devices in use are not published any more: {listed(names)}"
        advice = ""
        if code is Code.DEVICE_GONE and (driver, pool) in published_pools:
            advice = claims.LOSS_ADVICE
        yield Finding(code, f"pool {pool} of driver {driver}", text, advice)


def hidden_devices(view: View, unpublished: Iterable[DeviceId]) -> set[DeviceId]:
    """Returns those of the devices that may be unpublished only because a pod has them.

    A device is left out if its driver is known not to run on the node that its pool is named after.
    """
    interfaces = pod_interfaces(view.cluster)
    driver_runs: dict[tuple[str, str], bool] = defaultdict(bool)
    for installation in components.installations(view):
        for pod, driver in itertools.product(installation.pods, installation.drivers):
            driver_runs[driver, pod["spec"]["nodeName"]] |= driver_pods.is_running(pod)
    return {
        device
        for device in unpublished
        if not device_problems.of_unpublished(device, is_interface=device in interfaces)
        if driver_runs.get(device.pool_id, True)
    }


def _missing(view: View) -> Collection[DeviceId]:
    """Returns the allocated devices that are not published.

    Skips pools with a finding of their own, and nodes whose driver a repair has stopped.
    """
    cluster = view.cluster
    missing = cluster.devices.allocated() - {device.id for device in view.devices()}
    if not missing:
        return ()
    paused = repair_phases.paused_nodes(cluster)
    skipped = {pool.id for pool in cluster.devices.pools() if pool.problems}
    for repair in repair_phases.out_of_service(cluster):
        if repair.node in paused:
            skipped.add(repair.device.pool_id)
    # A pool is mostly named after its node.
    return sorted(d for d in missing if d.pool_id not in skipped and d.pool not in paused)


def _may_have_pod(view: View, claim: str) -> bool:
    """Returns whether a bound, unfinished pod has the claim, or whether that is unknown."""
    cluster = view.cluster
    if not cluster.knows("Pod"):
        return True
    namespace = claim.partition("/")[0]
    pods = (cluster.find("Pod", namespace, pod) for pod in cluster.pods_of_claim(claim))
    ended = cluster.ended_users(claim)
    return any(pod and node_of(pod) and pod["metadata"]["name"] not in ended for pod in pods)

"""Says how far the repair of a device has come, from DeviceRepairPolicies and DeviceRepairs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from dra_core.allocation.placement.inter_pod_rules import labels_of
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import TAINT_KEY
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint
from dra_core.pools.cards import cards
from dra_core.pools.taints import single_device
from dra_core.repair import waiting_cards
from dra_core.repair.device_repair import DeviceRepair
from dra_core.repair.repair_pods import REPAIR_LABEL, ROLE_LABEL, Role
from dra_core.repair.repair_progress import Repair, repair_name
from dra_core.repair.repair_states import PolicyPhase
from dra_core.wire import JSON
from dra_core.wire.pods import has_ended, node_of, status_of

#: The phase shown for a recorded fault whose repair has not begun.
_WAITING: Final = "Waiting"


def by_maintenance(cluster: ClusterSnapshot) -> dict[str, str]:
    """Returns the phase for the name of each DeviceMaintenance that a policy has made."""
    phases: dict[str, str] = {}
    for policy in cluster.objects.get("DeviceRepairPolicy", {}).values():
        status = policy.get("status") or {}
        phases |= {item["name"]: _WAITING for item in status.get("latched") or ()}
        phases |= {item["maintenance"]: item["phase"] for item in status.get("repairs") or ()}
    return phases


def of_device(taints: Iterable[DeviceTaint], phases: Mapping[str, str]) -> str:
    """Returns the phase of the repair that has tainted a device, or "".

    The taint identifies the repair even if the device is renamed. Its value names a
    DeviceMaintenance, with a suffix if that is not the repair's first.
    """
    names = [taint.value for taint in taints if taint.key == TAINT_KEY]
    matches = [phases.get(name) or phases.get(name.rpartition("-")[0]) for name in names]
    return min(filter(None, matches), key=lambda phase: phase == _WAITING, default="")


def out_of_service(cluster: ClusterSnapshot) -> Iterator[Repair]:
    """Yields the repairs that keep a card out of service. Incomplete records are skipped."""
    yield from _of_policies(cluster)
    yield from (repair for repair, _ in without_policy(cluster))


def without_policy(cluster: ClusterSnapshot) -> Iterator[tuple[Repair, str]]:
    """Yields the repairs that hold a card for a deleted policy, each with that policy's name."""
    policies = cluster.names("DeviceRepairPolicy", "default")
    for record in map(DeviceRepair, cluster.objects.get("DeviceRepair", {}).values()):
        repair = record.progress
        if repair and repair.is_out and record.policy not in policies:
            yield repair, record.policy


def _of_policies(cluster: ClusterSnapshot) -> Iterator[Repair]:
    for policy in cluster.objects.get("DeviceRepairPolicy", {}).values():
        yield from of_policy(policy)


def of_policy(policy: JSON) -> Iterator[Repair]:
    """Yields the repairs of one policy that keep a card out of service."""
    for item in (policy.get("status") or {}).get("repairs") or ():
        try:
            repair = Repair.read(item)
        except (LookupError, TypeError, ValueError):
            continue
        if repair.is_out:
            yield repair


def devices_in_repair(cluster: ClusterSnapshot) -> set[DeviceId]:
    """Returns the devices whose repair runs or waits, except under a dry run."""
    devices: set[DeviceId] = set()
    maintenances: set[str] = set()
    for policy in cluster.objects.get("DeviceRepairPolicy", {}).values():
        status = status_of(policy)
        # A snapshot has no spec.
        if (policy.get("spec") or {}).get("dryRun") or status.get("phase") == PolicyPhase.DRY_RUN:
            continue
        if status.get(waiting_cards.FIELD) or status.get("waiting"):
            devices.update(card.device for card in waiting_cards.of_policy(policy))
            maintenances.update(latch["name"] for latch in status.get("latched") or ())
        for repair in of_policy(policy):
            devices |= repair.device_ids
            maintenances.add(repair.name)
    # The rules also name twins, virtual functions and the partitions of a waiting card.
    for rule in cluster.devices.rules.by_key.values():
        taint = rule.spec.taint
        is_own = not maintenances.isdisjoint((taint.value, repair_name(taint.value)))
        if taint.key == TAINT_KEY and is_own and (device := single_device(rule.spec)):
            devices.add(device)
    return devices


def requested(cluster: ClusterSnapshot) -> dict[DeviceId, str]:
    """Returns, by published device, the name of an approval or a request that has yet to start."""
    names: dict[DeviceId, str] = {}
    for record in map(DeviceRepair, cluster.objects.get("DeviceRepair", {}).values()):
        if "card" not in record.data.get("spec", {}):  # as in a snapshot
            continue
        if record.is_request and cluster.devices.has_pool(record.device.pool_id):
            devices = cluster.devices.pool(record.device.pool_id).devices
            pool = cards({device.id: device.traits for device in devices})
            names |= dict.fromkeys(record.card.among(pool), record.name)
    return names


def pause_role(pod: JSON) -> str:
    """Returns the role of a repair's pod that keeps others off its node, otherwise ""."""
    role = labels_of(pod).get(ROLE_LABEL, "")
    return role if role in (Role.GATE, Role.HOLDER, Role.GUARD) and not has_ended(pod) else ""


def holders(cluster: ClusterSnapshot) -> dict[str, JSON]:
    """Returns, by node, the pod that keeps the driver off it. It can outlast its policy."""
    pods = cluster.objects.get("Pod", {}).values()
    return {node_of(pod): pod for pod in pods if pause_role(pod) == Role.HOLDER}


def paused_nodes(cluster: ClusterSnapshot) -> dict[str, str]:
    """Returns, by node, the name of the repair that keeps the driver and other clients off it."""
    paused = {node: labels_of(pod).get(REPAIR_LABEL, "") for node, pod in holders(cluster).items()}
    for repair in _of_policies(cluster):
        if repair.pause and not repair.pause.ended_at:
            paused[repair.node] = repair.name
    return paused


def unpublished(cluster: ClusterSnapshot) -> Iterator[Repair]:
    """Yields the repairs whose card is in no ResourceSlice."""
    if not cluster.knows("ResourceSlice"):
        return
    pools = {pool.id: pool.devices for pool in cluster.devices.pools()}
    for repair in out_of_service(cluster):
        devices = pools.get(repair.device.pool_id, ())
        if not repair.among(cards({device.id: device.traits for device in devices})):
            yield repair

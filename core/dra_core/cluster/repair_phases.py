"""Says how far the repair of a device has come, from the status of the DeviceRepairPolicies."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import TAINT_KEY
from dra_core.control.repair_progress import Repair
from dra_core.model.taints import DeviceTaint
from dra_core.pools.cards import cards

#: For a latched fault whose repair has not begun.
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
    """The taint follows the card under any name. A further maintenance of a repair has a suffix."""
    names = [taint.value for taint in taints if taint.key == TAINT_KEY]
    found = [phases.get(name) or phases.get(name.rpartition("-")[0]) for name in names]
    return min(filter(None, found), key=lambda phase: phase == _WAITING, default="")


def out_of_service(cluster: ClusterSnapshot) -> Iterator[Repair]:
    """Yields the repairs that hold a card. Files can have incomplete ones, which are left out."""
    for policy in cluster.objects.get("DeviceRepairPolicy", {}).values():
        for item in (policy.get("status") or {}).get("repairs") or ():
            try:
                repair = Repair.read(item)
            except (LookupError, TypeError, ValueError):
                continue
            if repair.is_out:
                yield repair


def pausing(cluster: ClusterSnapshot) -> Iterator[Repair]:
    """Yields the repairs that keep the driver and the other clients off their node."""
    for repair in out_of_service(cluster):
        if repair.pause and not repair.pause.ended_at:
            yield repair


def unpublished(cluster: ClusterSnapshot) -> Iterator[Repair]:
    """Yields the repairs whose card is in no ResourceSlice."""
    if not cluster.knows("ResourceSlice"):
        return
    pools = {pool.id: pool.devices for pool in cluster.devices.pools()}
    for repair in out_of_service(cluster):
        devices = pools.get(repair.device.pool_id, ())
        if not repair.among(cards({device.id: device.traits for device in devices})):
            yield repair

"""Finds the UUIDs of the cards of DeviceRepairs that name only a PCI address."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.errors import ApiForbidden
from dra_core.formats import is_dns_subdomain
from dra_core.model.vendors import NVIDIA
from dra_core.pools.cards import cards
from dra_core.repair import card_history
from dra_core.repair.card_history import Slot
from dra_core.repair.device_repair import DeviceRepair
from dra_service.kube.snapshots import RESOURCES, list_objects

if TYPE_CHECKING:
    from dra_service.kube.client import ApiClient


def completed(client: ApiClient, records: Sequence[DeviceRepair]) -> list[DeviceRepair]:
    """Returns copies of the records, with ``spec.card.uuid`` wherever it is known."""
    uuids = card_history.uuids(records, {})
    # The stored records of a GPU that is also published for passthrough can lack its UUID.
    slots = (Slot.of(record.spec["card"]) for record in records if not uuids[record.name])
    if nodes := {slot.node for slot in slots if slot.driver == NVIDIA and slot.address} - {""}:
        uuids = card_history.uuids(records, _published(client, nodes))
    return [_with_uuid(record, uuids[record.name]) for record in records]


def _with_uuid(record: DeviceRepair, uuid: str) -> DeviceRepair:
    if uuid == record.uuid:
        return record
    card = record.spec["card"] | {"uuid": uuid}
    return DeviceRepair(record.data | {"spec": record.spec | {"card": card}})


def _published(client: ApiClient, nodes: set[str]) -> dict[Slot, str]:
    """Returns the UUID of each GPU of these nodes, or none if the user may not list slices."""
    snapshot = ClusterSnapshot(whole=True)
    path = f"{RESOURCES}/resourceslices"
    with contextlib.suppress(ApiForbidden):
        for node in sorted(filter(is_dns_subdomain, nodes)):
            query = {"fieldSelector": f"spec.driver={NVIDIA},spec.nodeName={node}"}
            snapshot.add(list_objects(client, path, "ResourceSlice", query))
    published = {}
    for pool in snapshot.devices.pools():
        for card in cards({device.id: device.traits for device in pool.devices}).values():
            if card.address:
                published[Slot(*pool.id, card.node, card.address)] = card.uuid
    return published

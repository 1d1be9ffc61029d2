"""Finds the card that awaits approval for a device, from the status of DeviceRepairPolicies."""

from __future__ import annotations

from collections import defaultdict

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.control.maintenance import TAINT_KEY
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint, is_no_fault
from dra_core.pools.cards import cards
from dra_core.repair import waiting_cards
from dra_core.repair.latches import Latch
from dra_core.repair.waiting_cards import WaitingCard
from dra_core.wire.pods import status_of


class UnapprovedCards:
    """The waiting cards of a cluster, or only those that can concern the pods of ``node``."""

    def __init__(self, cluster: ClusterSnapshot, node: str = "") -> None:
        self._devices = cluster.devices
        #: By the name of the DeviceMaintenance that cordons the card meanwhile.
        self._by_cordon: dict[str, WaitingCard] = {}
        by_pool = defaultdict(list)
        for (_, name), policy in cluster.objects.get("DeviceRepairPolicy", {}).items():
            if (policy.get("spec") or {}).get("dryRun"):
                continue  # its status is out of date
            status = status_of(policy)
            by_card = {}
            for item in status.get(waiting_cards.FIELD, ()):
                if not node or item["card"].get("node") in (None, node):
                    card = WaitingCard.read(name, item)
                    by_card[card.holds[0]] = card
                    by_pool[card.device.pool_id].append(card)
            for item in status.get("latched", ()) if by_card else ():
                if not node or item.get("node") in (None, node):
                    latch = Latch.read(item)
                    if latch.card in by_card:
                        self._by_cordon[latch.name] = by_card[latch.card]
        self._by_device: dict[DeviceId, WaitingCard] = {}
        for waiting in by_pool.values():
            self._add(waiting)

    def _add(self, of_one_pool: list[WaitingCard]) -> None:
        pool = of_one_pool[0].device.pool_id
        devices = self._devices.pool(pool).devices if self._devices.has_pool(pool) else ()
        published = cards({device.id: device.traits for device in devices})
        for card in of_one_pool:
            for selector in card.holds:
                self._by_device |= dict.fromkeys(selector.among(published), card)
            if card.device not in published:
                self._by_device[card.device] = card

    def of(self, device: DeviceId) -> WaitingCard | None:
        """Returns the waiting card that the device is part of, or would leave service with."""
        if card := self._by_device.get(device):
            return card
        rules = self._devices.rules
        for key in rules.selecting(device) if self._by_cordon else ():
            if self._is_cordon(rules.by_key[key].spec.taint):
                return self._by_cordon[rules.by_key[key].spec.taint.value]
        return None

    def explains(self, device: DeviceId, taint: DeviceTaint) -> bool:
        """Returns whether a device's taint is the fault of a waiting card, or its cordon."""
        if self._is_cordon(taint):
            return True
        return device in self._by_device and not is_no_fault(taint.key)

    def _is_cordon(self, taint: DeviceTaint) -> bool:
        return taint.key == TAINT_KEY and taint.value in self._by_cordon

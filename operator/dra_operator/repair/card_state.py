"""Finds the card of a repair as it is published now, and what keeps a pod from starting on it."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.control import maintenance
from dra_core.control.eviction import SCHEDULER_DELAY
from dra_core.control.latches import cordon_kind
from dra_core.control.maintenance import POLICY_LABEL, TAINT_KEY, Group, Maintenance, Selector
from dra_core.control.repair import Spec
from dra_core.control.repair_progress import Repair, repair_name
from dra_core.control.repair_steps import Wait
from dra_core.model.devices import DeviceId
from dra_core.model.taints import Effect
from dra_core.pools.cards import Card, spelling
from dra_core.pools.taints import EffectiveTaint, single_device
from dra_core.wire import JSON
from dra_core.wire.metadata import created_at, label_of
from dra_core.wire.pods import is_deleting
from dra_operator.cache.cluster import ClusterCache

#: Keys of the taints that dragoman's drivers give to a failed device.
_DRIVER_FAULTS: Final = ("/unhealthy", "/removed")
#: A NoExecute taint by which a driver only says which of its layouts cannot be used now.
NO_FAULT: Final = "gpu.amd.com/memory-partition-conflict"
_CORDONED: Final = maintenance.Phase.CORDONED.value


def holders(
    devices: Collection[DeviceId],
    cards: Mapping[DeviceId, Card],
    maintenances: Mapping[str, JSON],
    cache: ClusterCache,
) -> set[str]:
    """Returns the maintenances that have one of the devices, also those without a taint yet.

    The cordons of policies do not count: they only keep pods away until a repair comes.
    """
    taints = (item.taint for device in devices for item in cache.taints_of(device))
    pools = {"", *(device.pool for device in devices)}
    found = {taint.value for taint in taints if taint.key == TAINT_KEY} | {
        name
        for name, data in maintenances.items()
        if not data["spec"].get("dryRun")
        and (data.get("status") or {}).get("phase") != maintenance.Phase.REFUSED.value
        for item in data["spec"]["devices"]
        if (item.get("pool") or "") in pools
        and not (selector := Selector.read(item)).expression
        and not selector.among(cards).isdisjoint(devices)
    }
    return {n for n in found if not (n in maintenances and cordon_kind(maintenances[n]))}


@dataclass(frozen=True, slots=True)
class CardState:
    """``cards`` are those of the repair's pool. ``maintenances`` were just read."""

    repair: Repair
    cards: Mapping[DeviceId, Card]
    maintenances: Mapping[str, JSON]

    @property
    def published(self) -> frozenset[DeviceId]:
        """All that the repair holds."""
        return self.repair.among(self.cards)

    @property
    def own(self) -> frozenset[DeviceId]:
        """The devices that stand for the failed one now: its card, or else its name."""
        first = self.repair.selectors[0]
        if first.is_card:
            return first.among(self.cards)
        return frozenset({self.repair.device} & self.cards.keys())

    @property
    def lost_names(self) -> frozenset[DeviceId]:
        """The stored names of the repair's devices that are now those of other cards."""
        return frozenset(self.repair.device_ids & self.cards.keys() - self.published)

    @property
    def devices(self) -> frozenset[DeviceId]:
        """The published devices, and the stored ones that nobody publishes."""
        return self.published | (self.repair.device_ids - self.lost_names)

    @property
    def replacement(self) -> str:
        """The UUID of another card that is in the place of the repair's, or ""."""
        uuids = {self.cards[device].uuid for device in self.own} - {""}
        if not self.repair.uuid or spelling(self.repair.uuid) in map(spelling, uuids):
            return ""
        return min(uuids, default="")

    @property
    def uncertain(self) -> frozenset[DeviceId]:
        """The devices that may be of the card, and that the repair does not hold."""
        return frozenset().union(*(self.cards[d].uncertain for d in self.own)) - self.published

    def as_published(self) -> Repair:
        """Returns the repair with the present names."""
        own = self.own
        names = self.published if own else self.devices
        repair = replace(self.repair, devices=tuple(sorted(device.device for device in names)))
        if own:
            device = repair.device if repair.device in own else min(own)
            card = self.cards[device]
            uuid = repair.uuid or card.uuid
            repair = replace(repair, device=device, uuid=uuid, node=repair.node or card.node)
        # A fault that a DeviceTaintRule reports stays with the old name, and only seems to be gone.
        is_renamed = (repair.device, repair.uuid) != (self.repair.device, self.repair.uuid)
        return replace(repair, revocable=False) if is_renamed or self.lost_names else repair

    def own_maintenances(self) -> dict[str, JSON]:
        return {name: data for name, data in self.maintenances.items() if self.repair.owns(name)}

    def is_hidden_by_pause(self, cache: ClusterCache) -> bool:
        """The kubelet deletes the slices of a stopped driver. The last published names count then.

        No other name can have come to be of the card, since no driver could publish it.
        """
        return self.repair.pause is not None and not cache.is_complete(self.repair.device.pool_id)

    def obstacle(self, cache: ClusterCache, now: datetime) -> Wait | None:
        """Returns None if a pod of the repair may start."""
        return self.other_holder(cache) or self.undrained(cache, now)

    def other_holder(self, cache: ClusterCache) -> Wait | None:
        """Of two repairs that have come to hold one card, the older one goes first."""
        repair = self.repair
        cards = dict(self.cards)
        devices = self.devices or frozenset({repair.device._replace(device="")})
        if not self.own:  # the selectors of others are compared with what the card last was
            unseen = devices.difference(cards)
            last = Card(unseen, repair.node, (repair.uuid,), (repair.selectors[0].address,))
            cards |= dict.fromkeys(unseen, last)
        for name in sorted(holders(devices, cards, self.maintenances, cache)):
            if not (repair.owns(name) or self._is_younger_repair(repair_name(name))):
                return Wait(
                    f"waits while DeviceMaintenance {name} has the card", pauses_timeout=True
                )
        return None

    def _is_younger_repair(self, name: str) -> bool:
        own = self.maintenances.get(self.repair.name)
        other = self.maintenances.get(name)
        if not (own and other and label_of(other, POLICY_LABEL)):
            return False
        return (created_at(other), name) > (created_at(own), self.repair.name)

    def undrained(self, cache: ClusterCache, now: datetime) -> Wait | None:
        """Returns None if all devices are tainted, and no pod can be using them."""
        for name, data in self.own_maintenances().items():
            status = data.get("status") or {}
            if is_deleting(data):
                return Wait(f"DeviceMaintenance {name} is being deleted")
            if status.get("observedGeneration") != data["metadata"]["generation"]:
                return Wait("the drain begins")
            if not (_is_drained(status) or self.is_hidden_by_pause(cache)):
                text = "; ".join([status["message"], *status.get("details", ())[:1]])
                may_finish = status["phase"] == _CORDONED
                return Wait(text, pauses_timeout=may_finish or self._may_leave(cache, now))
        # That status may be older than a new name, or than a claim that tolerates the taint.
        return self.untainted(cache, now) or self.in_use(cache, now)

    def untainted(self, cache: ClusterCache, now: datetime) -> Wait | None:
        """Returns None if the scheduler knows the repair's taint on each published device."""
        seen = times.add_seconds(now, -SCHEDULER_DELAY)
        for device in sorted(self.published):
            if not any(self._is_own(t) and t.since <= seen for t in cache.taints_of(device)):
                return Wait(f"{device.device} is being tainted")
        return None

    def in_use(self, cache: ClusterCache, now: datetime, but: str = "") -> Wait | None:
        """What cannot be judged counts as in use. ``but`` is a claim, as ``namespace/name``."""
        for claim, _ in cache.uses(self.devices):
            if str(claim) != but:
                may_leave = self._may_leave(cache, now)
                return Wait(f"claim {claim} uses the device", pauses_timeout=may_leave)
        if self.is_hidden_by_pause(cache):
            return None
        pool = self.repair.device.pool_id
        for claim, _ in cache.uses(cache.allocated_devices(*pool) - self.cards.keys()):
            if str(claim) != but:
                return Wait(f"claim {claim} uses a device that is not published, and may be of it")
        if cache.is_published(pool) and not cache.is_complete(pool):
            return Wait("the driver has not published all slices of the pool")
        return None

    def _may_leave(self, cache: ClusterCache, now: datetime) -> bool:
        """Returns whether a pod is left that waits for its budget, or terminates in time."""
        groups = maintenance.groups(cache.uses(self.devices))
        return any(self._may_leave_together(group, cache, now) for group in groups)

    def _may_leave_together(self, group: Group, cache: ClusterCache, now: datetime) -> bool:
        if not group.running:
            return not set(group.pods) <= set(cache.overdue_terminations())
        drain = Maintenance.read(self.maintenances[self.repair.name])
        if drain.deadline and not drain.is_overdue(now) and not group.is_refilled:
            return True
        rules = {
            (device, rule.spec.taint.known_effect): rule
            for name in self.own_maintenances()
            for rule in cache.rules_of_maintenance(name)
            if (device := single_device(rule.spec))
        }
        return not maintenance.obstacle(group, drain, self.devices, rules)

    def has_key_of(self, cache: ClusterCache, spec: Spec) -> bool:
        """NVIDIA's driver overwrites a fault with a later, harmless one under the same key."""
        taints = (item.taint for device in self.published for item in cache.taints_of(device))
        return any(spec.has_key(taint.key) for taint in taints)

    def is_tainted(self, cache: ClusterCache) -> bool:
        """Returns whether a rule of the repair's maintenances is left."""
        taints = (rule.spec.taint for rule in cache.objects_of(self.repair.device.pool_id).rules)
        return any(taint.key == TAINT_KEY and self.repair.owns(taint.value) for taint in taints)

    def broken(self, cache: ClusterCache, spec: Spec) -> Wait | None:
        """Returns None if the card is published, and no source calls it broken."""
        if not (self.own and cache.is_complete(self.repair.device.pool_id)):
            return Wait("stays out until the driver publishes the device", retry=True)
        for item in self._faults(cache, spec):
            return Wait(f"stays out while it has the taint {item.taint}, from {item.source}")
        if spec.unhealthy and self.published & cache.unhealthy_devices().keys():
            return Wait("stays out while the status of a pod calls it Unhealthy")
        return None

    def fault_taints(self, cache: ClusterCache, spec: Spec) -> list[EffectiveTaint]:
        """Returns the driver's own taints that keep the card out."""
        return [item for item in self._faults(cache, spec) if item.source.kind == "ResourceSlice"]

    def _faults(self, cache: ClusterCache, spec: Spec) -> Iterator[EffectiveTaint]:
        for item in (t for device in sorted(self.published) for t in cache.taints_of(device)):
            taint, effect = item.taint, item.taint.known_effect
            evicts = effect is Effect.NO_EXECUTE and item.source.kind == "ResourceSlice"
            if (
                spec.is_fault(taint)
                or (spec.has_key(taint.key) and effect is not Effect.NONE)
                or taint.key.endswith(_DRIVER_FAULTS)
                or (evicts and taint.key != NO_FAULT)
            ):
                yield item

    def _is_own(self, item: EffectiveTaint) -> bool:
        return item.taint.key == TAINT_KEY and self.repair.owns(item.taint.value)


def _is_drained(status: JSON) -> bool:
    """If none of a maintenance's names has ever been published, there is nothing to taint."""
    phase = maintenance.Phase(status["phase"])
    if phase is maintenance.Phase.PENDING:
        return status.get("devices") == 0
    return phase is maintenance.Phase.DONE

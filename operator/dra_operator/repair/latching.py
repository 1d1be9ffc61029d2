"""Computes the sticky faults (*latches*) of one policy: see :mod:`dra_core.repair.latches`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import NamedTuple

from dra_core import times
from dra_core.control.maintenance import POLICY_LABEL, Selector
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint
from dra_core.pools.cards import spelling
from dra_core.repair import latches
from dra_core.repair.latches import LATCHES_MAX, Latch
from dra_core.repair.repair_policy import NODE_GRACE, Policy, Spec
from dra_core.repair.repair_progress import maintenance_name
from dra_core.repair.repair_states import Remedy
from dra_core.wire import JSON
from dra_core.wire.metadata import label_of
from dra_core.wire.pods import is_deleting
from dra_operator.cache.pools import PoolId
from dra_operator.repair.faults import Fault, Symptom, Target
from dra_operator.repair.fleet import Fleet
from dra_operator.repair.nodes import NodeState


class WipedCordon(NamedTuple):
    """A cordon that preserves the taints which a driver restart has erased from a card."""

    name: str
    card: Sequence[Selector]
    taints: Sequence[DeviceTaint]

    def symptoms(self, spec: Spec) -> Iterator[Symptom]:
        first = self.card[0]
        device = DeviceId._make((first.driver, first.pool, first.device))
        for taint in filter(spec.is_fault, self.taints):
            since = taint.time_added or times.FIRST
            yield Symptom.of_taint(device, taint, since, spec)._replace(latest_fault_at=since)


@dataclass(frozen=True, slots=True)
class Latches:
    """The faults that a policy remembers in one step."""

    items: Sequence[Latch]
    #: The latches that have ended: a user has dismissed them, or they have expired because their
    #: node was deleted long ago or has rebooted.
    dismissed: Sequence[Latch]
    expired: Sequence[Latch]
    #: The number of faults that are not latched, because LATCHES_MAX is reached.
    unrecorded: int
    wiped: Sequence[WipedCordon]

    def symptoms(self, fleet: Fleet) -> Iterator[Symptom]:
        """Yields the faults on record, for their cards as they are published now."""
        remembered: list[tuple[Sequence[Selector], Symptom]] = []
        remembered += [([latch.card], symptom_of(latch)) for latch in self.items]
        for cordon in self.wiped:
            remembered += [(cordon.card, symptom) for symptom in cordon.symptoms(fleet.spec)]
        for card, symptom in remembered:
            if device := fleet.selected(fleet.among(card), symptom.device):
                uuid = card[0].uuid
                is_replaced = fleet.cards(device.pool_id)[device].is_other_than(uuid)
                yield symptom._replace(device=device, replaced_uuid=uuid if is_replaced else "")

    def of_unpublished_cards(
        self, fleet: Fleet, node_of: Callable[[str], NodeState], now: datetime
    ) -> Iterator[Fault]:
        """Yields the latched faults that need a reboot, and whose card is not published.

        A lost card can take its slices with it, or be missing after the reboot.
        """
        for latch in self.items:
            if latch.needs is not Remedy.REBOOT or fleet.among([latch.card]):
                continue
            if not any(item.has_names_of(latch.device) for item in fleet.spec.selectors):
                continue
            # After a reboot, the card counts as missing only once the driver has published its
            # pool.
            is_same_boot = bool(latch.boot_id) and latch.boot_id == node_of(latch.node).boot_id
            is_missing = bool(latch.boot_id) and fleet.pool(latch.device.pool_id).is_complete
            if not (is_same_boot or is_missing):
                continue
            device = latch.device
            uuid = latch.card.uuid
            # The fault has no device name if another card is published under that name now.
            names = frozenset({device} - fleet.cards(device.pool_id).keys())
            yield Fault(
                target=Target(device, names, latch.holds, uuid, latch.node, runs_pods=False),
                first=symptom_of(latch),
                symptoms=(symptom_of(latch),),
                failed={fleet.card_key(device, uuid): latch.began_at},
                due_in=(latch.began_at - now).total_seconds() + fleet.spec.min_fault_seconds,
            )


def new_latch(target: Target, symptom: Symptom, now: datetime) -> Latch:
    return Latch(
        device=target.device,
        node=target.node,
        holds=target.selectors,
        fault=symptom.text,
        since=now,
        # A fault from a pod's status gets no time, so that a test pod that reports Unhealthy does
        # not count as a new fault. Such reports are handled with the test's result.
        latest=times.FIRST if symptom.from_pods else symptom.since.replace(microsecond=0),
        from_pods=symptom.from_pods,
        needs=symptom.needs,
    )


def renewed(latch: Latch, sighting: Latch) -> Latch:
    """Updates a latch if ``sighting``, the latch of a fault that was just seen, is newer.

    The boot ID is cleared then, because the node may have rebooted.
    """
    if sighting.latest <= latch.latest:
        return latch
    return replace(latch, latest=sighting.latest, boot_id="")


@dataclass(frozen=True, slots=True)
class LatchReader:
    """Merges a policy's stored latches with new faults, and separates those that have ended."""

    policy: Policy
    fleet: Fleet
    maintenances: Mapping[str, JSON]
    now: datetime
    #: These read a node, with and without a cache. Both raise ApiError.
    recent_node: Callable[[str], NodeState]
    fresh_node: Callable[[str], NodeState]

    def read(
        self, inherited: Iterable[Latch], noted: Iterable[Latch], reported: Iterable[Symptom]
    ) -> Latches:
        """Returns the policy's current latches. Raises ApiError.

        ``inherited`` are those of an earlier policy of this name, ``noted`` are the faults seen
        since the status was last stored, and ``reported`` is what the sources say now.
        """
        kept = []
        dismissed = []
        expired = []
        for latch in map(self._with_node, self._stored_latches(inherited)):
            # Deleting a latch's cordon dismisses the latch.
            is_uncordoned = latch.maintenance_uid and latch.name not in self.maintenances
            if self.now >= times.add_seconds(latch.node_deleted or self.now, NODE_GRACE):
                expired.append(latch)
            elif is_uncordoned or latch.is_dismissed(self.policy.dismissed, self.now):
                dismissed.append(latch)
            else:
                kept.append(latch)
        merged = _merged(kept, noted, self.fleet)
        outlived = list(self._ended_by_reboot(merged, {symptom.device for symptom in reported}))
        expired += outlived
        merged = [latch for latch in merged if latch not in outlived]
        stored = set(self.policy.latched)
        items = [self._completed(latch, latch in stored) for latch in merged[:LATCHES_MAX]]
        return Latches(items, dismissed, expired, len(merged) - len(items), list(self._wiped()))

    def _ended_by_reboot(self, known: Sequence[Latch], reported: set[DeviceId]) -> Iterator[Latch]:
        """Yields the latches that a reboot has made obsolete.

        Their cards had only a "needs reboot" flag that several cards of the node shared. A card
        that is already in repair, or that is missing now, keeps its latch.
        """
        by_flag: dict[tuple[str, str, str], list[Latch]] = {}
        for latch in known:
            if latch.needs is Remedy.REBOOT and latch.boot_id:
                by_flag.setdefault((latch.node, latch.boot_id, latch.fault), []).append(latch)
        latches_of_card = Counter(latch.card for latch in known)
        in_repair = {item for r in self.policy.repairs if r.is_open for item in r.selectors}
        for (node, boot_id, _), sharing in by_flag.items():
            cards = [latch.card for latch in sharing]
            if len(cards) < 2 or not self._has_booted(node, boot_id):
                continue
            # Keep the latches while a source still reports on these cards. It can lag behind the
            # reboot, and its stale flag would be latched as a new fault.
            if not reported.isdisjoint(self.fleet.among(cards)):
                continue
            for latch in sharing:
                is_only_latch = latches_of_card[latch.card] == 1
                if is_only_latch and latch.card not in in_repair and self._is_published(latch):
                    yield latch

    def _has_booted(self, node: str, boot_id: str) -> bool:
        """Returns whether the node has rebooted since ``boot_id``, confirmed by a fresh read."""
        if self.recent_node(node).boot_id in ("", boot_id):
            return False
        return self.fresh_node(node).boot_id not in ("", boot_id)

    def _is_published(self, latch: Latch) -> bool:
        """Returns whether the latch's own card is published. A replacement needs a test instead."""
        devices = self.fleet.among([latch.card])
        cards = (self.fleet.cards(device.pool_id)[device] for device in devices)
        return bool(devices) and not any(card.is_other_than(latch.card.uuid) for card in cards)

    def _stored_latches(self, inherited: Iterable[Latch]) -> Iterable[Latch]:
        """Returns the stored and inherited latches, plus those rebuilt from their cordons.

        A policy that was recreated or restored has lost the latches of its status.
        """
        by_name = {latch.name: latch for latch in (*inherited, *self.policy.latched)}
        for name in sorted(self.maintenances.keys() - by_name.keys()):
            data = self.maintenances[name]
            is_own = label_of(data, POLICY_LABEL) == self.policy.name
            if is_own and latches.cordon_kind(data) == latches.LATCHED and not is_deleting(data):
                by_name[name] = Latch.of_cordon(data)
        return by_name.values()

    def _completed(self, latch: Latch, is_stored: bool) -> Latch:
        """Fills in a latch's name, and its node's boot ID if the policy needs that."""
        policy = self.policy
        if not latch.name:
            unique = [policy.uid, policy.resource_version, latch.card.uuid, latch.needs.value]
            latch = replace(latch, name=maintenance_name(latch.device, unique, latches.LATCHED))
        if latch.boot_id or not self.fleet.spec.follows_boots:
            return latch
        # Use the cache for a stored latch. Otherwise a node that has no boot ID, as in a sandbox,
        # would be read again in every step.
        read = self.recent_node if is_stored else self.fresh_node
        return replace(latch, boot_id=read(latch.node).boot_id)

    def _with_node(self, latch: Latch) -> Latch:
        """Records in a latch whether, and since when, its node is deleted."""
        is_published = not latch.node or self.fleet.cards(latch.device.pool_id)
        if not is_published and self.recent_node(latch.node).exists is False:
            return replace(latch, node_deleted=latch.node_deleted or self.now)
        return replace(latch, node_deleted=None) if latch.node_deleted else latch

    def _wiped(self) -> Iterator[WipedCordon]:
        for name, data in self.maintenances.items():
            if latches.cordon_kind(data) == latches.WIPED:
                card = [Selector.read(item) for item in data["spec"]["devices"]]
                yield WipedCordon(name, card, latches.wiped_taints(data))


def _merged(known: Sequence[Latch], noted: Iterable[Latch], fleet: Fleet) -> list[Latch]:
    """Adds the noted latches to the known ones, renewing those for the same card and remedy."""
    merged = list(known)
    indexes_by_pool: dict[PoolId, list[int]] = {}
    for index, latch in enumerate(known):
        indexes_by_pool.setdefault(latch.device.pool_id, []).append(index)
    for new in noted:
        in_pool = indexes_by_pool.get(new.device.pool_id, ())
        if matches := [index for index in in_pool if _is_same(known[index], new, fleet)]:
            merged[matches[0]] = renewed(merged[matches[0]], new)
        else:
            merged.append(new)
    return merged


def symptom_of(latch: Latch) -> Symptom:
    return Symptom(
        since=latch.began_at,
        device=latch.device,
        text=latch.fault,
        from_pods=latch.from_pods,
        latest_fault_at=latch.latest,
        needs=latch.needs,
        boot_id=latch.boot_id,
    )


def _is_same(latch: Latch, sighting: Latch, fleet: Fleet) -> bool:
    """Returns whether two latches are for the same card and remedy."""
    if latch.needs is not sighting.needs or _uuids_differ(latch.card.uuid, sighting.card.uuid):
        return False
    if latch.card == sighting.card:
        return True
    return bool(fleet.among([latch.card]) & fleet.among([sighting.card]))


def _uuids_differ(uuid: str, other: str) -> bool:
    """Returns whether two UUIDs are both known, and differ."""
    return bool(uuid and other) and spelling(uuid) != spelling(other)

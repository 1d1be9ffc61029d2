"""Keeps the latches of one policy, and their cordons: see :mod:`dra_core.control.latches`."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import datetime

from dra_core import times
from dra_core.control import latches
from dra_core.control.latches import LATCHES_MAX, Latch
from dra_core.control.maintenance import POLICY_LABEL, Selector
from dra_core.control.repair import NODE_GRACE, Policy, Spec
from dra_core.control.repair_progress import Repair, maintenance_name
from dra_core.control.repair_states import Phase, Remedy
from dra_core.errors import ApiError, counted, shorten
from dra_core.model.devices import DeviceId
from dra_core.pools.cards import spelling
from dra_core.wire import JSON
from dra_core.wire.metadata import label_of
from dra_core.wire.pods import is_deleting
from dra_operator.cache.cluster import Pool
from dra_operator.repair.client import RepairClient
from dra_operator.repair.fleet import Fleet, Symptom
from dra_operator.repair.nodes import Nodes
from dra_operator.repair.observed import Observed


class Latches:
    """A fault is noted when it is seen, and becomes a latch with the next status."""

    def __init__(self, client: RepairClient, nodes: Nodes) -> None:
        self._client = client
        self._nodes = nodes
        self._noted: dict[tuple[Selector, Remedy], Latch] = {}
        #: The UID of the policy that last stored its latches, and those latches.
        self._stored: tuple[str, Sequence[Latch]] = ("", ())
        self._policy_uid = ""
        #: Those that a person has dismissed in this step.
        self.dismissed: list[Latch] = []
        #: The latches of the next status.
        self.items: list[Latch] = []
        self._unrecorded = 0
        #: The cordons that this step has deleted.
        self._deleted: set[str] = set()
        #: By the name of a cordon: its card, and the wiped taint that is a fault for this policy.
        self._wiped: dict[str, tuple[list[Selector], Symptom]] = {}

    def note(self, sighting: Latch) -> None:
        key = sighting.card, sighting.needs
        self._noted[key] = _renewed(self._noted.get(key, sighting), sighting)

    def has_news(self, fleet: Fleet) -> bool:
        return self._merged(self.items, fleet)[:LATCHES_MAX] != self.items

    def stored(self) -> None:
        """The status has ``items`` now."""
        self._noted.clear()
        self._stored = self._policy_uid, tuple(self.items)

    def load(
        self, policy: Policy, fleet: Fleet, maintenances: Mapping[str, JSON], now: datetime
    ) -> None:
        """Begin a step. Raises ApiError."""
        self._policy_uid = policy.uid
        self._deleted.clear()
        self.dismissed = []
        kept = []
        for known in self._known(policy, maintenances):
            latch = self._follow_node(known, fleet, now)
            is_uncordoned = latch.maintenance_uid and latch.name not in maintenances
            if now >= times.add_seconds(latch.node_deleted or now, NODE_GRACE):
                self._delete([latch.name], maintenances)
            elif is_uncordoned or latch.is_dismissed(policy.dismissed, now):
                self._delete([latch.name], maintenances)
                self.dismissed.append(latch)
            else:
                kept.append(latch)
        merged = self._merged(kept, fleet)
        self.items = [self._completed(item, policy, fleet.spec) for item in merged[:LATCHES_MAX]]
        self._unrecorded = len(merged) - len(self.items)
        self._wiped = dict(_wiped(fleet, maintenances))

    def _known(self, policy: Policy, maintenances: Mapping[str, JSON]) -> Iterable[Latch]:
        """A policy that was recreated or restored has lost the latches of its status."""
        uid, remembered = self._stored
        found = {latch.name: latch for latch in remembered if uid != policy.uid}
        found |= {latch.name: latch for latch in policy.latched}
        for name in sorted(maintenances.keys() - found.keys()):
            data = maintenances[name]
            is_own = label_of(data, POLICY_LABEL) == policy.name
            if is_own and latches.cordon_kind(data) == latches.LATCHED and not is_deleting(data):
                found[name] = Latch.of_cordon(data)
        return found.values()

    def _completed(self, latch: Latch, policy: Policy, spec: Spec) -> Latch:
        if not latch.name:
            unique = [policy.uid, policy.resource_version, latch.card.uuid, latch.needs.value]
            latch = replace(latch, name=maintenance_name(latch.device, unique, latches.LATCHED))
        if latch.boot_id or not spec.follows_boots:
            return latch
        # Without a boot ID, as in a sandbox, the node is not asked again at each step.
        read = self._nodes.state if latch in policy.latched else self._nodes.read
        return replace(latch, boot_id=read(latch.node).boot_id)

    def _follow_node(self, latch: Latch, fleet: Fleet, now: datetime) -> Latch:
        is_published = not latch.node or fleet.cards(latch.device.pool_id)
        is_gone = not is_published and self._nodes.state(latch.node).exists is False
        return replace(latch, node_deleted=(latch.node_deleted or now) if is_gone else None)

    def _merged(self, known: Sequence[Latch], fleet: Fleet) -> list[Latch]:
        found = list(known)
        places: dict[Pool, list[int]] = {}
        for at, latch in enumerate(known):
            places.setdefault(latch.device.pool_id, []).append(at)
        for new in self._noted.values():
            near = places.get(new.device.pool_id, ())
            if same := [at for at in near if _is_same(known[at], new, fleet)]:
                found[same[0]] = _renewed(found[same[0]], new)
            else:
                found.append(new)
        return found

    def symptoms(self, fleet: Fleet) -> Iterator[Symptom]:
        """Yields the faults on record, for their cards as they are published now."""
        records = [([item.card], _symptom(item)) for item in self.items]
        for card, symptom in (*records, *self._wiped.values()):
            if device := fleet.selected(fleet.among(card), symptom.device):
                uuid = card[0].uuid
                is_replaced = _differ(uuid, fleet.cards(device.pool_id)[device].uuid)
                yield symptom._replace(device=device, replaced_uuid=uuid if is_replaced else "")

    def release(self, ended: Collection[Repair], fleet: Fleet, known: Mapping[str, JSON]) -> None:
        """Forget the faults that repairs, or a person in their place, have dealt with."""
        for repair in ended:
            over = [i.name for i in self.items if _is_over(repair, fleet, i.holds[:1], i.latest)]
            over += [n for n, (c, s) in self._wiped.items() if _is_over(repair, fleet, c, s.since)]
            self._delete(over, known)
            self.items = [item for item in self.items if item.name not in over]
            self._wiped = {name: item for name, item in self._wiped.items() if name not in over}

    def _delete(self, names: Collection[str], maintenances: Mapping[str, JSON]) -> None:
        for name in maintenances.keys() & names:
            self._client.delete_maintenance(name)
            self._deleted.add(name)

    def cordon(self, observed: Observed, repairs: Sequence[Repair]) -> Iterator[str]:
        """Cordon the cards of stored latches that no repair holds. Yields what has failed."""
        policy = observed.policy
        fleet = observed.fleet
        known = observed.maintenances
        repairs = [repair for repair in repairs if repair.is_open]
        stored = {item.name for item in policy.latched}
        held = frozenset().union(*(fleet.among(repair.selectors) for repair in repairs))
        selectors = {item for repair in repairs for item in repair.selectors}
        for at, item in enumerate(self.items):
            is_held = item.holds[0] in selectors or fleet.among(item.holds[:1]) & held
            if item.name in stored and not (item.maintenance_uid or is_held):
                try:
                    made = known.get(item.name) or self._client.create_maintenance(
                        item.cordon(policy.name)
                    )
                except ApiError as error:
                    yield f"{item.device}: not cordoned: {error}"
                    return
                self.items[at] = replace(item, maintenance_uid=made["metadata"]["uid"])

    def without_source(self, observed: Observed, repairs: Sequence[Repair]) -> Iterator[str]:
        """Yields the faults that wait for a repair although nothing reports them any more."""
        fleet = observed.fleet
        busy = fleet.among(item for r in repairs if r.is_open for item in r.selectors)
        busy |= {item.device for item in observed.symptoms if not item.kept}
        for item in self.items:
            devices = fleet.among([item.card])
            if devices and devices.isdisjoint(busy):
                yield (
                    f"{item.device}: the source of its fault is gone, but the latch still counts; "
                    f"{_how_to_dismiss(item, observed.policy)}"
                )

    def details(self, observed: Observed) -> Iterator[str]:
        """Yields what waits for a person."""
        policy = observed.policy
        fleet = observed.fleet
        known = observed.maintenances
        now = observed.now
        if self.items and policy.dismissed and not latches.is_dismissal(policy.dismissed, now):
            first = self.items[0]
            yield (
                f"{latches.DISMISSED}={shorten(policy.dismissed)} dismisses nothing; use a name "
                f"such as {first.name}, or a past time such as {times.text(first.since)}"
            )
        if self._unrecorded:
            more = counted(self._unrecorded, "further fault")
            yield f"{more} cannot be latched, since the limit is {LATCHES_MAX}"
        for item in self.items:
            if not fleet.selected(fleet.among(item.holds[:1])):
                yield (
                    f"{item.device}: has a fault, but is not published or not selected; "
                    f"{_how_to_dismiss(item, policy)}"
                )
        repaired = {item.name for item in self.items} | self._wiped.keys() | self._deleted
        for name in sorted(known.keys() - repaired):
            labels = known[name]["metadata"].get("labels") or {}
            if latches.cordon_kind(known[name]) and labels.get(POLICY_LABEL) == policy.name:
                yield (
                    f"a card stays cordoned ({known[name]['spec'].get('reason')}); to release it, "
                    f"run: dra uncordon --name {name}"
                )


def _how_to_dismiss(latch: Latch, policy: Policy) -> str:
    return (
        f"to dismiss it, run: kubectl annotate --overwrite devicerepairpolicy {policy.name} "
        f"{latches.DISMISSED}={latch.name}"
    )


def _symptom(latch: Latch) -> Symptom:
    return Symptom(
        since=latch.since,
        device=latch.device,
        text=latch.fault,
        from_pods=latch.from_pods,
        kept=latch.latest,
        needs=latch.needs,
        boot_id=latch.boot_id,
    )


def _renewed(latch: Latch, sighting: Latch) -> Latch:
    """A newer fault may be from a later boot."""
    if sighting.latest <= latch.latest:
        return latch
    return replace(latch, latest=sighting.latest, boot_id="")


def _is_same(latch: Latch, sighting: Latch, fleet: Fleet) -> bool:
    if latch.needs is not sighting.needs or _differ(latch.card.uuid, sighting.card.uuid):
        return False
    if latch.card == sighting.card:
        return True
    return bool(fleet.among([latch.card]) & fleet.among([sighting.card]))


def _differ(uuid: str, other: str) -> bool:
    return bool(uuid and other) and spelling(uuid) != spelling(other)


def _is_over(repair: Repair, fleet: Fleet, card: Sequence[Selector], latest: datetime) -> bool:
    """A fault that began while the card was being returned is a new one."""
    if repair.phase is Phase.RETURNED and latest > (repair.repaired_at or times.LAST):
        return False
    return card[0] in repair.selectors or bool(fleet.among(card) & fleet.among(repair.selectors))


def _wiped(
    fleet: Fleet, maintenances: Mapping[str, JSON]
) -> Iterator[tuple[str, tuple[list[Selector], Symptom]]]:
    for name, data in maintenances.items():
        if latches.cordon_kind(data) == latches.WIPED:
            card = [Selector.read(item) for item in data["spec"]["devices"]]
            device = DeviceId._make((card[0].driver, card[0].pool, card[0].device))
            for taint in filter(fleet.spec.is_fault, latches.wiped_taints(data)):
                since = taint.time_added or times.FIRST
                yield name, (card, fleet.symptom_of(device, taint, since)._replace(kept=since))

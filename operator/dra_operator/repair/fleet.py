"""The devices that a DeviceRepairPolicy looks after, and which of them have failed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final, NamedTuple

from dra_core import times
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.cel import CelError
from dra_core.control.latches import Latch
from dra_core.control.maintenance import Selector
from dra_core.control.repair import Spec
from dra_core.control.repair_progress import Repair
from dra_core.control.repair_states import Remedy
from dra_core.errors import printable
from dra_core.model.devices import DeviceId
from dra_core.model.taints import DeviceTaint
from dra_core.names import DriverName, PoolName
from dra_core.pools import hardware
from dra_core.pools.cards import Card, Traits, cards, spelling
from dra_operator.cache.cluster import ClusterCache, Pool
from dra_operator.cache.pool_members import PoolMembers

#: Characters of a driver's message that are kept in the status.
_MESSAGE_MAX: Final = 200


@dataclass(frozen=True, slots=True)
class _Member:
    traits: Traits
    selected: bool
    #: By a ``together`` that is written out.
    links: tuple[str, ...]
    #: Its taints in its slice that are faults.
    faults: tuple[DeviceTaint, ...]

    @property
    def has_attribute(self) -> bool:
        """Whether it has one of ``spec.together.attributes``."""
        return any(link.startswith("=") for link in self.links)


class Symptom(NamedTuple):
    """One source says that a device has a fault."""

    since: datetime
    device: DeviceId
    text: str
    from_pods: bool = False
    #: If the source is a latch or a cordon: when the newest fault that it keeps began.
    kept: datetime | None = None
    needs: Remedy = Remedy.RESET
    #: For a latch: the boot ID of the node at the fault, if it is known.
    boot_id: str = ""
    #: For a latch whose card has been replaced by this one: the UUID of that card.
    replaced_uuid: str = ""


@dataclass(frozen=True, slots=True)
class Fault:
    """All that is said of the devices that are drained together."""

    #: The device, and those that are drained with it.
    device: DeviceId
    group: frozenset[DeviceId]
    symptoms: tuple[Symptom, ...]
    #: The cards of the group that have a fault, each with its beginning.
    failed: dict[Selector, datetime]
    text: str
    from_pods: bool
    since: datetime
    #: Whether it has lasted for ``when.for``.
    has_lasted: bool
    #: Set if the card has no fault of its own.
    replaced_uuid: str

    @property
    def is_kept(self) -> bool:
        """Whether it is on record, and so cannot go by itself."""
        return any(item.kept for item in self.symptoms)

    def is_before_boot(self, boot_id: str) -> bool:
        """Returns whether all that is on record is from before this boot of the node."""
        boots = {item.boot_id for item in self.symptoms if item.kept}
        return bool(boot_id and boots) and boots.isdisjoint({"", boot_id})


@dataclass(frozen=True, slots=True)
class _Layout:
    """The devices of a pool, each with its card and with all that is drained with it."""

    members: Mapping[DeviceId, _Member]
    cards: Mapping[DeviceId, Card]
    groups: Mapping[DeviceId, frozenset[DeviceId]]
    #: Each step asks the same about each faulty card, so the answers are kept.
    _matches: dict[Selector, frozenset[DeviceId]] = field(default_factory=dict)
    _selectors: dict[DeviceId, tuple[Selector, ...]] = field(default_factory=dict)

    def matches(self, selector: Selector) -> frozenset[DeviceId]:
        if selector not in self._matches:
            self._matches[selector] = selector.among(self.cards)
        return self._matches[selector]

    def selectors(self, device: DeviceId) -> tuple[Selector, ...]:
        if device not in self._selectors:
            self._selectors[device] = tuple(self.holds(self.groups[device], {device}))
        return self._selectors[device]

    def holds(self, devices: Collection[DeviceId], first: Collection[DeviceId]) -> list[Selector]:
        """Selects whole cards by what identifies them, and the rest by name."""
        found: dict[Selector, None] = {}
        for device in sorted(devices, key=lambda device: (device not in first, device)):
            card = self.cards[device]
            whole = Selector.of_card(card) if card.devices.issubset(devices) else None
            found[whole or Selector(*device)] = None
        return list(found)


class Fleet:
    """Keeps of each slice what a policy needs.

    ``drivers`` are those whose slices are kept; "" stands for all. With ``when.latch``, ``sighted``
    gets each fault in a slice at once, since the next version of the slice may not have it.
    """

    def __init__(
        self, spec: Spec, drivers: Collection[str], sighted: Callable[[Fleet, Symptom], None]
    ) -> None:
        self.spec = spec
        self._sighted = sighted
        self._drivers = drivers
        self._members: PoolMembers[_Member] = PoolMembers()
        #: Only of the pools that have had a fault since their last change.
        self._layouts: dict[Pool, _Layout] = {}
        self._errors: dict[str, str] = {}
        self._sizes: dict[Pool, tuple[int, int]] = {}
        #: When each fault in the status of a pod was first seen; that has no time.
        self._unhealthy_since: dict[DeviceId, datetime] = {}
        #: The UUIDs and addresses in each pool, once an alert has needed them.
        self._identities: dict[Pool, set[str]] = {}

    def warnings(self) -> Iterator[str]:
        """Yields signs of a mistake in the policy, such as a misspelt name."""
        parts = map(self._members.of, self._members.pools)
        names = self.spec.attributes
        if self._errors:
            yield min(self._errors.values())
        elif not self.sizes()[0]:
            yield "no published device matches spec.devices"
        elif names and not any(m.has_attribute for part in parts for m in part.values()):
            yield f"spec.together.attributes: no device has the attribute {' or '.join(names)}"

    def wants(self, driver: str) -> bool:
        return "" in self._drivers or driver in self._drivers

    def update(self, uid: str, devices: Sequence[PublishedDevice]) -> None:
        self._errors.pop(uid, None)
        is_wanted = devices and self.wants(devices[0].id.driver)
        kept = devices if is_wanted else ()
        if pool := self._members.update(uid, kept, lambda device: self._member(uid, device)):
            self._sizes.pop(pool, None)
            self._layouts.pop(pool, None)
            self._identities.pop(pool, None)
            if self.spec.latch and any(device.device.taints for device in kept):
                for device, member in self._members.of(pool).items():
                    for taint in member.faults:
                        since = taint.time_added or times.FIRST
                        self._sighted(self, self.symptom_of(device, taint, since))

    def _member(self, uid: str, device: PublishedDevice) -> _Member:
        spec, selected = self.spec, False
        for selector in spec.selectors:
            try:
                selected = selected or selector.selects(device)
            except CelError as error:
                text = f"the expression fails for {device.id}: {error}; set driver or use has()"
                self._errors.setdefault(uid, text)
        faults = tuple(filter(spec.is_fault, device.device.taints))
        return _Member(device.traits, selected, spec.links(device), faults)

    def _new_layout(self, pool: Pool) -> _Layout:
        members = self._members.of(pool)
        found = cards({device: item.traits for device, item in members.items()})
        if self.spec.by_card:
            return _Layout(members, found, {device: card.devices for device, card in found.items()})
        return _Layout(members, found, hardware.together({d: m.links for d, m in members.items()}))

    def _layout(self, pool: Pool) -> _Layout:
        if pool not in self._layouts:
            self._layouts[pool] = self._new_layout(pool)
        return self._layouts[pool]

    def cards(self, pool: Pool) -> Mapping[DeviceId, Card]:
        return self._layout(pool).cards

    def among(self, selectors: Iterable[Selector]) -> frozenset[DeviceId]:
        """Returns the published devices of selectors that each name a driver and a pool."""
        return frozenset().union(*(self._layout(_pool_of(s)).matches(s) for s in selectors))

    def selected(
        self, card: Collection[DeviceId], first: DeviceId | None = None
    ) -> DeviceId | None:
        """Returns a device of a card that the policy selects, if possible ``first``."""
        if first and first in card and self._is_selected(first):
            return first
        return min(filter(self._is_selected, card), default=None)

    def _is_selected(self, device: DeviceId) -> bool:
        member = self._layout(device.pool_id).members.get(device)
        return bool(member and member.selected)

    def cards_named(self, names: set[str]) -> dict[str, set[Card]]:
        """Returns the cards with each UUID or address, given in :func:`cards.spelling`."""
        found: dict[str, set[Card]] = {}
        for pool in self._members.pools if names else ():
            if pool not in self._identities:
                traits = [member.traits for member in self._members.of(pool).values()]
                texts = {text for item in traits for text in (item.uuid, item.address) if text}
                self._identities[pool] = set(map(spelling, texts))
            for card in set(self.cards(pool).values()) if self._identities[pool] & names else ():
                for name in (*map(spelling, card.uuids), *card.addresses):
                    found.setdefault(name, set()).add(card)
        return found

    def latch(self, symptom: Symptom, now: datetime) -> Latch | None:
        """Returns None if the policy does not select the device."""
        device = symptom.device
        if not self._is_selected(device):
            return None
        return Latch(
            device=device,
            node=self.cards(device.pool_id)[device].node,
            holds=self.selectors(device),
            fault=symptom.text,
            since=now,
            # The Unhealthy of a test pod has its own rules, and must not count as a new fault.
            latest=times.FIRST if symptom.from_pods else symptom.since.replace(microsecond=0),
            from_pods=symptom.from_pods,
            needs=symptom.needs,
        )

    def group(self, device: DeviceId) -> frozenset[DeviceId]:
        """Returns a published device, and those that are drained with it."""
        return self._layout(device.pool_id).groups[device]

    def selectors(self, device: DeviceId) -> tuple[Selector, ...]:
        """Returns what holds the group of a published device, first its own card."""
        return self._layout(device.pool_id).selectors(device)

    def is_card_of(self, repair: Repair, device: DeviceId) -> bool:
        """A card in the slot or with the name of a repaired one has a history of its own."""
        if repair.device.pool_id != device.pool_id:
            return False
        pool = self.cards(device.pool_id)
        if repair.uuid and pool[device].uuid and repair.holds:
            return repair.uuid == pool[device].uuid
        return not repair.among(pool).isdisjoint(self.group(device))

    def widened(self, repair: Repair, own: frozenset[DeviceId]) -> tuple[Selector, ...]:
        """Returns what a repair must hold, now that ``own`` stand for its failed device."""
        layout = self._layout(repair.device.pool_id)
        by_name = not repair.selectors[0].is_card
        held = repair.among(layout.cards)
        group = frozenset().union(*(layout.groups[d] for d in (held if by_name else own)))
        if not repair.holds:
            return tuple(dict.fromkeys([*layout.holds(group, own), *repair.selectors]))
        wanted = layout.holds(group, own) if group - held else ()
        return (*repair.holds, *(s for s in wanted if s.among(layout.cards) - held))

    def sizes(self) -> tuple[int, Counter[str]]:
        """Counts the selected groups that are drained together, and each driver's cards."""
        for pool in self._members.pools - self._sizes.keys():
            layout = self._new_layout(pool)
            selected = [device for device, item in layout.members.items() if item.selected]
            groups = {layout.groups[device] for device in selected}
            self._sizes[pool] = len(groups), len({layout.cards[device] for device in selected})
        found: Counter[str] = Counter()
        for (driver, _), (_, count) in self._sizes.items():
            found[driver] += count
        return sum(count for count, _ in self._sizes.values()), found

    def first_nodes(self) -> dict[str, str]:
        """Returns a node for each driver that has selected devices."""
        self.sizes()
        pools = {
            pool[0]: pool for pool in sorted(self._sizes, reverse=True) if self._sizes[pool][0]
        }
        return {
            driver: max(member.traits.node for member in self._members.of(pool).values())
            for driver, pool in pools.items()
        }

    def card_key(self, device: DeviceId, uuid: str = "") -> Selector:
        """Returns the same for all devices of a card. ``uuid`` is that of the card, if known."""
        card = self.cards(device.pool_id).get(device)
        if uuid := uuid or (card.uuid if card else ""):
            return Selector(device.driver, device.pool, uuid=uuid)
        return (card and Selector.of_card(card)) or Selector(
            *min(card.devices if card else [device])
        )

    def faults(self, symptoms: Iterable[Symptom], now: datetime) -> list[Fault]:
        """Returns one fault for each group, the oldest first."""
        by_group: dict[frozenset[DeviceId], list[Symptom]] = {}
        for item in sorted(symptoms, key=lambda item: (item.since, item.device, item.text)):
            if self._is_selected(item.device):
                by_group.setdefault(self.group(item.device), []).append(item)
        before = times.add_seconds(now, -self.spec.min_fault_seconds)
        return [self._fault(found, before) for found in by_group.values()]

    def _fault(self, symptoms: Sequence[Symptom], before: datetime) -> Fault:
        own = [item for item in symptoms if not item.replaced_uuid] or symptoms
        # A taint or an alert can still be seen once the pods are gone.
        lasting = [item for item in own if item.since <= before and not item.from_pods]
        first = (lasting or own)[0]
        return Fault(
            device=first.device,
            group=self.group(first.device),
            symptoms=tuple(own),
            failed={self.card_key(item.device): item.since for item in reversed(own)},
            text=first.text,
            from_pods=first.from_pods,
            since=first.since,
            has_lasted=first.since <= before,
            replaced_uuid=first.replaced_uuid,
        )

    def symptom_of(self, device: DeviceId, taint: DeviceTaint, since: datetime) -> Symptom:
        return Symptom(since, device, f"taint {taint}", needs=self.spec.needs(taint))

    def symptoms(self, cache: ClusterCache, now: datetime) -> Iterator[Symptom]:
        """Yields what taints and the status of pods say now."""
        spec = self.spec
        for device in cache.tainted_devices(spec.has_key):
            for item in cache.taints_of(device):
                if spec.is_fault(item.taint):
                    yield self.symptom_of(device, item.taint, item.since)
        unhealthy = cache.unhealthy_devices() if spec.unhealthy else {}
        known = self._unhealthy_since
        self._unhealthy_since = {device: known.get(device, now) for device in unhealthy}
        for device, message in unhealthy.items():
            text = f"Unhealthy: {printable(message)[:_MESSAGE_MAX]}" if message else "Unhealthy"
            yield Symptom(self._unhealthy_since[device], device, text, from_pods=True)


def _pool_of(selector: Selector) -> Pool:
    return DriverName(selector.driver), PoolName(selector.pool)

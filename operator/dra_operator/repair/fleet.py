"""The devices that a DeviceRepairPolicy looks after, and which of them have failed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from dra_core import times
from dra_core.allocation.allocator.devices import PublishedDevice
from dra_core.cel import CelError
from dra_core.control.maintenance import Selector
from dra_core.control.repair import Repair, Spec
from dra_core.errors import printable
from dra_core.model.devices import DeviceId
from dra_core.pools import hardware
from dra_core.pools.cards import Card, Traits, cards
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

    @property
    def has_attribute(self) -> bool:
        """Whether it has one of ``spec.together.attributes``."""
        return any(link.startswith("=") for link in self.links)


@dataclass(frozen=True, slots=True)
class Fault:
    device: DeviceId
    node: str
    #: The device, and those that are drained with it.
    group: frozenset[DeviceId]
    holds: tuple[Selector, ...]
    uuid: str
    #: The cards of the group that have a fault, each with its beginning.
    failed: dict[Selector, datetime]
    text: str
    from_pods: bool
    since: datetime
    #: Whether it has lasted for ``when.for``.
    has_lasted: bool


@dataclass(frozen=True, slots=True)
class _Layout:
    """The devices of a pool, each with its card and with all that is drained with it."""

    members: Mapping[DeviceId, _Member]
    cards: Mapping[DeviceId, Card]
    groups: Mapping[DeviceId, frozenset[DeviceId]]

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

    ``drivers`` are those whose slices are kept; "" stands for all.
    """

    def __init__(self, spec: Spec, drivers: Collection[str]) -> None:
        self._spec = spec
        self._drivers = drivers
        self._members: PoolMembers[_Member] = PoolMembers()
        #: Only of the pools that have had a fault since their last change.
        self._layouts: dict[Pool, _Layout] = {}
        self._errors: dict[str, str] = {}
        self._sizes: dict[Pool, tuple[int, int]] = {}
        #: When each fault in the status of a pod was first seen; that has no time.
        self._unhealthy_since: dict[DeviceId, datetime] = {}

    def warnings(self) -> Iterator[str]:
        """Yields signs of a mistake in the policy, such as a misspelt name."""
        parts = map(self._members.of, self._members.pools)
        names = self._spec.attributes
        if self._errors:
            yield min(self._errors.values())
        elif not self.sizes()[0]:
            yield "no published device matches spec.devices"
        elif names and not any(m.has_attribute for part in parts for m in part.values()):
            yield f"spec.together.attributes: no device has the attribute {' or '.join(names)}"

    def update(self, uid: str, devices: Sequence[PublishedDevice]) -> None:
        self._errors.pop(uid, None)
        is_wanted = devices and ("" in self._drivers or devices[0].id.driver in self._drivers)
        kept = devices if is_wanted else ()
        if pool := self._members.update(uid, kept, lambda device: self._member(uid, device)):
            self._sizes.pop(pool, None)
            self._layouts.pop(pool, None)

    def _member(self, uid: str, device: PublishedDevice) -> _Member:
        spec, selected = self._spec, False
        for selector in spec.selectors:
            try:
                selected = selected or selector.selects(device)
            except CelError as error:
                text = f"the expression fails for {device.id}: {error}; set driver or use has()"
                self._errors.setdefault(uid, text)
        traits, driver = device.traits, device.id.driver
        links = hardware.links(
            driver, device.device, spec.attributes, counter_sets=spec.counter_sets
        )
        return _Member(traits, selected, () if spec.by_card else (traits.original, *links))

    def _new_layout(self, pool: Pool) -> _Layout:
        members = self._members.of(pool)
        found = cards({device: item.traits for device, item in members.items()})
        if self._spec.by_card:
            return _Layout(members, found, {device: card.devices for device, card in found.items()})
        return _Layout(members, found, hardware.together({d: m.links for d, m in members.items()}))

    def _layout(self, pool: Pool) -> _Layout:
        if pool not in self._layouts:
            self._layouts[pool] = self._new_layout(pool)
        return self._layouts[pool]

    def cards(self, pool: Pool) -> Mapping[DeviceId, Card]:
        return self._layout(pool).cards

    def widened(self, repair: Repair, own: frozenset[DeviceId]) -> tuple[Selector, ...]:
        """Returns what a repair must hold, now that ``own`` stand for its failed device."""
        layout = self._layout(repair.device[:2])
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

    def card_key(self, device: DeviceId, uuid: str = "") -> Selector:
        """Returns the same for all devices of a card. ``uuid`` is that of the card, if known."""
        card = self.cards(device[:2]).get(device)
        if uuid := uuid or (card.uuid if card else ""):
            return Selector(device.driver, device.pool, uuid=uuid)
        return (card and Selector.of_card(card)) or Selector(
            *min(card.devices if card else [device])
        )

    def faults(self, cache: ClusterCache, now: datetime) -> list[Fault]:
        """Returns one fault for each group, the oldest first."""
        before = times.add_seconds(now, -self._spec.patience)
        found: dict[frozenset[DeviceId], Fault] = {}
        for since, device, text, from_pods in sorted(self._symptoms(cache, now)):
            layout, lasted = self._layout(device[:2]), since <= before
            if device not in layout.members or not layout.members[device].selected:
                continue
            group, card = layout.groups[device], layout.cards[device]
            failed = found[group].failed if group in found else {}
            failed.setdefault(self.card_key(device), since)
            if group not in found or (lasted and found[group].from_pods > from_pods):
                holds = tuple(layout.holds(group, {device}))
                about = text, from_pods, since, lasted
                found[group] = Fault(device, card.node, group, holds, card.uuid, failed, *about)
        return list(found.values())

    def _symptoms(
        self, cache: ClusterCache, now: datetime
    ) -> Iterator[tuple[datetime, DeviceId, str, bool]]:
        spec = self._spec
        for device in cache.tainted_devices(spec.taints):
            for item in cache.taints_of(device):
                if spec.is_fault(item.taint):
                    yield item.since, device, f"taint {item.taint}", False
        unhealthy = cache.unhealthy_devices() if spec.unhealthy else {}
        known = self._unhealthy_since
        self._unhealthy_since = {device: known.get(device, now) for device in unhealthy}
        for device, message in unhealthy.items():
            text = f"Unhealthy: {printable(message)[:_MESSAGE_MAX]}" if message else "Unhealthy"
            yield self._unhealthy_since[device], device, text, True

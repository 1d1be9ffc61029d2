"""Notices where a broken card turns up after it has left its slot.

On another node it is only reported: what one node publishes must not act on another's cards.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Final

from dra_core.model.devices import DeviceId
from dra_core.pools.cards import Card, spelling
from dra_core.repair import device_repair
from dra_core.repair.device_repair import DeviceRepair
from dra_core.repair.repair_progress import Repair
from dra_core.repair.repair_states import Phase, Remedy, Trigger
from dra_operator.process.interfaces import Clock
from dra_operator.repair.faults import Symptom
from dra_operator.repair.fleet import Fleet
from dra_operator.repair.history import History

#: Seconds after which the records are read again, since a person may have deleted one.
_REREAD: Final = 60.0


class MovedCards:
    """Tracks the broken cards of one policy by their UUIDs. Methods raise ApiError."""

    def __init__(self, policy: str, history: History, clock: Clock) -> None:
        self._policy = policy
        self._history = history
        self._clock = clock
        self._read_at = float("-inf")
        self._version = -1
        #: The records of cards that have left without a repair.
        self._departed: list[DeviceRepair] = []
        #: The cached results of _has_later_repair, by the name of the repair and the device.
        self._later_repairs: dict[tuple[str, DeviceId], bool] = {}

    def refresh(self) -> None:
        """Reload the records of removed cards if the history has changed, or after a minute."""
        now = self._clock.monotonic()
        if self._version != self._history.version or now >= self._read_at + _REREAD:
            records = self._history.departed(self._policy)
            self._departed = [item for item in records if item.uuid and _was_broken(item)]
            self._later_repairs.clear()
            self._version = self._history.version
            self._read_at = now

    def symptoms(self, fleet: Fleet) -> Iterator[Symptom]:
        """Yields the old fault of each card that is back in its pool."""
        for record in self._departed:
            device = fleet.selected(fleet.among([record.card]))
            if device and not self._has_later_repair(record.name, record.uuid, record.time, device):
                needs = Remedy.REPLACEMENT if record.is_condemned else Remedy.RESET
                text = f"the card of {record.name} is back without a repair"
                since = record.closed_at
                yield Symptom(since, device, text, latest_fault_at=since, needs=needs)

    def moved(self, fleet: Fleet, repairs: Iterable[Repair]) -> Iterator[str]:
        """Yields a message for each broken card that another node publishes."""
        broken: list[tuple[Repair | DeviceRepair, datetime]] = [
            (repair, repair.started_at or repair.since)
            for repair in repairs
            if repair.is_open and repair.uuid and _was_broken(repair)
        ]
        broken += [(record, record.time) for record in self._departed]
        published = fleet.cards_named({spelling(item.uuid) for item, _ in broken})
        for item, since in broken:
            cards = published.get(spelling(item.uuid), ())
            for card in _elsewhere(cards, item.node):
                device = min(card.devices)
                if not self._has_later_repair(item.name, card.uuid, since, device):
                    yield (
                        f"the card {item.uuid} has failed on node {item.node} ({item.name}), and "
                        f"node {card.node} publishes it; to take it out there, run: "
                        f"dra drain {shlex.quote(card.uuid)} --node {card.node}"
                    )

    def _has_later_repair(self, name: str, uuid: str, since: datetime, device: DeviceId) -> bool:
        """Returns whether the card has had another repair after ``since`` in the device's pool."""
        if (name, device) not in self._later_repairs:
            spec = {"policy": self._policy, "card": device_repair.card_of(device, "", uuid, "")}
            records = self._history.of_card(spec)
            later = (item for item in records if item.name != name and item.time > since)
            self._later_repairs[name, device] = any(later)
        return self._later_repairs[name, device]


def _was_broken(item: Repair | DeviceRepair) -> bool:
    if isinstance(item, Repair):
        return item.fault.trigger is Trigger.FAULT or item.phase is Phase.FAILED
    return item.trigger is Trigger.FAULT or item.phase == device_repair.Outcome.FAILED


def _elsewhere(cards: Iterable[Card], node: str) -> list[Card]:
    """Returns the card that another node publishes, if there is exactly one.

    A UUID that appears on many nodes identifies nothing, as with simulated cards.
    """
    others = [card for card in cards if card.node != node]
    return others if len(others) == 1 else []

"""Says which card each DeviceRepair is about, also if the card had no UUID at the time.

A *slot* is a pool, a node and a PCI address. A *record* is a DeviceRepair.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple, Self

from dra_core.repair.device_repair import CARD_LABEL, DeviceRepair, labels_of
from dra_core.repair.repair_states import Trigger


class Slot(NamedTuple):
    driver: str
    pool: str
    node: str
    address: str

    @classmethod
    def of(cls, card: Mapping[str, Any]) -> Self:
        """Reads ``spec.card`` of a record."""
        return cls(card["driver"], card["pool"], card.get("node", ""), card.get("pciAddress", ""))


def of_card(
    spec: Mapping[str, Any], list_records: Callable[[str], Iterable[DeviceRepair]]
) -> list[DeviceRepair]:
    """Returns the records of the card in a record's spec. ``list_records`` takes a selector."""
    card = spec["card"]
    label = labels_of(spec)[CARD_LABEL]
    if not (card.get("uuid") and card.get("pciAddress")):
        return list(list_records(f"{CARD_LABEL}={label}"))
    slot_label = labels_of({**spec, "card": {**card, "uuid": ""}})[CARD_LABEL]
    records = list(list_records(f"{CARD_LABEL} in ({label},{slot_label})"))
    by_name = uuids(records, {Slot.of(card): card["uuid"]})
    return [record for record in records if record.uuid or by_name[record.name] == card["uuid"]]


def uuids(records: Iterable[DeviceRepair], published: Mapping[Slot, str]) -> dict[str, str]:
    """Returns the UUID of each record's card, or "", by the name of the record.

    A record without a UUID is about the next card that is known in its slot, unless that one came
    as a replacement. ``published`` has the UUID of the card that is in each slot now.
    """
    next_in_slot = dict(published)
    by_name = {}
    for record in sorted(records, key=lambda record: record.time, reverse=True):
        slot = Slot.of(record.found_card)
        uuid = _own_uuid(record) or next_in_slot.get(slot, "")
        by_name[record.name] = uuid
        if slot.address:
            next_in_slot[slot] = "" if record.trigger is Trigger.REPLACEMENT else uuid
    return by_name


def _own_uuid(record: DeviceRepair) -> str:
    """A repair learns the UUID when its card gets one, but the spec of its record never changes."""
    if uuid := record.found_card.get("uuid"):
        return str(uuid)
    repair = record.progress
    return repair.uuid if repair else ""

"""Turns the arguments of ``dra drain`` into items, as a repeated command has stored them.

What a UUID or PCI address stands for changes during a drain. The card may be unpublished or
repartitioned, and the profile ``host`` withdraws a device of it as soon as its pod has left.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import astuple, replace
from typing import NamedTuple

from dra_cli.commands.drain import added_devices
from dra_cli.commands.drain.derived_names import is_derived
from dra_cli.inputs.named_devices import (
    NamedDevices,
    as_address,
    has_address,
    is_card_of,
    stored_cards,
    stored_followers,
)
from dra_core.control.maintenance import Maintenance, Selector


class _Partition(NamedTuple):
    #: The items with its current name: several if it is shared as copies.
    names: set[Selector]
    #: The items with its UUID.
    followers: set[Selector]


def given_items(
    names: Sequence[str],
    requested_name: str | None,
    existing: Sequence[Maintenance],
    lookup: NamedDevices,
) -> list[Selector]:
    """Returns the items for the DEVICE arguments and the flags of ``lookup``.

    ``requested_name`` is the value of ``--name``. Raises InvalidValue.
    """
    drains = [drain for drain in existing if not drain.policy]
    if requested_name:
        repeatable = [drain for drain in drains if drain.name == requested_name]
    else:
        repeatable = [drain for drain in drains if is_derived(drain)]
    partitions = _partitions(names, lookup)
    other_names = [name for name in names if name not in partitions]
    items = _items_for(other_names, drains, lookup) if other_names or not partitions else set()
    items |= _items_of_partitions(partitions.values(), items, repeatable, drains, lookup)
    repeated = [drain for drain in repeatable if _is_repeated(drain, items, names, lookup)]
    candidates = [set(added_devices.given(drain)) for drain in repeated]
    if candidates and items not in candidates:
        items = candidates[0]
    return sorted(items, key=astuple)


def _partitions(names: Sequence[str], lookup: NamedDevices) -> dict[str, _Partition]:
    """Looks up those arguments that are the UUID of a published partition."""
    partitions = {}
    for text in names:
        if lookup.is_device_name(text):
            continue
        followers = lookup.items_with_uuid(text)
        name_items = set(lookup.find(text)) if followers else set()
        if name_items and not any(item.is_card for item in name_items):
            partitions[text] = _Partition(name_items, followers)
    return partitions


def _items_of_partitions(
    partitions: Collection[_Partition],
    other_items: set[Selector],
    repeatable: Sequence[Maintenance],
    drains: Sequence[Maintenance],
    lookup: NamedDevices,
) -> set[Selector]:
    """Returns the names of the partitions, unless a reboot has shifted those of a stored drain.

    A repeated command then gets the items that it had. Any other command gets only the follower of
    a partition whose name a drain has for other hardware, since it must not pass for a repetition.
    """
    if not partitions:
        return set()
    shifted = set()
    for drain in repeatable:
        supplements = (item for item in drains if added_devices.is_supplement_of(item, drain.name))
        drain_items = set(added_devices.given(drain))
        given_for = defaultdict(set, {item: {item} for item in drain_items})
        for name, follower in added_devices.followed_names([drain, *supplements]):
            given_for[follower].add(name)
            if lookup.has_shifted(name, follower):
                shifted.add(name)
        earlier = [
            set().union(*(given_for[item] for item in partition.followers))
            for partition in partitions
        ]
        if all(earlier) and other_items.union(*earlier) == drain_items:
            return drain_items
    items: set[Selector] = set()
    for partition in partitions:
        items |= partition.followers if partition.names & shifted else partition.names
    return items


def _items_for(
    names: Sequence[str], drains: Sequence[Maintenance], lookup: NamedDevices
) -> set[Selector]:
    items = (item for drain in drains for item in added_devices.given(drain))
    stored = [item for item in items if item.is_card and lookup.driver in ("", item.driver)]
    by_name = stored_followers(names, "", stored)
    stored_card_names = dict.fromkeys(n for n in names if _means_stored_card(n, by_name[n], lookup))
    cards, other_names = stored_cards(list(stored_card_names), lookup.node, stored)
    other_names += [name for name in names if name not in stored_card_names]
    if cards and not other_names:
        return cards
    by_identity = defaultdict(list)
    for item in stored:
        by_identity[item.address or item.uuid].append(item)
    new_items = set()
    for item in lookup.selectors(other_names):
        similar = [*by_identity[item.address], *by_identity[item.uuid]]
        new_items.add(_as_stored(item, similar, lookup))
    if not (lookup.all or cards):
        raise lookup.unknown_flags()
    return cards | new_items


def _means_stored_card(name: str, stored: Collection[Selector], lookup: NamedDevices) -> bool:
    """Returns whether to look a name up in the existing drains, and not among the devices.

    That holds for a UUID, whose card may be in another slot now, and for the address of a card
    that is not published. A device's name comes first, even if it spells its card's UUID.
    """
    if lookup.is_device_name(name):
        return False
    if any(is_card_of(Selector(uuid=item.uuid), name) for item in stored):
        return True
    cards = [item for item in stored if has_address(item, name)]
    cards = [item for item in cards if lookup.node in ("", item.node or item.pool)]
    return bool(cards) and lookup.selected(lookup.find(name)) <= lookup.twins(cards)


def _as_stored(item: Selector, stored: Sequence[Selector], lookup: NamedDevices) -> Selector:
    """Returns the item by which a drain has the same card already, or else ``item``.

    The UUID in the item for an address can depend on how the card is partitioned. A stored item
    can also lack the address.
    """
    if not item.address or item in stored:
        return item
    for other in stored:
        is_same_slot = replace(other, uuid=item.uuid) == item
        lacks_address = other == replace(item, address="")
        if (is_same_slot or lacks_address) and lookup.selected([other]) == lookup.selected([item]):
            return other
    return item


def _is_repeated(
    drain: Maintenance, items: set[Selector], names: Sequence[str], lookup: NamedDevices
) -> bool:
    """Returns whether the drain has the items, apart from the twins at the named addresses."""
    given = set(added_devices.given(drain))
    addresses = set(map(as_address, names)) - {""}
    cards = [item for item in given & items if as_address(item.address) in addresses]
    if not cards:
        return False
    return all(lookup.names_twin(item, cards) for item in given ^ items)

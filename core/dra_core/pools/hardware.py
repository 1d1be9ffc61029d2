"""Finds devices that are the same hardware, or parts of it: in a pool, and across drivers."""

from __future__ import annotations

import re
from collections.abc import Collection, Hashable, Iterator, Mapping
from functools import lru_cache
from typing import Final, TypeVar

from dra_core.model.devices import Device

T = TypeVar("T", bound=Hashable)

#: Attributes, without their domain and in lower case, that name the card of a device. The first
#: of each kind that a device has counts.
UUIDS: Final = ("parentuuid", "uuid")
ADDRESSES: Final = ("parentpciaddr", "pcibusid", "pciaddr")
#: To find hardware that two drivers publish, a weaker sign is enough.
_NAMING: Final = (*UUIDS, *ADDRESSES, "serial", "pciaddress")
_UUID: Final = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$")
_PCI_ADDRESS: Final = re.compile(r"([0-9a-f]{4,8})[:-]([0-9a-f]{2})[:-]([0-9a-f]{2})[.-]([0-7])\b")


@lru_cache(maxsize=256)  # each partition repeats those of its card
def identity(text: str) -> str:
    """Returns the PCI address at the start of a text or the UUID at its end, in one spelling.

    Returns "" if it has neither.
    """
    if found := _UUID.search(text.lower()):
        return found[0] if found[0].strip("0-") else ""
    found = _PCI_ADDRESS.match(text.lower())
    return f"{int(found[1], 16):04x}:{found[2]}:{found[3]}.{found[4]}" if found else ""


def identities(device: Device) -> set[str]:
    """Returns the UUIDs and PCI addresses of a device of any driver, and of its card.

    Intel's driver for Gaudi has the address only in the name of the device.
    """
    texts: list[object] = [device.name]
    for name, value in device.attributes.items():
        if name.rpartition("/")[2].lower() in _NAMING:
            texts += value if isinstance(value, tuple) else [value]
    return {identity(text) for text in texts if isinstance(text, str)} - {""}


def links(
    driver: str, device: Device, attributes: Collection[str], *, counter_sets: bool
) -> Iterator[str]:
    """Yields what a written-out ``together`` ties a device to: those that yield one of the same.

    The values of all ``attributes`` are compared with each other, so that ``uuid`` of a card can
    tie it to ``parentUUID`` of its partitions.
    """
    for name in attributes:
        short = name.removeprefix(f"{driver}/")
        value = device.attributes.get(short, device.attributes.get(f"{driver}/{short}"))
        for item in value if isinstance(value, tuple) else (value,):
            if item not in (None, ""):
                yield f"={item!r}"
    if counter_sets:
        yield from (f"#{item.counter_set}" for item in device.consumes_counters)


def together(devices: Mapping[T, Collection[str]]) -> dict[T, frozenset[T]]:
    """Returns the group of each device, given its :func:`links`."""
    linked: dict[str, list[T]] = {}
    for device, own in devices.items():
        for link in own:
            linked.setdefault(link, []).append(device)
    groups: dict[T, frozenset[T]] = {}
    for first in devices:
        if first not in groups:
            found, open_links = {first}, list(devices[first])
            while open_links:
                new = set(linked.pop(open_links.pop(), ())) - found
                found |= new
                open_links += (link for device in new for link in devices[device])
            groups |= dict.fromkeys(found, frozenset(found))
    return groups

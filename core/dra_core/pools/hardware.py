"""Finds the devices of a pool that are parts of the same hardware."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterator, Mapping
from typing import TypeVar

from dra_core.model.devices import Device
from dra_core.names import original_name

T = TypeVar("T", bound=Hashable)


def links(
    driver: str, device: Device, attributes: Collection[str], *, counter_sets: bool
) -> Iterator[str]:
    """Yields what ties a device to others in its pool: those that yield one of the same.

    The values of all ``attributes`` are compared with each other, so that ``uuid`` of a card can
    tie it to ``parentUUID`` of its partitions.
    """
    yield original_name(device.name)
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

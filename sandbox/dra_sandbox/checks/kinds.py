"""Groups devices into kinds, such as cards and their partitions, which a driver prepares apart."""

from __future__ import annotations

import itertools
import re
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from typing import Final

from dra_core.model.devices import Device, DeviceId

#: The names of attributes whose values tell kinds apart. Others can differ for each device.
_KIND_ATTRIBUTE: Final = re.compile(r"(type|kind|mode)$", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Kind:
    devices: tuple[DeviceId, ...]

    def __str__(self) -> str:
        return self.devices[0].device


def group(devices: Mapping[DeviceId, Device]) -> list[Kind]:
    """Returns the kinds, one of each family in turn, so that a limit cuts off only more sizes."""
    families: dict[Hashable, dict[Hashable, list[DeviceId]]] = {}
    for name, device in devices.items():
        sizes = families.setdefault(_family(device), {})
        sizes.setdefault(_size(device), []).append(name)
    rounds = itertools.zip_longest(*(sizes.values() for sizes in families.values()))
    return [Kind(tuple(names)) for names in itertools.chain(*rounds) if names]


def _family(device: Device) -> Hashable:
    attributes = {}
    for name, value in device.attributes.items():
        attributes[name] = repr(value) if _KIND_ATTRIBUTE.search(name) else ""
    return (
        frozenset(attributes.items()),
        frozenset(device.capacity),
        bool(device.consumes_counters),
        bool(device.allow_multiple_allocations),
        frozenset(device.binding_conditions),
    )


def _size(device: Device) -> Hashable:
    """The names of counters do not count, since they only give a partition's place on its card."""
    profiles = [repr(value) for name, value in device.attributes.items() if _is_profile(name)]
    capacities = {name: capacity.value.nanos for name, capacity in device.capacity.items()}
    amounts = [
        counter.value.nanos
        for consumption in device.consumes_counters
        for counter in consumption.counters.values()
    ]
    return frozenset(profiles), frozenset(capacities.items()), tuple(sorted(amounts))


def _is_profile(attribute: str) -> bool:
    return attribute.lower().endswith("profile")

"""Tells whether any node has the hardware of a device set of the ``host`` profile."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from dra_core.allocation.allocator.devices import Devices
from dra_core.model.requests import DeviceClass
from dra_core.pools import cards

_ADVICE: Final = "check that the hardware is plugged in, and run dra host list on its node"
#: The selector that the chart and ``dra host classes`` write, with any further conditions.
_SELECTOR: Final = re.compile(
    r"""\s* device\.driver \s* == \s* ['"] (?P<driver>[\w.-]+) ['"] \s* && \s*
    device\.attributes\[ ['"] (?P=driver) ['"] \]\.set \s* == \s* ['"] (?P<set>[\w.-]+) ['"]
    \s* (&& [^|]*)?""",
    re.VERBOSE,
)


def absent_set(device_class: DeviceClass, devices: Devices) -> str:
    """Returns the class's device set if no node publishes a device of it. Otherwise ""."""
    for driver, name in _selected_sets(device_class):
        if _lacks_set(driver, name, devices):
            return name
    return ""


def advice(device_class: DeviceClass, devices: Devices) -> str:
    """Returns what to do about the class's absent set.

    A node without devices has no ResourceSlice, so only a slice shows that the driver runs.
    """
    publishing = {pool.id[0] for pool in devices.pools()}
    if all(driver in publishing for driver, _ in _selected_sets(device_class)):
        return _ADVICE
    return f"make sure that the driver runs and has this set, {_ADVICE}"


def drivers(classes: Iterable[DeviceClass]) -> set[str]:
    """Returns the names under which the ``host`` profile runs, as far as the classes tell."""
    named = {driver for device_class in classes for driver, _ in _selected_sets(device_class)}
    return named | {cards.HOST_DRIVER}


def _selected_sets(device_class: DeviceClass) -> Iterator[tuple[str, str]]:
    """Yields the driver and the device set that each selector of the class requires."""
    for selector in device_class.spec.selectors:
        if match := _SELECTOR.fullmatch(selector.expression or ""):
            yield match["driver"], match["set"]


def is_published(name: str, devices: Devices) -> bool:
    """Returns whether some node has a device of the set with this name."""
    for pool in devices.pools():
        for item in pool.devices:
            is_in_set = item.device.attributes.get("set") == name
            if is_in_set and cards.is_of_host(pool.id[0], item.device):
                return True
    return False


def _lacks_set(driver: str, name: str, devices: Devices) -> bool:
    pools = [pool for pool in devices.pools() if pool.id[0] == driver]
    for published in (item for pool in pools for item in pool.devices):
        if not cards.is_of_host(driver, published.device):
            return False
        if published.device.attributes.get("set") == name:
            return False
    return True

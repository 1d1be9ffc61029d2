"""Tells whether any node has the hardware of a device set of the ``host`` profile."""

from __future__ import annotations

import re
from typing import Final

from dra_core.allocation.allocator.devices import Devices
from dra_core.model.requests import DeviceClass
from dra_core.pools import cards

ADVICE: Final = "check that the hardware is plugged in, and run dra host list on its node"
#: The selector that the chart and ``dra host classes`` write, with any further conditions.
_SELECTOR: Final = re.compile(
    r"""\s* device\.driver \s* == \s* ['"] (?P<driver>[\w.-]+) ['"] \s* && \s*
    device\.attributes\[ ['"] (?P=driver) ['"] \]\.set \s* == \s* ['"] (?P<set>[\w.-]+) ['"]
    \s* (&& [^|]*)?""",
    re.VERBOSE,
)


def absent_set(device_class: DeviceClass, devices: Devices) -> str:
    """Returns the class's device set if its driver has ResourceSlices, but no device of that set.

    Otherwise the result is "".
    """
    for selector in device_class.spec.selectors:
        match = _SELECTOR.fullmatch(selector.expression or "")
        if match and _lacks_set(match["driver"], match["set"], devices):
            return match["set"]
    return ""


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
    if not pools:
        return False  # the driver may not run at all
    for published in (item for pool in pools for item in pool.devices):
        if not cards.is_of_host(driver, published.device):
            return False
        if published.device.attributes.get("set") == name:
            return False
    return True

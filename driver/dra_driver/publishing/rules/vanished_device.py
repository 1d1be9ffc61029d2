"""Lets a built-in profile explain why a device counts that another driver no longer publishes."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Final

from dra_core.model.devices import Device

#: The file in the plugin directory that remembers such devices. Deleting it ends the wait for them.
FILE: Final = "other-drivers.json"


@dataclass(frozen=True, slots=True, eq=False)
class VanishedDevice(Device):
    """Another driver's device as it was last published."""

    #: When the wait for its driver ends. None if it counts only because a claim may have it.
    awaited_until: datetime | None = None

"""Withholds hardware that another DRA driver publishes, for sets with ``yieldToOtherDrivers``."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from dra_driver import api
from dra_driver.profiles.host import sets
from dra_driver.profiles.host.host_device import HostDevice


class OtherDrivers:
    def __init__(self, context: api.Context) -> None:
        self._name = context.driver_name
        self._find = context.watch_other_drivers()

    def check(self, devices: Sequence[HostDevice]) -> tuple[set[str], dict[str, str]]:
        """Returns the names of the devices to withhold, and a message for each set concerned."""
        yielding = [device for device in devices if device.device_set.yields]
        others = self._find({name for device in yielding for name in device.hardware_names})
        withheld_by_set: defaultdict[str, dict[str, str]] = defaultdict(dict)
        for device in yielding:
            other_ids = [
                str(device_id)
                for name in device.hardware_names
                for device_id, other in others.get(name, {}).items()
                # The attribute "set" marks another driver with this profile. Only the driver whose
                # name sorts later yields, or both would keep withdrawing and republishing the
                # device.
                if "set" not in other.attributes or device_id.driver < self._name
            ]
            if other_ids:
                withheld_by_set[device.device_set.name][device.name] = min(other_ids)
        built_in = {device.device_set.name for device in yielding if device.device_set.is_built_in}
        problems = {}
        for set_name, duplicates in withheld_by_set.items():
            example = min(duplicates)
            setting = "yieldToOtherDrivers: false"
            if set_name in built_in:  # that key alone would be an incomplete definition
                setting = sets.without_yielding(set_name)
            problems[f"hardware of set {set_name}"] = (
                f"withheld, because another DRA driver has them: {len(duplicates)} of its devices, "
                f"e.g. {example} as {duplicates[example]}; remove that driver or the set from this "
                f"node, or set {setting} to let two pods get them"
            )
        return {name for duplicates in withheld_by_set.values() for name in duplicates}, problems

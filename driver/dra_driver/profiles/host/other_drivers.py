"""Withholds hardware that another DRA driver publishes, for sets with ``yieldToOtherDrivers``."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from dra_driver import api
from dra_driver.profiles.host.devices import HostDevice


class OtherDrivers:
    def __init__(self, context: api.Context) -> None:
        self._name = context.driver_name
        self._find = context.watch_other_drivers()

    def check(self, found: Sequence[HostDevice]) -> tuple[set[str], dict[str, str]]:
        """Returns the names of the devices to withhold, and a message for each set concerned."""
        yielding = [device for device in found if device.origin.yields]
        others = self._find({name for device in yielding for name in device.hardware_names})
        taken: defaultdict[str, dict[str, str]] = defaultdict(dict)
        for device in yielding:
            rivals = [
                str(key)
                for name in device.hardware_names
                for key, other in others.get(name, {}).items()
                # Of two drivers with this profile only one yields, or both would take turns.
                if "set" not in other.attributes or key.driver < self._name
            ]
            if rivals:
                taken[device.origin.name][device.name] = min(rivals)
        problems = {
            f"hardware of set {name}": f"withheld, because another DRA driver has them: "
            f"{len(rivals)} of its devices, e.g. {min(rivals)} as {rivals[min(rivals)]}; remove "
            "that driver or the set from this node, or set yieldToOtherDrivers: false to let two "
            "pods get them"
            for name, rivals in taken.items()
        }
        return {name for rivals in taken.values() for name in rivals}, problems

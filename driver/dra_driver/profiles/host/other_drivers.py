"""Withholds hardware that another DRA driver publishes, for sets with ``yieldToOtherDrivers``."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import datetime

from dra_driver import api
from dra_driver.profiles.host import sets
from dra_driver.profiles.host.host_device import HostDevice
from dra_driver.profiles.host.sets import DeviceSet
from dra_driver.publishing.rules import vanished_device
from dra_driver.publishing.rules.vanished_device import VanishedDevice

#: The other drivers' devices for one of ours, by their full names.
_Twins = Mapping[str, api.Device]


class OtherDrivers:
    def __init__(self, context: api.Context) -> None:
        self._name = context.driver_name
        self._file = context.plugin_dir / vanished_device.FILE
        self._find = context.watch_other_drivers()

    def check(self, devices: Sequence[HostDevice]) -> tuple[set[str], dict[str, str]]:
        """Returns the names of the devices to withhold, and messages for each set concerned."""
        yielding = [device for device in devices if device.device_set.yields]
        others = self._find({name for device in yielding for name in device.hardware_names})
        withheld_by_set: defaultdict[str, dict[str, _Twins]] = defaultdict(dict)
        for device in yielding:
            twins = {
                str(device_id): other
                for name in device.hardware_names
                for device_id, other in others.get(name, {}).items()
                # The attribute "set" marks another driver with this profile. Only the driver whose
                # name sorts later yields, or both would keep withdrawing and republishing the
                # device.
                if "set" not in other.attributes or device_id.driver < self._name
            }
            if twins:
                withheld_by_set[device.device_set.name][device.name] = twins
        device_sets = {device.device_set.name: device.device_set for device in yielding}
        problems: dict[str, str] = {}
        for set_name, withheld in withheld_by_set.items():
            problems |= self._problems(device_sets[set_name], withheld)
        return {name for withheld in withheld_by_set.values() for name in withheld}, problems

    def _problems(self, device_set: DeviceSet, withheld: Mapping[str, _Twins]) -> dict[str, str]:
        """Returns a message for each reason for which the set's devices are withheld."""
        published = {}
        awaited = {}
        claimed = {}
        ends: list[datetime] = []
        for name, twins in withheld.items():
            vanished = {k: twin for k, twin in twins.items() if isinstance(twin, VanishedDevice)}
            own_ends = [twin.awaited_until for twin in vanished.values() if twin.awaited_until]
            if present := twins.keys() - vanished.keys():
                published[name] = min(present)
            elif own_ends:
                awaited[name] = min(vanished)
                ends += own_ends
            else:
                claimed[name] = min(vanished)
        setting = "yieldToOtherDrivers: false"
        if device_set.is_built_in:  # that key alone would be an incomplete definition
            setting = sets.without_yielding(device_set.name)
        problems = {}
        if published:
            problems[f"hardware of set {device_set.name}"] = (
                f"withheld, because another DRA driver has them: {_describe(published)}; remove "
                f"that driver or the set from this node, or set {setting} to let two pods get them"
            )
        if awaited:
            problems[f"unpublished hardware of set {device_set.name}"] = (
                f"withheld until {max(ends):%Y-%m-%d %H:%M} UTC, and while claims have them, "
                f"because another DRA driver had them and may return: {_describe(awaited)}; if it "
                f"is gone for good, skip the wait: delete {self._file} on the node, or set "
                f"{setting}, which also ignores its claims"
            )
        if claimed:
            problems[f"claimed hardware of set {device_set.name}"] = (
                "withheld, because claims of another DRA driver may still have them: "
                f"{_describe(claimed)}; they return when those claims are deallocated"
            )
        return problems


def _describe(twin_by_name: Mapping[str, str]) -> str:
    example = min(twin_by_name)
    return f"{len(twin_by_name)} of its devices, e.g. {example} as {twin_by_name[example]}"

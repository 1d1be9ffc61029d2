"""Tells a driver which of its hardware another DRA driver publishes on the node.

The watch of the driver's own slices delivers those of the others too, so this costs no request.
The kubelet deletes the slices of a driver that restarts, although its pods keep their devices.
Therefore a device that has vanished still counts while a claim has it.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final

from dra_core import wire
from dra_core.errors import ApiUnavailable, DraError
from dra_core.model.devices import Device, DeviceId
from dra_core.model.field_types import check_tuple
from dra_core.names import DriverName
from dra_core.pools import hardware
from dra_driver.publishing.usage import AllocationClient, DeviceUsage
from dra_service.kube.client import JSON, ApiClient

#: Seconds for which a discovery waits for the first list of slices.
_LIST_TIMEOUT: Final = 10.0

#: By UUID or PCI address.
_Index = dict[str, dict[DeviceId, Device]]


class OtherDrivers:
    """Indexes the devices of the node's other drivers by UUID and PCI address.

    ``changed`` is called when :meth:`find` may have another answer.
    """

    def __init__(self, api: ApiClient, changed: Callable[[], None]) -> None:
        self._api = api
        self._changed = changed
        self._listed = threading.Event()
        #: By name of the slice. The thread of the watch replaces the dictionary as a whole.
        self._slices: Mapping[str, _Index] = {}
        self._wanted: frozenset[str] = frozenset()
        self._last: _Index = {}
        self._usage: dict[DriverName, DeviceUsage] = {}

    def replace(self, items: Iterable[JSON]) -> None:
        self._store({item["metadata"]["name"]: _index(item) for item in items})
        self._listed.set()

    def update(self, item: JSON, *, deleted: bool) -> None:
        slices = {**self._slices, item["metadata"]["name"]: {} if deleted else _index(item)}
        self._store(slices)

    def _store(self, slices: Mapping[str, _Index]) -> None:
        previous = self._slices
        self._slices = {name: index for name, index in slices.items() if index}
        wanted = self._wanted
        previous_matches = _devices_with_identities(wanted, previous)
        if _devices_with_identities(wanted, self._slices) != previous_matches:
            self._changed()

    def find(self, wanted: Collection[str]) -> Mapping[str, Mapping[DeviceId, Device]]:
        """Returns the devices of other drivers that have these UUIDs or PCI addresses.

        Only the thread of the discovery may call this. Raises ApiUnavailable.
        """
        check_tuple("the UUIDs and PCI addresses to find", wanted)
        names = {text: name for text in wanted if (name := hardware.identity(text))}
        if names and not self._listed.wait(_LIST_TIMEOUT):
            raise ApiUnavailable("the ResourceSlices of other drivers are not listed yet")
        self._wanted = frozenset(names.values())
        matches = _devices_with_identities(self._wanted, self._slices)
        vanished = {
            d for name in matches for d in self._last.get(name, ()) if d not in matches[name]
        }
        used = self._in_use(vanished)
        for name, devices in matches.items():
            devices.update(item for item in self._last.get(name, {}).items() if item[0] in used)
        self._last = matches
        return {text: matches[name] for text, name in names.items() if matches[name]}

    def _in_use(self, devices: Collection[DeviceId]) -> set[DeviceId]:
        self._usage = {
            driver: self._usage.get(driver)
            or DeviceUsage(dict, AllocationClient(self._api, driver), time.monotonic)
            for driver in {device.driver for device in devices}
        }
        used: set[DeviceId] = set()
        for driver, usage in self._usage.items():
            usage.start_round()
            used.update(usage.in_use([device for device in devices if device.driver == driver]))
        return used


def _devices_with_identities(wanted: Collection[str], slices: Mapping[str, _Index]) -> _Index:
    return {
        name: {key: d for index in slices.values() for key, d in index.get(name, {}).items()}
        for name in wanted
    }


def _index(item: JSON) -> _Index:
    spec = item["spec"]
    index = _Index()
    for data in spec.get("devices") or ():
        with contextlib.suppress(DraError):  # one device must not hide the others
            device = wire.device_from_json({k: data.get(k) for k in ("name", "attributes")})
            key = DeviceId(spec["driver"], spec["pool"]["name"], device.name)
            for name in hardware.identities(device):
                index.setdefault(name, {})[key] = device
    return index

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

#: Devices by *identity*: a UUID or PCI address, as :func:`hardware.identity` spells it.
_Index = dict[str, dict[DeviceId, Device]]


class OtherDrivers:
    """Indexes the devices of the node's other drivers by UUID and PCI address.

    ``changed`` is called when :meth:`find` may have another answer.
    """

    def __init__(self, api: ApiClient, changed: Callable[[], None]) -> None:
        self._api = api
        self._changed = changed
        self._listed = threading.Event()
        #: The index of each slice, by name. The watch's thread replaces the dictionary as a whole.
        self._slices: Mapping[str, _Index] = {}
        #: The identities that the last :meth:`find` asked for, and the devices that it found.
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
        identities = {text: identity for text in wanted if (identity := hardware.identity(text))}
        if identities and not self._listed.wait(_LIST_TIMEOUT):
            raise ApiUnavailable("the ResourceSlices of other drivers are not listed yet")
        self._wanted = frozenset(identities.values())
        matches = _devices_with_identities(self._wanted, self._slices)
        vanished: set[DeviceId] = set()
        for identity, devices in matches.items():
            vanished |= self._last.get(identity, {}).keys() - devices.keys()
        used = self._in_use(vanished)
        for identity, devices in matches.items():
            for device_id, device in self._last.get(identity, {}).items():
                if device_id in used:
                    devices[device_id] = device
        self._last = matches
        return {
            text: matches[identity] for text, identity in identities.items() if matches[identity]
        }

    def _in_use(self, devices: Collection[DeviceId]) -> set[DeviceId]:
        """Returns those of the vanished devices that a claim may still have."""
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
    matches: _Index = {}
    for identity in wanted:
        matches[identity] = {}
        for index in slices.values():
            matches[identity].update(index.get(identity, {}))
    return matches


def _index(item: JSON) -> _Index:
    spec = item["spec"]
    index = _Index()
    for data in spec.get("devices") or ():
        with contextlib.suppress(DraError):  # one device must not hide the others
            device = wire.device_from_json({k: data.get(k) for k in ("name", "attributes")})
            key = DeviceId(spec["driver"], spec["pool"]["name"], device.name)
            for identity in hardware.identities(device):
                index.setdefault(identity, {})[key] = device
    return index

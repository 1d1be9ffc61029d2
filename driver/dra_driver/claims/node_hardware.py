"""What is known about the hardware behind the names of devices: counters and capacity."""

from __future__ import annotations

import contextlib
import json
import threading
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Final

from dra_core import wire
from dra_core.claims import checkpoints
from dra_core.claims.exclusivity import Hardware
from dra_core.errors import DraError
from dra_core.model.devices import Device, DeviceId
from dra_core.model.slices import Nodes, Pool, PublishedSlice
from dra_driver.linux import files
from dra_driver.publishing.rules import renamed_devices

#: Seconds that a claim waits for an unknown device while ``pools()`` has never succeeded.
_DISCOVERY_WAIT: Final = 3.0


class NodeHardware:
    """Finds devices in the pools that the driver reports, or else in those published last.

    The published pools also have removed devices that are in use, and the devices of fallbacks.
    ``directory`` is the driver's directory on the node. Thread-safe.
    """

    def __init__(self, directory: Path) -> None:
        self._file = directory / "published.json"
        self._reported = _PoolIndex(())
        self._published: tuple[files.Stamp | None, _PoolIndex] = None, _PoolIndex(())
        self._discovered = threading.Event()
        #: Set once the first call of ``pools()`` has returned or raised.
        self.scanned = threading.Event()

    @property
    def discovered(self) -> bool:
        """Whether the driver has reported its pools since it started."""
        return self._discovered.is_set()

    def set_pools(self, pools: Sequence[Pool]) -> None:
        self._reported = _PoolIndex(pools)
        self._discovered.set()
        self.scanned.set()

    def read_published(self) -> None:
        """Read the published pools if their file has changed. The publisher reports damage."""
        try:
            stamp = files.stamp(self._file)
            if stamp is not None and stamp != self._published[0]:
                slices = json.loads(files.read_regular(self._file))["slices"]
                self._published = stamp, _PoolIndex([wire.published_slice(item) for item in slices])
        except (OSError, DraError, ValueError, LookupError, TypeError, RecursionError):
            return

    def find(self, device: DeviceId) -> Hardware | None:
        """Returns what is known without reading a file or waiting."""
        return self._reported.find(device) or self._published[1].find(device)

    def reported(self, pool: str) -> frozenset[str]:
        """Returns the names of the devices that the driver reports in a pool."""
        return self._reported.names.get(pool, frozenset())

    def is_same(self, first: DeviceId, second: DeviceId) -> bool:
        """Returns whether two names stand for hardware that only one claim can use."""
        reported = self._reported
        if first.pool != second.pool or (reported.has(first) and reported.has(second)):
            return False
        first_origin = reported.origin(first)
        second_origin = reported.origin(second)
        if first_origin is None or second_origin is None:
            return False
        if first_origin.device.name != second_origin.device.name:
            return False
        return first_origin.is_exclusive(first.device, second.device)

    def describe(
        self, devices: Sequence[DeviceId], fallback: Mapping[DeviceId, Hardware]
    ) -> dict[DeviceId, Hardware]:
        """Returns the hardware of the devices; from ``fallback`` only if no pool has the device."""
        if not all(map(self._reported.find, devices)):
            self.read_published()
        if not all(device in fallback or self.find(device) for device in devices):
            self._discovered.wait(_DISCOVERY_WAIT)
        return {
            device: hardware
            for device in devices
            if (hardware := self.find(device) or fallback.get(device))
        }

    def are_local(self, devices: Iterable[DeviceId]) -> bool:
        """Returns whether all devices are in pools that only this node can use."""
        pools = (*self._published[1].pools, *self._reported.pools)
        nodes = {str(_pool_name(pool)): pool.nodes for pool in pools}
        return all(nodes.get(device.pool) is Nodes.THIS for device in devices)


class _PoolIndex:
    """Pools that are indexed when they are first needed: most scans are never looked at."""

    def __init__(self, pools: Sequence[Pool | PublishedSlice]) -> None:
        self.pools = pools
        self._hardware_by_device: dict[DeviceId, Hardware | None] = {}
        self._origins: dict[DeviceId, renamed_devices.Origin | None] = {}

    @cached_property
    def _devices(self) -> dict[tuple[str, str], tuple[Device, Pool | PublishedSlice]]:
        return {
            (str(_pool_name(pool)), device.name): (device, pool)
            for pool in self.pools
            for device in pool.devices
            if isinstance(getattr(device, "name", None), str)
        }

    @cached_property
    def names(self) -> dict[str, frozenset[str]]:
        names_by_pool: dict[str, list[str]] = {}
        for pool, name in self._devices:
            names_by_pool.setdefault(pool, []).append(name)
        return {pool: frozenset(names) for pool, names in names_by_pool.items()}

    def find(self, wanted: DeviceId) -> Hardware | None:
        if wanted not in self._hardware_by_device:
            device_and_pool = self._devices.get((wanted.pool, wanted.device))
            hardware = _hardware(*device_and_pool) if device_and_pool else None
            self._hardware_by_device[wanted] = hardware
        return self._hardware_by_device[wanted]

    def has(self, wanted: DeviceId) -> bool:
        return (wanted.pool, wanted.device) in self._devices

    def origin(self, wanted: DeviceId) -> renamed_devices.Origin | None:
        if wanted not in self._origins:
            origin = None
            for pool in self.pools:
                if isinstance(pool, Pool) and pool.name == wanted.pool:
                    with contextlib.suppress(Exception):
                        # A vendor's fallback may raise; the publisher reports that.
                        origin = renamed_devices.origins(pool, [wanted.device]).get(wanted.device)
            self._origins[wanted] = origin
        return self._origins[wanted]


def _pool_name(pool: Pool | PublishedSlice) -> str:
    return pool.name if isinstance(pool, Pool) else pool.pool


def _hardware(device: Device, pool: Pool | PublishedSlice) -> Hardware | None:
    """Returns the hardware as a checkpoint stores it, or None if its values are invalid."""
    try:
        consumed = {item.counter_set for item in device.consumes_counters}
        counter_sets = tuple(item for item in pool.shared_counters if item.name in consumed)
        data = checkpoints.hardware_to_json(
            Hardware(replace(device, taints=()), counter_sets, pool.nodes)
        )
        return checkpoints.hardware_from_json(json.loads(json.dumps(data)))
    except Exception:  # noqa: BLE001 - a vendor's values, which the publisher reports
        return None

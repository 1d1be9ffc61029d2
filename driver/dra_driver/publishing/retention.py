"""Keeps a removed device published, with a taint, while a claim uses it.

A device counts as removed if the driver no longer reports it, reports it in an invalid form, or
gives it a feature that the cluster lacks. The device stays published in its last valid form. A file
on the node records what was published, because slices can be deleted while the driver is stopped:
the kubelet deletes them 30 seconds after a driver has disappeared.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import structlog

from dra_core import wire
from dra_core.errors import ApiError, DraError, StorageError
from dra_core.model.devices import DeviceId
from dra_core.model.slices import Pool, PublishedSlice
from dra_core.names import DeviceName, DriverName, NodeName, PoolName
from dra_core.publishing import retention
from dra_driver.linux import files

_log = structlog.get_logger(__name__)

#: Seconds between checks whether claims use removed devices. An unused device is no longer
#: published, but it is forgotten only after a list of claims that was made at least this many
#: seconds after its removal: the scheduler may have allocated the device in the meantime.
CHECK_INTERVAL: Final = 5.0
#: After listing the claims, the pause until the next list is a multiple of the time that the list
#: took: one factor while it is unknown whether a removed device is in use, one while it is known.
_PAUSE_UNKNOWN, _PAUSE_IN_USE = 4.0, 50.0
_RECORD_VERSION: Final = 1


class DeviceUsage:
    """Checks whether claims still use devices that were removed from their pool. Not thread-safe.

    ``prepared`` returns the devices of the claims that are prepared on this node. ``allocated`` is
    expensive, because it lists all claims of the cluster. It is called only for removed devices.
    """

    def __init__(
        self,
        prepared: Callable[[], Collection[DeviceId]],
        allocated: Callable[[], Collection[DeviceId]],
        clock: Callable[[], float],
    ) -> None:
        self._prepared = prepared
        self._list_allocated = allocated
        self._clock = clock
        self._removed: dict[DeviceId, float] = {}  # with the time of their removal
        self._checked: set[DeviceId] = set()  # since the last start_round()
        self._allocated: Collection[DeviceId] = ()
        self._listed = self._next_if_unknown = self._next_if_in_use = -math.inf
        #: Why claims cannot be listed; empty if they can.
        self.last_error = ""

    @property
    def next_check(self) -> float | None:
        """Returns the seconds until the next check whether claims still use removed devices.

        Returns None if there are no removed devices.
        """
        return CHECK_INTERVAL if self._removed else None

    def start_round(self) -> None:
        self._removed = {d: t for d, t in self._removed.items() if d in self._checked}
        self._checked = set()
        if not self._removed:
            self.last_error = ""

    def in_use(self, devices: Collection[DeviceId]) -> frozenset[DeviceId]:
        """Returns the devices that claims use. If this is unknown, a device counts as used."""
        if not devices:
            return frozenset()
        now = self._clock()
        for device in devices:
            self._removed.setdefault(device, now)
        self._checked.update(devices)
        prepared = self._prepared()
        unprepared = [
            d
            for d in devices
            if d not in prepared and d._replace(pool=PoolName("")) not in prepared
        ]
        if unprepared:
            unknown = any(self._is_unknown(device, now) for device in unprepared)
            if now >= (self._next_if_unknown if unknown else self._next_if_in_use):
                self._list_claims()
        unused = {
            d for d in unprepared if d not in self._allocated and self._removed[d] <= self._listed
        }
        return frozenset(devices) - unused

    def seconds_removed(self, device: DeviceId) -> float:
        """Returns the seconds since this process noticed that the device was removed."""
        return self._clock() - self._removed[device]

    def forget_unused(self, device: DeviceId) -> bool:
        """Stop tracking a removed device, unless the scheduler may still be allocating it.

        Returns whether the device is no longer tracked.
        """
        unused = self._listed - self._removed[device] >= CHECK_INTERVAL
        if unused:
            del self._removed[device]
        return unused

    def _is_unknown(self, device: DeviceId, now: float) -> bool:
        since = self._removed[device]
        if self._listed < since:
            return True
        return device not in self._allocated and self._listed < since + CHECK_INTERVAL <= now

    def _list_claims(self) -> None:
        began = self._clock()
        try:
            self._allocated = self._list_allocated()
            self._listed = began
            self.last_error = ""
        except ApiError as error:
            self.last_error = str(error)
        ended = self._clock()
        duration = ended - began
        self._next_if_unknown = ended + (
            CHECK_INTERVAL if self.last_error else _PAUSE_UNKNOWN * duration
        )
        self._next_if_in_use = ended + max(CHECK_INTERVAL, _PAUSE_IN_USE * duration)


class PublishedRecord:
    """Stores the last published pools in a file on the node. Errors are logged, not raised."""

    def __init__(self, path: Path, driver: DriverName, node: NodeName) -> None:
        self._path = path
        self._driver = driver
        self._node = node

    def exists(self) -> bool:
        return self._path.exists()

    def read(self) -> list[Pool]:
        for abandoned in self._path.parent.glob(f".{self._path.name}.*"):
            files.remove_abandoned(abandoned)
        try:
            content = json.loads(self._path.read_bytes())
            if content["version"] != _RECORD_VERSION:
                raise ValueError(f"unknown file version {content['version']!r}")  # noqa: TRY301
            slices = [wire.published_slice(item) for item in content["slices"]]
        except FileNotFoundError:
            return []
        except (OSError, DraError, ValueError, LookupError, TypeError) as error:
            _log.error(
                "failed to read the file of published devices",
                path=str(self._path),
                error=str(error),
            )
            return []
        return [retention.merge_published(None, [item]) for item in slices]

    def write(self, pools: Sequence[Pool]) -> None:
        slices = [
            wire.slice_to_json(
                PublishedSlice(
                    name=pool.name,
                    pool=pool.name,
                    generation=1,
                    slice_count=1,
                    devices=pool.devices,
                    shared_counters=pool.shared_counters,
                    nodes=pool.nodes,
                    skip_node_operations=pool.skip_node_operations,
                ),
                self._driver,
                self._node,
                None,
            )
            for pool in pools
        ]
        content = json.dumps({"version": _RECORD_VERSION, "slices": slices}).encode()
        try:
            files.write_atomically(self._path, content, 0o600)
        except StorageError as error:
            _log.error("failed to write the file of published devices", error=str(error))


class Retention:
    """Finds devices that are still in use but no longer reported by the driver. Not thread-safe."""

    def __init__(
        self, driver: DriverName, usage: DeviceUsage, record: PublishedRecord | None
    ) -> None:
        self._driver = driver
        self._record = record
        self._published: dict[str, PublishedSlice] = {}
        self._last: dict[PoolName, Pool] = {}
        self._recorded: Mapping[PoolName, Any] | None = None
        self.usage = usage

    def remember(self, published: Sequence[PublishedSlice]) -> None:
        """Remember the published devices, so that they can be restored if a slice is deleted."""
        if self._recorded is None:  # not earlier: another instance may have published until now
            self._last = {pool.name: pool for pool in self._record.read()} if self._record else {}
            self._recorded = _consumption(self._last)
        changed: dict[PoolName, list[PublishedSlice]] = {}
        for item in published:
            if self._published.get(item.name) is not item:
                changed.setdefault(item.pool, []).append(item)
        self._published = {item.name: item for item in published}
        for name, slices in changed.items():
            self._last[name] = retention.merge_published(self._last.get(name), slices)
        file_removed = self._record is not None and not self._record.exists()
        if file_removed:
            self._recorded = {}
        if changed or file_removed:
            self._save()

    def removed_pools(
        self,
        published: Sequence[PublishedSlice],
        pools: Mapping[PoolName, Pool],
        invalid: Collection[PoolName],
    ) -> list[Pool]:
        """Returns the pools that the driver no longer reports but whose devices are still in use.

        The returned pools have no devices. The pools named in ``invalid`` are skipped: the driver
        reported them with errors, so their slices stay unchanged.
        """
        self.usage.start_round()
        self.remember(published)
        removed = {
            device
            for name in self._last.keys() - invalid
            for device in self._removed(name, pools.get(name))
        }
        in_use = self.usage.in_use(removed)
        self._forget(removed - in_use)
        names = sorted({device.pool for device in in_use} - pools.keys())
        return [replace(self._last[name], devices=(), shared_counters=()) for name in names]

    def last(self, name: PoolName) -> Pool:
        return self._last.get(name) or Pool(name, ())

    def in_use(self, pool: Pool) -> dict[DeviceName, float]:
        """Returns each removed device of ``pool`` still in use, with the seconds since removal."""
        used = self.usage.in_use(self._removed(pool.name, pool))
        return {device.device: self.usage.seconds_removed(device) for device in used}

    def _removed(self, name: PoolName, pool: Pool | None) -> set[DeviceId]:
        names = {d.name for d in self.last(name).devices}
        names -= {d.name for d in pool.devices} if pool else set()
        return {DeviceId(self._driver, name, device) for device in names}

    def _forget(self, devices: Iterable[DeviceId]) -> None:
        published = {(s.pool, d.name) for s in self._published.values() for d in s.devices}
        names: dict[PoolName, set[DeviceName]] = {}
        for device in devices:
            # A published device would count as newly removed, and so as used, again and again.
            if (device.pool, device.device) not in published and self.usage.forget_unused(device):
                names.setdefault(device.pool, set()).add(device.device)
        for pool, forgotten in names.items():
            self._last[pool] = retention.without_devices(self._last[pool], forgotten)
            if not self._last[pool].devices:
                del self._last[pool]
        if names:
            self._save()

    def _save(self) -> None:
        """Save the published pools to a file, but only after a relevant change.

        Relevant are a pool's nodes, its device names and the counters that its devices consume.
        """
        consumption = _consumption(self._last)
        if self._record and consumption != self._recorded:
            self._record.write(list(self._last.values()))
        self._recorded = consumption


def _consumption(pools: Mapping[PoolName, Pool]) -> Mapping[PoolName, Any]:
    return {
        name: (pool.nodes, {device.name: device.consumes_counters for device in pool.devices})
        for name, pool in pools.items()
    }

"""Keeps a removed device published, with a taint, while a claim uses it.

A device counts as removed if the driver no longer reports it, reports it in an invalid form, or
gives it a feature that the cluster lacks. The device stays published in its last valid form. A file
on the node records what was published, because slices can be deleted while the driver is stopped:
the kubelet deletes them 30 seconds after a driver has disappeared.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import fields, replace
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

import structlog

from dra_core import wire
from dra_core.claims.exclusivity import Hardware
from dra_core.errors import DraError, StorageError
from dra_core.model.devices import Device, DeviceId
from dra_core.model.slices import Pool, PublishedSlice
from dra_core.model.taints import Effect
from dra_core.names import DeviceName, DriverName, NodeName, PoolName
from dra_driver.linux import files
from dra_driver.publishing.rules import removed_devices, renamed_devices, steps
from dra_driver.publishing.usage import DeviceUsage, Results

_log = structlog.get_logger(__name__)

_FILE_VERSION: Final = 1
#: The JSON key that marks the file's taints as up to date. Files without it were not rewritten when
#: a taint was lifted, so their NoExecute taints are ignored.
_TAINTS_CURRENT: Final = "taintsCurrent"
#: Seconds between writes of the file if only attributes have changed.
_ATTRIBUTES_INTERVAL: Final = 60.0

#: Returns the devices of prepared claims, as their checkpoints describe them.
ReadPreparedHardware = Callable[[], Mapping[DeviceId, Hardware]]


class PublishedFile:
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
            if content["version"] != _FILE_VERSION:
                raise ValueError(f"unknown file version {content['version']!r}")  # noqa: TRY301
            slices = [wire.published_slice(item) for item in content["slices"]]
            if not content.get(_TAINTS_CURRENT):
                slices = [
                    replace(s, devices=tuple(map(_without_no_execute, s.devices))) for s in slices
                ]
        except FileNotFoundError:
            return []
        except (OSError, DraError, ValueError, LookupError, TypeError) as error:
            _log.error(
                "failed to read the file of published devices",
                path=str(self._path),
                error=str(error),
            )
            return []
        return [removed_devices.merge_published(None, [item]) for item in slices]

    def write(self, pools: Sequence[Pool]) -> bool:
        """Replace the file with these pools. Returns whether that succeeded."""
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
        content = {"version": _FILE_VERSION, _TAINTS_CURRENT: True, "slices": slices}
        try:
            files.write_atomically(self._path, json.dumps(content).encode(), 0o600)
        except StorageError as error:
            _log.error("failed to write the file of published devices", error=str(error))
            return False
        return True


def _without_no_execute(device: Device) -> Device:
    """Returns the device without its NoExecute taints, which may have been lifted since."""
    taints = tuple(t for t in device.taints if t.known_effect is not Effect.NO_EXECUTE)
    return replace(device, taints=taints)


class Retention:
    """Finds devices that are still in use but no longer offered. Not thread-safe."""

    def __init__(
        self,
        driver: DriverName,
        usage: DeviceUsage,
        published_file: PublishedFile | None,
        clock: Callable[[], float],
        prepared_hardware: ReadPreparedHardware = dict,
    ) -> None:
        self._driver = driver
        self._file = published_file
        self._prepared_hardware = prepared_hardware
        self._clock = clock
        self._published: dict[str, PublishedSlice] = {}
        self._last: dict[PoolName, Pool] = {}
        #: When this process noticed that the driver no longer reports a device.
        self._removed_at: dict[DeviceId, float] = {}
        self._loaded = False
        #: The pools that the file contains, or None if the file must be written.
        self._saved_pools: dict[PoolName, Pool] | None = None
        self._saved_at = -math.inf
        self.usage = usage
        #: The removed or invalid devices that claims are known to use, see :meth:`removed_pools`.
        self.removed_in_use: set[DeviceId] = set()

    def remember(self, published: Sequence[PublishedSlice]) -> None:
        """Remember the published devices, so that they can be restored if a slice is deleted."""
        if not self._loaded:
            # Read the file only now, because another instance may have been the publisher so far.
            self._last = {pool.name: pool for pool in self._file.read()} if self._file else {}
            self._loaded = True
        changed: dict[PoolName, list[PublishedSlice]] = {}
        for item in published:
            if self._published.get(item.name) is not item:
                changed.setdefault(item.pool, []).append(item)
        self._published = {item.name: item for item in published}
        for name, slices in changed.items():
            self._last[name] = removed_devices.merge_published(self._last.get(name), slices)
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
        self._remember_prepared()
        # Look up the removed devices of all pools together, so that claims are listed only once.
        removed = {
            DeviceId(self._driver, name, device)
            for name in self._last.keys() - invalid
            for device in self._unreported(pools.get(name) or Pool(name, ()))
        }
        now = self._clock()
        self._removed_at = {device: self._removed_at.get(device, now) for device in removed}
        allocations = self._in_use(removed)
        self.removed_in_use = {device for device, results in allocations.items() if results}
        names = sorted({device.pool for device in allocations} - pools.keys())
        return [replace(self._last[name], devices=(), shared_counters=()) for name in names]

    def _remember_prepared(self) -> None:
        """Add the devices that only checkpoints describe, if the file and slices were lost."""
        prepared_hardware = self._prepared_hardware()
        pools = {device.pool for device in prepared_hardware}
        remembered = {(pool, device.name) for pool in pools for device in self.last(pool).devices}
        for device, hardware in prepared_hardware.items():
            if (device.pool, device.device) not in remembered:
                last = self._last.get(device.pool) or Pool(device.pool, (), nodes=hardware.nodes)
                # Published data takes precedence, because it is newer than the checkpoint.
                newer = PublishedSlice("", last.name, 1, 1, last.devices, last.shared_counters)
                older = Pool(last.name, (hardware.device,), hardware.counter_sets)
                merged = removed_devices.merge_published(older, [newer])
                self._last[device.pool] = replace(
                    last, devices=merged.devices, shared_counters=merged.shared_counters
                )

    def last(self, name: PoolName) -> Pool:
        """Returns the pool with each device that was ever published, until it is forgotten."""
        return self._last.get(name) or Pool(name, ())

    def missing(self, pool: Pool) -> set[DeviceName]:
        """Returns the devices that ``pool`` lacks, but that were published or are prepared."""
        names = {d.name for d in self.last(pool.name).devices}
        names |= {d.device for d in self.usage.prepared_devices() if d.pool == pool.name}
        return names - {d.name for d in pool.devices}

    def look_up_usage(self, facts: steps.Facts, names: Collection[DeviceName]) -> steps.Facts:
        """Returns the facts with what is known about the use of these devices."""
        pool = facts.reported.pool.name
        used = self._in_use({DeviceId(self._driver, pool, name) for name in names})
        last = self.last(pool)
        recently_published = {d.name: () for d in last.devices if d.name in names}
        now = self._clock()
        return replace(
            facts,
            last=last,
            in_use={device.device: now - self._removed_at.get(device, now) for device in used},
            allocations=recently_published
            | {device.device: results for device, results in used.items()},
        )

    def _unreported(self, pool: Pool) -> set[DeviceName]:
        names = {d.name for d in self.last(pool.name).devices} - {d.name for d in pool.devices}
        # A name that a reported device can be published under is not removed. Which of its names
        # the device gets is known only when the pool is adapted to the API server.
        return names - renamed_devices.origins(pool, names).keys()

    def _in_use(self, devices: Collection[DeviceId]) -> dict[DeviceId, Results]:
        """Returns the allocations of the devices that claims use, and forgets the others."""
        if not devices:
            return {}
        slices = self._published.values()
        published = {DeviceId(self._driver, s.pool, d.name) for s in slices for d in s.devices}
        used = self.usage.in_use(devices, published)
        unused_by_pool: dict[PoolName, set[DeviceName]] = {}
        for device in devices:
            if device not in used and self.usage.forget_unused(device):
                unused_by_pool.setdefault(device.pool, set()).add(device.device)
        for pool in unused_by_pool.keys() & self._last.keys():
            self._last[pool] = removed_devices.without_devices(
                self._last[pool], unused_by_pool[pool]
            )
            if not self._last[pool].devices:
                del self._last[pool]
        self._save()
        return used

    def _save(self) -> None:
        """Keep the file equal to the published pools. Changes of attributes alone may wait."""
        if self._file is None:
            return
        if self._saved_pools is not None and self._file.exists():
            if self._saved_pools == self._last:
                return
            was_saved_recently = self._clock() < self._saved_at + _ATTRIBUTES_INTERVAL
            if was_saved_recently and _differ_only_in_attributes(self._saved_pools, self._last):
                return
        written = self._file.write(list(self._last.values()))
        self._saved_pools = dict(self._last) if written else None
        self._saved_at = self._clock()


_essential_fields = attrgetter(*(f.name for f in fields(Device) if f.name != "attributes"))


def _differ_only_in_attributes(old: Mapping[PoolName, Pool], new: Mapping[PoolName, Pool]) -> bool:
    return _without_attributes(old) == _without_attributes(new)


def _without_attributes(pools: Mapping[PoolName, Pool]) -> Mapping[PoolName, Any]:
    return {
        name: (replace(pool, devices=()), [_essential_fields(d) for d in pool.devices])
        for name, pool in pools.items()
    }

"""Remembers the devices of other drivers in a file, and times the wait for those that have gone.

After a reboot this driver may start first, when the kubelet has deleted all slices. The wait counts
only the time in which this driver runs, since a node that is off gets no further with an upgrade.
"""

from __future__ import annotations

import json
import os
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final, NamedTuple

import structlog

from dra_core import wire
from dra_core.errors import DraError, StorageError
from dra_core.model.devices import Device, DeviceId
from dra_driver.linux import files

_log = structlog.get_logger(__name__)

#: Seconds to wait for a driver whose slices have gone. Upgrades of GPU drivers take long.
WAIT: Final = 3600.0
#: Seconds between two writes of how long the wait has lasted. A restart loses at most that much.
_SAVE_INTERVAL: Final = 60.0
_VERSION: Final = 1


class Key(NamedTuple):
    """A device, and a UUID or PCI address of it. Its name may later stand for other hardware."""

    identity: str
    device_id: DeviceId


@dataclass(slots=True)
class _Entry:
    device: Device
    #: For how many seconds its pool has been missing, until ``counted_at``.
    waited: float = 0.0
    #: In monotonic time. None if this process has not found the pool missing.
    counted_at: float | None = None
    #: When the wait ends, for messages. None unless the wait is running.
    until: datetime | None = None

    def count(self, now: float) -> None:
        """Add the time since the last call to the wait."""
        if self.counted_at is not None:
            self.waited = min(WAIT, self.waited + now - self.counted_at)
        self.counted_at = now
        if self.waited >= WAIT:
            self.until = None
            return
        until = datetime.now(UTC) + timedelta(seconds=WAIT - self.waited)
        # Each new time makes a new Event, so it changes only if the node's clock was set.
        if self.until is None or abs(until - self.until) > timedelta(minutes=1):
            self.until = until


class RememberedDevices:
    """Keeps devices until :meth:`forget`. Errors of the file are logged, not raised.

    Without a ``path``, nothing outlasts the process. Only :meth:`needs_update` is thread-safe.
    """

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._entries = _read(path) if path else {}
        #: The minutes that the file has counted for each device.
        self._saved = self._minutes_waited()
        self._has_file = bool(self._entries)
        #: When the running waits must be counted again, in monotonic time. None if there is none.
        self._update_at: float | None = None

    def devices(self) -> dict[Key, Device]:
        return {key: entry.device for key, entry in self._entries.items()}

    def awaited_until(self, key: Key) -> datetime | None:
        return self._entries[key].until

    def update(
        self, published: Mapping[Key, Device], without_pool: Collection[Key], now: float
    ) -> None:
        """Remember the published devices, and count the wait for those ``without_pool``."""
        is_skipped = self._is_file_deleted()
        for key, entry in self._entries.items():
            if key not in without_pool:
                self._entries[key] = _Entry(entry.device)
                continue
            if is_skipped and entry.until:
                entry.waited = WAIT
            entry.count(now)
        for key, device in published.items():
            self._entries[key] = _Entry(device)
        if is_skipped:
            self._has_file = False
        remaining = [WAIT - entry.waited for entry in self._entries.values() if entry.until]
        self._update_at = now + min(_SAVE_INTERVAL, *remaining) if remaining else None

    def needs_update(self, now: float) -> bool:
        """Returns whether a wait has ended, has been skipped, or is due to be saved."""
        update_at = self._update_at
        return update_at is not None and (now >= update_at or self._is_file_deleted())

    def forget(self, keys: Collection[Key]) -> None:
        for key in keys:
            del self._entries[key]

    def save(self) -> None:
        minutes = self._minutes_waited()
        if self._path is None or (minutes == self._saved and (self._has_file or not minutes)):
            return
        devices = [
            {
                "identity": key.identity,
                "driver": key.device_id.driver,
                "pool": key.device_id.pool,
                "device": wire.device_to_json(entry.device),
                "waitedSeconds": int(entry.waited),
            }
            for key, entry in self._entries.items()
        ]
        content = json.dumps({"version": _VERSION, "devices": devices}).encode()
        try:
            files.write_atomically(self._path, content, 0o600)
        except StorageError as error:
            _log.error("failed to write the file of other drivers' devices", error=str(error))
            return
        self._saved = minutes
        self._has_file = True

    def _minutes_waited(self) -> dict[Key, float]:
        return {key: entry.waited // _SAVE_INTERVAL for key, entry in self._entries.items()}

    def _is_file_deleted(self) -> bool:
        return self._path is not None and self._has_file and not os.path.lexists(self._path)


def _read(path: Path) -> dict[Key, _Entry]:
    entries = {}
    try:
        content = json.loads(files.read_regular(path))
        if content["version"] != _VERSION:
            raise ValueError(f"unknown file version {content['version']!r}")  # noqa: TRY301
        for item in content["devices"]:
            device = wire.device_from_json(item["device"])
            device_id = DeviceId(item["driver"], item["pool"], device.name)
            waited = min(max(int(item["waitedSeconds"]), 0), WAIT)
            entries[Key(item["identity"], device_id)] = _Entry(device, waited)
    except FileNotFoundError:
        pass
    except (OSError, DraError, ValueError, LookupError, TypeError, OverflowError) as error:
        _log.error(
            "failed to read the file of other drivers' devices", path=str(path), error=str(error)
        )
    return entries

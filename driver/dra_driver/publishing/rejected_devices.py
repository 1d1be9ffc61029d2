"""Devices that the API server rejects although they are valid, e.g. by an admission policy."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from dra_core.model.slices import PublishedSlice
from dra_core.names import DeviceName
from dra_core.publishing.steps import Rejection
from dra_core.publishing.taint_times import without_times

#: Seconds until a rejected device is tried again.
RETRY_INTERVAL: Final = 600.0
#: Rejected versions that are remembered for each device: the one that the driver reports now, and
#: an older one, which is published for a removed device while a claim uses it.
_VERSIONS: Final = 2
_DEVICE: Final = re.compile(r"spec\.devices\[(\d+)\]")


class RejectedDevices:
    """Remembers which devices of one pool the API server has rejected. Not thread-safe."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self.by_name: dict[DeviceName, Rejection] = {}

    def add(self, rejected: PublishedSlice, causes: Sequence[tuple[str, str]]) -> bool:
        """Record the devices named in an error's ``causes``. Returns whether there were any."""
        reasons: dict[int, list[str]] = {}
        for field, message in causes:
            found = _DEVICE.match(field)
            if found and int(found[1]) < len(rejected.devices):
                reasons.setdefault(int(found[1]), []).append(f"{field[found.end() :]}: {message}")
        now = self._clock()
        # Forget devices that should have been tried again long ago: they are no longer published.
        self.by_name = {n: r for n, r in self.by_name.items() if now < r.retry_at + RETRY_INTERVAL}
        for index, texts in reasons.items():
            device = rejected.devices[index]
            reason = f"rejected by the API server: {'; '.join(texts).lstrip('.')}"
            before = self.by_name.get(device.name)
            versions = (*(before.versions if before else ()), without_times(device))[-_VERSIONS:]
            self.by_name[device.name] = Rejection(versions, reason, now + RETRY_INTERVAL)
        return bool(reasons)

    def names_in(self, item: PublishedSlice) -> list[DeviceName]:
        return [d.name for d in item.devices if (r := self.by_name.get(d.name)) and r.matches(d)]

    def postpone_retry(self, rejected: PublishedSlice) -> None:
        for name in self.names_in(rejected):
            retry_at = self._clock() + RETRY_INTERVAL
            self.by_name[name] = replace(self.by_name[name], retry_at=retry_at)

    def remove(self, accepted: PublishedSlice) -> None:
        for device in accepted.devices:
            self.by_name.pop(device.name, None)

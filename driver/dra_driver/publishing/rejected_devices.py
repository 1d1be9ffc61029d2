"""Devices that the API server rejects although they are valid, e.g. by an admission policy."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from dra_core.model.devices import Device
from dra_core.model.slices import Pool, PublishedSlice
from dra_core.names import PoolName

#: Seconds until a rejected device is tried again.
RETRY_INTERVAL: Final = 600.0
#: Rejected forms that are remembered for each device: the form that the driver reports now, and an
#: older form, which is published for a removed device while a claim uses it.
_FORMS: Final = 2
_DEVICE: Final = re.compile(r"spec\.devices\[(\d+)\]")


@dataclass(frozen=True, slots=True)
class _Rejected:
    forms: tuple[Device, ...]
    reason: str
    retry_at: float


class RejectedDevices:
    """Remembers which devices the API server has rejected, and why. Not thread-safe."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._rejected: dict[tuple[PoolName, str], _Rejected] = {}

    def add(self, rejected: PublishedSlice, causes: Sequence[tuple[str, str]]) -> bool:
        """Remember which devices of a rejected slice are invalid.

        ``causes`` come from an ApiInvalid error. Returns False if they name no device.
        """
        reasons: dict[int, list[str]] = {}
        for field, message in causes:
            found = _DEVICE.match(field)
            if found and int(found[1]) < len(rejected.devices):
                reasons.setdefault(int(found[1]), []).append(f"{field[found.end() :]}: {message}")
        now = self._clock()
        # Forget devices that should have been tried again long ago: they are no longer published.
        self._rejected = {
            k: r for k, r in self._rejected.items() if now < r.retry_at + RETRY_INTERVAL
        }
        for index, texts in reasons.items():
            device = rejected.devices[index]
            reason = f"rejected by the API server: {'; '.join(texts).lstrip('.')}"
            before = self._rejected.get((rejected.pool, device.name))
            forms = (*(before.forms if before else ()), _without_times(device))[-_FORMS:]
            self._rejected[rejected.pool, device.name] = _Rejected(
                forms, reason, now + RETRY_INTERVAL
            )
        return bool(reasons)

    def reasons(self, pool: Pool) -> dict[str, str]:
        """Returns the reason by device name. A changed device no longer counts as rejected."""
        if not self._rejected:
            return {}
        found = ((d.name, self._find(pool.name, d)) for d in pool.devices)
        return {name: rejected.reason for name, rejected in found if rejected is not None}

    def is_retry_due(self, pool: PoolName, device: str) -> bool:
        return self._clock() >= self._rejected[pool, device].retry_at

    def postpone_retry(self, rejected: PublishedSlice) -> None:
        retry_at = self._clock() + RETRY_INTERVAL
        for device in rejected.devices:
            if found := self._find(rejected.pool, device):
                self._rejected[rejected.pool, device.name] = replace(found, retry_at=retry_at)

    def has_any(self, wanted: PublishedSlice) -> bool:
        return bool(self._rejected) and any(self._find(wanted.pool, d) for d in wanted.devices)

    def remove(self, accepted: PublishedSlice) -> None:
        for device in accepted.devices if self._rejected else ():
            self._rejected.pop((accepted.pool, device.name), None)

    def remove_pool(self, pool: PoolName) -> None:
        self._rejected = {k: rejected for k, rejected in self._rejected.items() if k[0] != pool}

    def clear(self) -> None:
        self._rejected.clear()

    def _find(self, pool: PoolName, device: Device) -> _Rejected | None:
        rejected = self._rejected.get((pool, device.name))
        return (
            rejected if rejected is not None and _without_times(device) in rejected.forms else None
        )


def _without_times(device: Device) -> Device:
    """Removes ``timeAdded`` from the taints, because the API server may have set it."""
    return replace(device, taints=tuple(replace(t, time_added=None) for t in device.taints))

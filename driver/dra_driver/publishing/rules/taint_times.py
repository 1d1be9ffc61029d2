"""Keeps ``timeAdded`` of unchanged taints when slices are rewritten.

The API server sets a missing ``timeAdded`` to the present time on each write. That would restart
``tolerationSeconds``, therefore every write includes the known time. A taint is unchanged if its
key, value and effect are the same; for a NoExecute health taint, the value may differ. A taint that
was removed and added again gets a new time.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime

from dra_core.model.devices import Device
from dra_core.model.health import TAINT_NAME
from dra_core.model.taints import DeviceTaint
from dra_core.names import DeviceName

#: ``timeAdded`` by name of the device, and key, value and effect of the taint.
Times = Mapping[tuple[DeviceName, str, str, str], datetime]


def times(devices: Iterable[Device]) -> dict[tuple[DeviceName, str, str, str], datetime]:
    """Returns ``timeAdded`` of each taint that has one."""
    return {
        _identity(device, taint): taint.time_added
        for device in devices
        for taint in device.taints
        if taint.time_added is not None
    }


def with_known_times(devices: Iterable[Device], known_times: Times) -> tuple[Device, ...]:
    """Returns the devices with each taint's missing ``timeAdded`` taken from ``known_times``.

    A time that the driver has set is kept, but cut to whole seconds as the API server does.
    """
    return tuple(
        _with_times(device, known_times) if device.taints else device for device in devices
    )


def without_times(device: Device) -> Device:
    return replace(device, taints=tuple(replace(t, time_added=None) for t in device.taints))


def _with_times(device: Device, known_times: Times) -> Device:
    taints = tuple(_with_time(device, taint, known_times) for taint in device.taints)
    return device if taints == device.taints else replace(device, taints=taints)


def _with_time(device: Device, taint: DeviceTaint, known_times: Times) -> DeviceTaint:
    if taint.time_added is None:
        return replace(taint, time_added=known_times.get(_identity(device, taint)))
    # metav1.Time is written as RFC 3339 without fractions: cut off, not rounded.
    return replace(taint, time_added=taint.time_added.astimezone(UTC).replace(microsecond=0))


def _identity(device: Device, taint: DeviceTaint) -> tuple[DeviceName, str, str, str]:
    # The value of a health taint changes with the fault. That must not reset timeAdded, which would
    # postpone an eviction.
    ignores_value = taint.effect == "NoExecute" and taint.key.endswith(f"/{TAINT_NAME}")
    return device.name, taint.key, "" if ignores_value else taint.value, taint.effect

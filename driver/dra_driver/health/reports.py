"""Matches what the vendor's ``health()`` has returned with the driver's devices."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.errors import InvalidValue
from dra_core.model.health import HEALTHY, UNHEALTHY, UNKNOWN, Health
from dra_core.model.slices import Pool
from dra_core.names import DeviceName
from dra_driver.health.faults import Key
from dra_driver.health.invalid_reports import corrected
from dra_driver.publishing.rules import renamed_devices

NOT_REPORTED: Final = Health(UNKNOWN, "the driver does not report the health of this device")


@dataclass(frozen=True, slots=True)
class Report:
    #: The health of each device, also under the names that its fallbacks give it.
    states: dict[Key, Health]
    #: The unhealthy items whose names belong to no device.
    strays: dict[object, Health]
    #: What was wrong with the item of a device, and has been corrected in ``states``.
    mistakes: dict[Key, str]
    names_healthy_devices: bool


def resolve(
    answer: object, devices: Iterable[Key], pools: Sequence[object], method: str = "health"
) -> Report:
    """Returns the report for ``devices``. Raises InvalidValue if ``answer`` is no mapping.

    ``answer`` is what ``method`` has returned. Its keys are device names, or pairs of a pool and
    a device name. ``pools`` is what ``pools()`` has returned, which may be anything.
    """
    if not isinstance(answer, Mapping):
        raise InvalidValue(
            f"{method}() must return a dict of device names and Health, not {answer!r:.40}"
        )
    reports = {key: corrected(item) for key, item in dict(answer).items() if item is not None}
    # `find` removes each name that it looks up, which leaves those that no known device has.
    strays = {key: health for key, (health, _) in reports.items() if health.state == UNHEALTHY}
    mistakes: dict[Key, str] = {}

    def find(pool: str, name: str) -> Health | None:
        strays.pop((pool, name), None)
        strays.pop(name, None)
        health, mistake = reports.get((pool, name)) or reports.get(name) or (None, "")
        if mistake:
            mistakes[pool, name] = mistake
        return health

    states = {key: find(*key) for key in devices}
    for pool in pools:
        if not isinstance(pool, Pool):
            continue
        unreported = [
            DeviceName(name)
            for (pool_name, name), health in states.items()
            if pool_name == pool.name and not health
        ]
        for name, origin in renamed_devices.origins(pool, unreported).items():
            states[pool.name, name] = find(pool.name, origin.device.name)
    names_healthy_devices = any(health.state == HEALTHY for health, _ in reports.values())
    resolved = {key: health or NOT_REPORTED for key, health in states.items()}
    return Report(resolved, strays, mistakes, names_healthy_devices)

"""Adapts a driver's valid pool to what the API server can store, in a list of steps.

Each step is a function that takes the pool as adapted so far (:class:`Draft`) and what is known
about the cluster (:class:`Facts`). When a response of the API server changes the facts, the driver
runs all steps again.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from dra_core.errors import InvalidValue
from dra_core.model.devices import Device
from dra_core.model.slices import Fallback, Pool
from dra_core.names import DeviceName
from dra_core.publishing import features, node_allocatable, retention, taint_times
from dra_core.publishing.pool_validator import PoolValidator


@dataclass(frozen=True, slots=True)
class Rejection:
    """Records why the API server rejected a device, and when the driver will try again.

    ``versions`` holds every definition of the device that was sent and rejected.
    """

    versions: tuple[Device, ...]
    reason: str
    retry_at: float

    def matches(self, device: Device) -> bool:
        return taint_times.without_times(device) in self.versions


@dataclass(frozen=True, slots=True)
class Facts:
    validator: PoolValidator
    minor: int
    now: float
    missing_gates: Collection[str]
    rejections: Mapping[DeviceName, Rejection]
    #: The pool with all devices that were published before.
    last: Pool
    #: Removed devices that claims use, each with the seconds since its removal.
    in_use: Mapping[DeviceName, float] = field(default_factory=dict)

    def rejected(self, pool: Pool) -> dict[str, Rejection]:
        known = self.rejections
        return {d.name: r for d in pool.devices if (r := known.get(d.name)) and r.matches(d)}


@dataclass(frozen=True, slots=True)
class Draft:
    """A driver's pool while it is being changed into one that the API server can store.

    Three fields map the name of each unpublished device to the reason. Devices in ``withheld`` need
    a disabled feature gate. The API server refused those in ``rejected``. Those in ``lost`` were
    removed by the driver while a claim uses them, and cannot stay published.
    """

    pool: Pool
    publishable: bool = True
    changes: tuple[str, ...] = ()
    withheld: Mapping[str, str] = field(default_factory=dict)
    rejected: Mapping[str, str] = field(default_factory=dict)
    #: Removed devices in use that stay published, and those that cannot.
    retained: tuple[str, ...] = ()
    lost: Mapping[str, str] = field(default_factory=dict)


def convert_node_resources(draft: Draft, facts: Facts) -> Draft:
    converted = node_allocatable.convert(draft.pool, facts.minor)
    return replace(draft, pool=converted.pool, changes=(*draft.changes, *converted.unsupported))


def drop_missing_features(draft: Draft, facts: Facts) -> Draft:
    found = features.adapt(draft.pool, facts.missing_gates)
    changes = (
        *draft.changes,
        *(f"device {name} withheld: needs {gate}" for name, gate in found.withheld.items()),
        *(f"{n} devices without {features.fields_of(g)}" for g, n in found.stripped.items() if n),
        *(() if found.pool else (f"pool withheld: needs {features.PARTITIONS}",)),
    )
    withheld = {name: f"it needs {gate}" for name, gate in found.withheld.items()}
    draft = replace(draft, changes=changes, withheld=withheld)
    return replace(draft, pool=found.pool) if found.pool else replace(draft, publishable=False)


def drop_rejected_devices(draft: Draft, facts: Facts) -> Draft:
    """Removes devices that the API server has rejected, unless it is time to try them again."""
    rejected = facts.rejected(draft.pool)
    waiting = {name for name, rejection in rejected.items() if facts.now < rejection.retry_at}
    pool = replace(
        draft.pool, devices=tuple(d for d in draft.pool.devices if d.name not in waiting)
    )
    return replace(draft, pool=pool, rejected={name: r.reason for name, r in rejected.items()})


def retain_devices_in_use(draft: Draft, facts: Facts) -> Draft:
    """Adds back, with a taint, devices that the driver no longer reports but claims still use."""
    if not facts.in_use:
        return draft
    driver, node = facts.validator.driver, facts.validator.node
    old = retention.retained_devices(draft.pool, facts.last, facts.in_use, driver, node)
    old = replace(old, fallbacks=dict.fromkeys(features.FEATURES, Fallback.PUBLISH_WITHOUT))
    old = drop_missing_features(convert_node_resources(Draft(old), facts), facts).pool
    try:
        valid = facts.validator.validate(old)
    except InvalidValue as error:
        return replace(draft, lost=dict.fromkeys(facts.in_use, str(error)))
    lost = {name: r.reason for name, r in facts.rejected(valid.pool).items()} | {**valid.rejected}
    kept = tuple(d for d in valid.pool.devices if d.name not in lost)
    counters = (valid.pool if kept else draft.pool).shared_counters
    pool = replace(draft.pool, devices=(*draft.pool.devices, *kept), shared_counters=counters)
    return replace(draft, pool=pool, retained=tuple(d.name for d in kept), lost=lost)


STEPS: Final = (
    convert_node_resources,
    drop_missing_features,
    drop_rejected_devices,
    retain_devices_in_use,
)


def run(pool: Pool, facts: Facts) -> Draft:
    draft = Draft(pool)
    for step in STEPS:
        draft = step(draft, facts)
    return draft

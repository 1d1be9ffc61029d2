"""Adapts a driver's valid pool to what the API server can store, in a list of steps.

Each step is a function that takes the pool as adapted so far (:class:`Draft`) and what is known
about the cluster (:class:`Facts`). When a response of the API server changes the facts, the driver
runs all steps again.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from dra_core.errors import InvalidValue, counted
from dra_core.model.devices import Device
from dra_core.model.slices import Fallback, Pool
from dra_core.model.taints import DeviceTaint
from dra_core.names import DeviceName
from dra_driver.publishing.rules import (
    features,
    node_allocatable,
    removed_devices,
    renamed_devices,
    taint_times,
)
from dra_driver.publishing.rules.pool_validator import PoolValidator, ValidatedPool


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
    """What is known about the cluster and about a pool's past when the pool is adapted."""

    validator: PoolValidator
    minor: int
    now: float
    missing_gates: Collection[str]
    rejections: Mapping[DeviceName, Rejection]
    #: The pool with all devices that were published before.
    last: Pool
    #: The pool as the driver reports it.
    reported: ValidatedPool
    #: Devices that claims use and a draft lacked, each with the seconds since its removal.
    in_use: Mapping[DeviceName, float] = field(default_factory=dict)
    #: The allocations of the devices in ``in_use``. Unused devices that were published until a
    #: moment ago have an empty entry.
    allocations: renamed_devices.Allocations = field(default_factory=dict)
    #: The driver cannot prepare claims, so it publishes only the devices in use.
    only_devices_in_use: bool = False

    def rejected(self, pool: Pool) -> dict[str, Rejection]:
        rejections = self.rejections
        return {
            device.name: rejection
            for device in pool.devices
            if (rejection := rejections.get(device.name)) and rejection.matches(device)
        }


@dataclass(frozen=True, slots=True)
class Draft:
    """A driver's pool while it is being changed into one that the API server can store.

    Three fields map the name of a device to the reason for its problem. Devices in ``withheld``
    need a disabled feature gate. The API server refused those in ``rejected``, but one whose retry
    is due stays in ``pool``. Those in ``lost`` were removed by the driver while a claim uses them,
    and cannot stay published.
    """

    pool: Pool
    publishable: bool = True
    changes: tuple[str, ...] = ()
    withheld: Mapping[str, str] = field(default_factory=dict)
    rejected: Mapping[str, str] = field(default_factory=dict)
    #: Devices in use whose hardware is now published under another name.
    replaced: tuple[DeviceName, ...] = ()
    #: Removed devices that stay published because claims use them.
    retained: tuple[str, ...] = ()
    lost: Mapping[str, str] = field(default_factory=dict)
    #: Devices that are left out only because the driver cannot prepare claims.
    unused: frozenset[DeviceName] = frozenset()


def convert_node_resources(draft: Draft, facts: Facts) -> Draft:
    converted = node_allocatable.convert(draft.pool, facts.minor)
    return replace(draft, pool=converted.pool, changes=(*draft.changes, *converted.unsupported))


def drop_missing_features(draft: Draft, facts: Facts) -> Draft:
    adapted = features.adapt(draft.pool, facts.missing_gates)
    changes = (
        *draft.changes,
        *(f"device {name} withheld: needs {gate}" for name, gate in adapted.withheld.items()),
        *(
            f"{counted(count, 'device')} without {features.fields_of(gate)}"
            for gate, count in adapted.stripped.items()
            if count
        ),
        *(() if adapted.pool else (f"pool withheld: needs {features.PARTITIONS}",)),
    )
    withheld = {name: f"it needs {gate}" for name, gate in adapted.withheld.items()}
    draft = replace(draft, changes=changes, withheld=withheld)
    return replace(draft, pool=adapted.pool) if adapted.pool else replace(draft, publishable=False)


def taint_if_only_in_use(draft: Draft, facts: Facts) -> Draft:
    """Keeps further claims away from the devices that stay published."""
    if not facts.only_devices_in_use or features.TAINTS in facts.missing_gates:
        return draft
    taint = removed_devices.unregistered_taint()
    devices = tuple(removed_devices.with_taint(device, taint) for device in draft.pool.devices)
    return replace(draft, pool=replace(draft.pool, devices=devices))


def drop_rejected_devices(draft: Draft, facts: Facts) -> Draft:
    """Removes devices that the API server has rejected, unless it is time to try them again."""
    rejected = facts.rejected(draft.pool)
    waiting = {name for name, rejection in rejected.items() if facts.now < rejection.retry_at}
    pool = replace(
        draft.pool, devices=tuple(d for d in draft.pool.devices if d.name not in waiting)
    )
    return replace(draft, pool=pool, rejected={name: r.reason for name, r in rejected.items()})


def subtract_use_of_former_forms(draft: Draft, facts: Facts) -> Draft:
    """Subtracts from each device what claims use of it under a former name.

    An *origin* is a device as the driver reports it. Its *forms* are the devices that are or were
    published for it, such as its copies. A *former* form has an entry in ``facts.allocations``,
    but is not in the draft. See ``renamed_devices``.
    """
    if not facts.allocations:
        return draft
    devices = {device.name: device for device in draft.pool.devices}
    origins = renamed_devices.origins(
        facts.reported.pool, facts.allocations.keys() - devices.keys()
    )
    replaced: list[DeviceName] = []
    # Several former forms can have the same origin, which is handled once.
    distinct_origins = {origin.device.name: origin for origin in origins.values()}
    for origin in distinct_origins.values():
        if current := [d for d in draft.pool.devices if origin.has_form(d.name)]:
            former = {
                name: facts.allocations[name] for name, other in origins.items() if other is origin
            }
            remaining = {
                d.name: d for d in renamed_devices.remaining(origin, current, former, facts.in_use)
            }
            used_up = {d.name for d in current} - remaining.keys()
            devices = {
                name: remaining.get(name, d) for name, d in devices.items() if name not in used_up
            }
            replaced += former.keys() & facts.in_use.keys()
    pool = replace(draft.pool, devices=tuple(devices.values()))
    return replace(draft, pool=pool, replaced=tuple(sorted(replaced)))


def retain_devices_in_use(draft: Draft, facts: Facts) -> Draft:
    """Adds back the devices that the draft lacks but claims still use."""
    if not facts.in_use:
        return draft
    kept_forms = _retained_forms(draft, facts)
    last = replace(facts.last, devices=tuple(device for device, _ in kept_forms))
    taints = {device.name: taint for device, taint in kept_forms}
    retained_pool = removed_devices.retained_devices(draft.pool, last, taints, facts.validator.node)
    fallbacks = dict.fromkeys(features.FEATURES, Fallback.PUBLISH_WITHOUT)
    retained_pool = replace(retained_pool, fallbacks=fallbacks)
    for adapt in (convert_node_resources, drop_missing_features, taint_if_only_in_use):
        retained_pool = adapt(Draft(retained_pool), facts).pool
    try:
        valid = facts.validator.validate(retained_pool)
    except InvalidValue as error:
        return replace(draft, lost=dict.fromkeys(taints, str(error)))
    lost = {name: r.reason for name, r in facts.rejected(valid.pool).items()} | {**valid.rejected}
    kept = tuple(d for d in valid.pool.devices if d.name not in lost)
    counters = (valid.pool if kept else draft.pool).shared_counters
    pool = replace(draft.pool, devices=(*draft.pool.devices, *kept), shared_counters=counters)
    retained = tuple(d.name for d in kept if d.name not in draft.replaced)
    return replace(draft, pool=pool, retained=retained, lost=lost)


def _retained_forms(draft: Draft, facts: Facts) -> list[tuple[Device, DeviceTaint | None]]:
    """Returns each device to add back, and the taint that keeps further claims away from it.

    If the driver still reports the hardware, the device gets the reported taints, and the added
    taint never evicts its pods.
    """
    driver = facts.validator.driver
    reported = facts.reported
    missing = facts.in_use.keys() - {device.name for device in draft.pool.devices}
    origins = renamed_devices.origins(reported.pool, missing)
    retained: list[tuple[Device, DeviceTaint | None]] = []
    for device in facts.last.devices:
        name = device.name
        grace = None
        if name not in missing or name in draft.replaced:
            continue
        if name in origins:
            taints = origins[name].device.taints
        elif name in reported.rejected:
            taints = reported.rejected_taints.get(name, device.taints)
        else:
            taints = device.taints
            grace = reported.pool.evict_after(device)
        taints = removed_devices.without_retention_taints(taints, driver)
        taint = removed_devices.removed_taint(driver, facts.in_use[name], grace)
        marked = removed_devices.marked(device, removed=features.TAINTS in facts.missing_gates)
        retained.append((replace(marked, taints=taints), taint))
    for name in draft.replaced:
        # A copy made by a fallback needs no taint: its use is counted exactly while it is
        # published, so another claim may get it.
        is_copy = name in origins[name].replacements
        form = renamed_devices.former_form(origins[name], name, facts.last.devices)
        form = removed_devices.marked(form, removed=False)
        retained.append((form, None if is_copy else removed_devices.replaced_taint(driver)))
    return retained


def drop_unused_if_only_in_use(draft: Draft, facts: Facts) -> Draft:
    if not facts.only_devices_in_use:
        return draft
    unused = frozenset(device.name for device in draft.pool.devices).difference(facts.in_use)
    return replace(draft, pool=removed_devices.without_devices(draft.pool, unused), unused=unused)


STEPS: Final = (
    convert_node_resources,
    drop_missing_features,
    taint_if_only_in_use,
    drop_rejected_devices,
    subtract_use_of_former_forms,
    retain_devices_in_use,
    drop_unused_if_only_in_use,
)


def run(facts: Facts) -> Draft:
    draft = Draft(facts.reported.pool)
    for step in STEPS:
        draft = step(draft, facts)
    return draft

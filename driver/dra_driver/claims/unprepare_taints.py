"""Taints the devices that no new claim can have, because an ``unprepare`` has failed.

Once such a claim is deallocated, the scheduler takes its devices for free. Each pod that got one
would wait on the node, even beside idle devices.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

import structlog

from dra_core.claims import exclusivity
from dra_core.claims.exclusivity import Hardware, Use
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import Device
from dra_core.model.slices import CounterSet, Nodes, Pool
from dra_core.model.taints import UNPREPARE_FAILED_KEY, DeviceTaint, Effect
from dra_core.names import ClaimUID, NodeName
from dra_driver.claims.device_reservations import DeviceReservations
from dra_driver.publishing.rules import removed_devices, renamed_devices

_log = structlog.get_logger(__name__)

_TAINT: Final = DeviceTaint(UNPREPARE_FAILED_KEY, Effect.NO_SCHEDULE.value)


class UnprepareTaints:
    """Adds the taint to the node's own devices. ``failed`` returns the claims. Thread-safe."""

    def __init__(
        self,
        node: NodeName,
        reservations: DeviceReservations,
        failed: Callable[[], Collection[ClaimUID]],
    ) -> None:
        self._node = node
        self._reservations = reservations
        self._failed = failed
        #: The unexpected errors that are logged, by pool and type.
        self._logged: set[tuple[str, type]] = set()

    def with_taints(self, pool: Pool) -> Pool:
        failed = self._failed()
        if not failed:
            return pool
        with self._logging_errors(pool):
            names = self._unavailable(pool, failed)
            pool = replace(pool, devices=tuple(self._tainted(d, pool, names) for d in pool.devices))
        return pool

    @contextlib.contextmanager
    def _logging_errors(self, pool: Pool) -> Iterator[None]:
        """Keeps a malformed device, which the publisher reports, from hiding the others' taints."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - the pool is not validated yet
            name = str(getattr(pool, "name", ""))
            if (name, type(error)) not in self._logged:
                self._logged.add((name, type(error)))
                _log.exception("failed to taint the devices of a failed unprepare", pool=name)

    def _tainted(self, device: Device, pool: Pool, names: Collection[str]) -> Device:
        with self._logging_errors(pool):
            is_local = pool.nodes is Nodes.THIS or device.node_name == self._node
            if is_local and device.name in names:
                return removed_devices.with_taint(device, _TAINT)
        return device

    def _unavailable(self, pool: Pool, failed: Collection[ClaimUID]) -> set[str]:
        """Returns the devices that the failed claims hold exclusively, or block by counters."""
        uses_by_claim = self._reservations.uses_in(pool.name)
        unshared = [
            use
            for claim in failed
            for use in uses_by_claim.get(claim, ())
            if not _is_shared_use(use)
        ]
        if not unshared:
            return set()
        reported: Sequence[object] = pool.devices  # a vendor's pools() may return anything
        well_formed = tuple(device for device in reported if isinstance(device, Device))
        # A claim can have a device under a former name, or as a copy that a fallback has made.
        origins = renamed_devices.origins(
            replace(pool, devices=well_formed), {use.result.device for use in unshared}
        )
        names: set[str] = set()
        held = []
        for use in unshared:
            origin = origins.get(use.result.device)
            if origin is None:  # the device is removed, but its counters may still be in use
                held.append(use)
            elif not origin.device.allow_multiple_allocations:
                names.add(origin.device.name)
                has_counters = use.hardware and use.hardware.device.consumes_counters
                held.append(use if has_counters else use._replace(hardware=Hardware(origin.device)))
        others = [u for claim, uses in uses_by_claim.items() if claim not in failed for u in uses]
        counter_sets = {item.name: item for item in pool.shared_counters}
        held_sets = {name for use in held for name in _counter_set_names(use)}
        for device in well_formed:
            with self._logging_errors(pool):
                shares_counters = any(c.counter_set in held_sets for c in device.consumes_counters)
                if shares_counters and _is_blocked(device, counter_sets, held, others):
                    names.add(device.name)
        return names


def _is_shared_use(use: Use) -> bool:
    if use.result.admin_access or use.result.share_id:
        return True
    return bool(use.hardware and use.hardware.device.allow_multiple_allocations)


def _counter_set_names(use: Use) -> set[str]:
    return {c.counter_set for c in use.hardware.device.consumes_counters} if use.hardware else set()


def _is_blocked(
    device: Device,
    counter_sets: Mapping[str, CounterSet],
    held: Sequence[Use],
    others: Sequence[Use],
) -> bool:
    """Returns whether ``held`` leaves too little for the device, alone or beside ``others``.

    If the others alone leave too little, the scheduler knows that without a taint.
    """
    consumed = tuple(counter_sets[c.counter_set] for c in device.consumes_counters)
    holder = held[0].result
    result = AllocationResult("", holder.driver, holder.pool, device.name)
    wanted = [Use("", result, Hardware(device, consumed))]
    if exclusivity.conflict(wanted, held):
        return True
    if exclusivity.conflict(wanted, others):
        return False
    return exclusivity.conflict(wanted, [*held, *others]) is not None

"""Taints the devices of a publisher without a node, as the vendor's ``cluster_health()`` says.

Only the leader calls that method, and each of its terms has a new :class:`.HealthMonitor`. The
replicas share no file, so the ResourceSlices are the record of faults: **a published taint stays
until the monitor of the present term has lifted it.** That also holds for a taint which the watch
reports late, and while ``cluster_health()`` fails or hangs.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from dra_core.model import taint_pairs
from dra_core.model.health import TAINT_NAME, UNHEALTHY, Health
from dra_core.model.slices import Pool, PublishedSlice
from dra_core.model.taints import DeviceTaint, Effect
from dra_core.names import DeviceName
from dra_driver.health.faults import Faults, Key
from dra_driver.health.monitor import HealthMonitor
from dra_driver.interfaces import HealthSource
from dra_driver.process.config import Settings
from dra_driver.process.metrics import Metrics
from dra_driver.publishing.rules import removed_devices, renamed_devices

METHOD: Final = "cluster_health"


@dataclass(frozen=True, slots=True)
class _Term:
    number: int
    monitor: HealthMonitor


class ClusterHealth:
    """Stands between the driver and the publisher, as :class:`.HealthMonitor` does on a node.

    ``term`` returns a number that changes with each term as the leader, and None on a standby.
    ``report`` records an Event, from its reason and its message.
    """

    def __init__(
        self,
        settings: Settings,
        driver: HealthSource,
        *,
        term: Callable[[], int | None],
        pools_changed: Callable[[], None],
        report: Callable[[str, str], None],
        metrics: Metrics,
    ) -> None:
        self._settings = settings
        self._taint_key = f"{settings.driver_name.lower()}/{TAINT_NAME}"
        self._driver = driver
        self._term_number = term
        self._pools_changed = pools_changed
        self._report = report
        self._metrics = metrics
        #: Makes sure that the newest monitor has the newest pools.
        self._lock = threading.Lock()
        self._pools: Sequence[Pool] = ()
        self._last_term: _Term | None = None
        #: The monitors that have yet to run. None ends the thread.
        self._waiting: queue.SimpleQueue[HealthMonitor | None] = queue.SimpleQueue()

    def pools(self) -> Sequence[Pool]:
        pools = list(self._driver.pools())
        with self._lock:
            self._pools = pools
            if self._last_term:
                self._last_term.monitor.set_pools(pools)
        return pools

    def with_taints(self, pool: Pool) -> Pool:
        """Returns the pool with a taint on each device that has a fault. A standby knows none."""
        term = self._last_term
        if term is None or term.number != self._term_number():
            return pool
        return term.monitor.with_taints(pool)

    def refresh(self) -> None:
        """Request a health check soon. Any thread may call this."""
        if self._last_term:
            self._last_term.monitor.refresh()

    def run(self) -> None:
        """Run the monitors one after the other, so that no two calls of the driver overlap."""
        while monitor := self._waiting.get():
            monitor.run()

    def stop(self) -> None:
        self._waiting.put(None)
        if self._last_term:
            self._last_term.monitor.stop()

    def keep_taints(self, pools: Sequence[Pool], published: Sequence[PublishedSlice]) -> list[Pool]:
        """Returns the valid pools that are about to be published, with any taint that they lack.

        They lack one if ``pools()`` has returned before the monitor knew the fault. The first call
        in a term waits briefly for a health check. Only the publishing thread may call this.
        """
        faults = self._published_faults(pools, published)
        number = self._term_number()
        if number is not None:
            monitor = self._monitor_of(number, faults)
            lifted = monitor.lifted
            faults = {key: cause for key, cause in faults.items() if key not in lifted}
            monitor.inherit(faults)
            faults = {**faults, **monitor.tainted}
        return [self._with_missing_taints(pool, faults) for pool in pools]

    def _monitor_of(self, number: int, published_faults: Mapping[Key, Health]) -> HealthMonitor:
        """Returns the monitor of a term, and starts it if the term is new."""
        if self._last_term:
            if self._last_term.number == number:
                return self._last_term.monitor
            self._last_term.monitor.stop()
        monitor = HealthMonitor(
            self._settings.driver_name,
            self._driver,
            Faults(None, self._settings.health_recovery),
            interval=self._settings.health_interval,
            prepared=tuple,
            pools_changed=self._pools_changed,
            report=self._report,
            metrics=self._metrics,
            method=METHOD,
            is_in_charge=lambda: self._term_number() == number,
        )
        monitor.inherit(published_faults)
        with self._lock:
            monitor.set_pools(self._pools)
            self._last_term = _Term(number, monitor)
        self._waiting.put(monitor)
        monitor.wait_for_first_check()
        return monitor

    def _published_faults(
        self, pools: Sequence[Pool], published: Sequence[PublishedSlice]
    ) -> dict[Key, Health]:
        """Returns the faults that the slices show, under the names that the driver uses."""
        causes_by_pool: dict[str, dict[DeviceName, Health]] = {}
        for item in sorted(published, key=lambda item: item.generation):
            for device in item.devices:
                if cause := self._cause_of(device.taints):
                    causes_by_pool.setdefault(item.pool, {})[device.name] = cause
        faults: dict[Key, Health] = {}
        for pool in pools:
            causes = causes_by_pool.get(pool.name, {})
            for name, origin in renamed_devices.origins(pool, causes).items():
                faults[pool.name, origin.device.name] = causes[name]
        return faults

    def _cause_of(self, taints: Sequence[DeviceTaint]) -> Health | None:
        """Returns a report that leads to the health taint among ``taints``, if there is one."""
        for taint in taint_pairs.without_second_halves(taints):
            if taint.key != self._taint_key:
                continue
            # A slice does not say whether a report has named NoSchedule. If that counted as named,
            # the taint would never end for a driver that reports only its broken devices.
            if taint.known_effect is Effect.NO_SCHEDULE:
                return Health(UNHEALTHY, value=taint.value)
            if taint.known_effect is Effect.NO_EXECUTE:
                return Health(UNHEALTHY, effect="NoExecute", value=taint.value)
            return Health(UNHEALTHY, effect="None", value=taint.value)
        return None

    def _with_missing_taints(self, pool: Pool, faults: Mapping[Key, Health]) -> Pool:
        if not faults:
            return pool
        devices = []
        for device in pool.devices:
            cause = faults.get((pool.name, device.name))
            if cause is None or any(taint.key == self._taint_key for taint in device.taints):
                devices.append(device)
                continue
            effect: Any = str(cause.effect)  # a plain string, also for DefaultEffect
            taint = DeviceTaint(self._taint_key, effect, cause.value)
            devices.append(removed_devices.with_taint(device, taint))
        return replace(pool, devices=tuple(devices))

"""Measures how long pods have waited for a node, and for the binding conditions of their devices.

The API server records neither: a pod's age includes its time behind a scheduling gate, and each new
allocation of a claim has a new timestamp. Every replica measures the waits in its own memory, so
they survive a change of leader, but not a restart.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from dra_core.control import binding
from dra_core.model.reduced import ClaimInUse, Pod
from dra_core.names import DriverName
from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Change

#: Seconds between two allocations that still count as waiting for binding conditions. A pod that
#: stays without an allocation for longer may be queueing for a device, and its wait is paused.
_REALLOCATION_GAP: Final = 120.0
#: The longest pause that a failure can cause: the operator taints the device for up to 15 minutes,
#: and the scheduler can take 5 more to try the pod again.
_RETRY_GAP: Final = 1200.0

#: The namespace and the name of a claim.
_ClaimName = tuple[str, str]


@dataclass(slots=True)
class _BindingWait:
    """The wait of one pod for the binding conditions of one driver, over all its allocations."""

    last_unmet_at: float
    seconds: float = 0.0
    #: The pause before the current allocation. It counts only if that allocation fails too.
    paused_seconds: float = 0.0

    def extend(self, now: float) -> None:
        gap = now - self.last_unmet_at
        if gap <= _REALLOCATION_GAP:
            self.seconds += gap
        elif gap <= _RETRY_GAP:
            self.paused_seconds = gap
        self.last_unmet_at = now

    def note_failure(self) -> None:
        self.seconds += self.paused_seconds
        self.paused_seconds = 0.0

    def is_current(self, now: float, driver_met_at: float) -> bool:
        """Returns whether to report the wait. A pause hides it once the driver works again."""
        gap = now - self.last_unmet_at
        if driver_met_at > self.last_unmet_at:
            return gap <= _REALLOCATION_GAP
        return gap <= _RETRY_GAP


class PodWaits:
    """Tracks the pods that wait for the scheduler. Hold the store's lock to call any method."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        #: By pod UID: when the pod was first seen without a node and without scheduling gates.
        self._waiting_since: dict[str, float] = {}
        #: By pod UID and driver. The claim would not do as a key, because the scheduler creates a
        #: new claim for each attempt to allocate an extended resource.
        self._binding_waits: dict[tuple[str, DriverName], _BindingWait] = {}
        #: By claim UID: the claim's name, and the drivers whose conditions are not met.
        self._unmet: dict[str, tuple[_ClaimName, set[DriverName]]] = {}
        #: By claim name: the drivers with unmet conditions at any time since the last measurement.
        #: This includes allocations that began and failed in between.
        self._recently_unmet: dict[_ClaimName, set[DriverName]] = {}
        #: By driver: when the conditions of one of its claims were last met.
        self._met_at: dict[DriverName, float] = {}

    def handle(self, change: Change) -> None:
        """Note a change of a pod or a claim in the store."""
        item = change.item
        if isinstance(item, Pod) and item.waits_for_scheduler:
            self._waiting_since.setdefault(change.uid, self._clock())
        else:
            self._waiting_since.pop(change.uid, None)
        if isinstance(item, ClaimInUse) and (drivers := _drivers_with_unmet_conditions(item)):
            name = (item.namespace, item.name)
            self._unmet[change.uid] = (name, drivers)
            self._recently_unmet[name] = drivers
        elif change.uid in self._unmet:
            _, drivers = self._unmet.pop(change.uid)
            if isinstance(item, ClaimInUse) and item.results:
                self._met_at.update(dict.fromkeys(drivers, self._clock()))

    def seconds_by_pod(self) -> dict[str, int]:
        """Returns the UID of each waiting pod, and how long the pod has waited."""
        now = self._clock()
        return {uid: int(now - since) for uid, since in self._waiting_since.items()}

    def measure_binding(self, cluster: ClusterCache) -> dict[DriverName, int]:
        """Advance the waits for binding conditions, and return the longest one of each driver.

        Call this every few seconds, also on a replica that does not lead.
        """
        now = self._clock()
        unmet = self._pods_with_unmet_conditions(cluster)
        self._recently_unmet = dict(self._unmet.values())
        for key in unmet:
            self._binding_waits.setdefault(key, _BindingWait(now)).extend(now)
        for uid, driver in self._binding_waits.keys() - unmet:
            if uid not in self._waiting_since or _is_allocated(cluster.pods[uid], cluster):
                del self._binding_waits[uid, driver]
            else:
                self._binding_waits[uid, driver].note_failure()

        longest: dict[DriverName, int] = {}
        for (_, driver), wait in self._binding_waits.items():
            if wait.is_current(now, self._met_at.get(driver, 0.0)):
                longest[driver] = max(longest.get(driver, 0), int(wait.seconds))
        return longest

    def _pods_with_unmet_conditions(self, cluster: ClusterCache) -> set[tuple[str, DriverName]]:
        if not self._recently_unmet:
            return set()
        unmet: set[tuple[str, DriverName]] = set()
        for uid in self._waiting_since:
            pod = cluster.pods[uid]
            for claim in pod.claims:
                drivers = self._recently_unmet.get((pod.namespace, claim.name), ())
                unmet.update((uid, driver) for driver in drivers)
        return unmet


def _drivers_with_unmet_conditions(claim: ClaimInUse) -> set[DriverName]:
    """Returns the drivers of the devices that are not ready for binding, or have failed."""
    drivers = set()
    for result in claim.results:
        if not result.binding_conditions:
            continue
        single_device = replace(claim, results=(result,))
        if binding.awaited_drivers(single_device) or binding.has_failure(single_device):
            drivers.add(result.driver)
    return drivers


def _is_allocated(pod: Pod, cluster: ClusterCache) -> bool:
    """Returns whether the pod has claims, and all of them have devices."""
    claims = [cluster.find_claim(pod.namespace, claim.name) for claim in pod.claims]
    return bool(claims) and all(claim and claim.results for claim in claims)

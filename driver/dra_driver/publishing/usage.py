"""Finds out whether claims use devices that are no longer offered.

Listing all claims is the only way to learn that no claim has a device. It is expensive, so it is
done only when a device goes and after its last claim has gone. In between, the claims that have it
are known: from the node's checkpoints if they are prepared, otherwise by reading just these claims.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote

from dra_core import wire
from dra_core.errors import ApiError, ApiNotFound, ApiUnavailable
from dra_core.model.claims import AllocationResult, ClaimReference
from dra_core.model.devices import DeviceId
from dra_core.names import ClaimUID, DriverName, PoolName
from dra_core.pools.pool_state import in_use
from dra_core.quantity import stored_quantity
from dra_service.kube.client import JSON, ApiClient
from dra_service.process.retries import Again

#: Seconds between checks whether claims use removed devices. An unused device is no longer
#: published, but it is forgotten only after a list of claims that was made at least this many
#: seconds later: the scheduler may have allocated the device in the meantime.
CHECK_INTERVAL: Final = 5.0
#: After listing claims, wait this many times as long as the list took before listing again for a
#: device whose use is unknown.
_PAUSE_UNKNOWN: Final = 4.0
#: The corresponding factor for routine checks of devices whose use is already known.
_PAUSE_KNOWN: Final = 50.0
_GROUP: Final = f"/apis/{wire.API_VERSION}"

Results = Sequence[AllocationResult]
#: Returns the allocation results of the claims that are prepared on this node.
ReadPreparedResults = Callable[[], Mapping[ClaimUID, Results]]


class AllocationClient:
    """Reads the allocation results of a driver from the API server. Methods may raise ApiError."""

    def __init__(self, api: ApiClient, driver: DriverName) -> None:
        self._api = api
        self._driver = driver

    def of_all(self) -> Mapping[ClaimReference, Results]:
        """List all claims, and return the driver's allocation results in each."""
        results_by_claim: dict[ClaimReference, Results] = {}
        for page in self._api.pages(f"{_GROUP}/resourceclaims"):
            if "items" not in page:
                raise ApiUnavailable("invalid response when listing ResourceClaims")
            for item in page["items"] or []:
                if results := self._results(item):
                    meta = item["metadata"]
                    claim = ClaimReference(meta["namespace"], meta["name"], meta["uid"])
                    results_by_claim[claim] = results
        return results_by_claim

    def of(self, claim: ClaimReference) -> Results:
        """Returns the driver's results in a claim, or none if it is deleted or deallocated."""
        namespace = quote(claim.namespace, safe="")
        name = quote(claim.name, safe="")
        try:
            item = self._api.request(
                "GET", f"{_GROUP}/namespaces/{namespace}/resourceclaims/{name}"
            )
        except ApiNotFound:
            return ()
        return self._results(item)

    def _results(self, claim: JSON) -> Results:
        allocation = (claim.get("status") or {}).get("allocation") or {}
        return [
            AllocationResult(
                "",
                *device,
                share_id=result.get("shareID"),
                consumed_capacity={
                    name: stored_quantity(amount)
                    for name, amount in (result.get("consumedCapacity") or {}).items()
                },
            )
            for device, result in in_use(allocation)
            if device.driver == self._driver
        ]


@dataclass(slots=True)
class _Removed:
    """What is known about a device that has left its pool."""

    #: When the scheduler could last see the device.
    published: float
    #: Whether the claims were listed after the removal.
    listed: bool = False
    #: Whether they were listed after the last known claim of the device had gone.
    confirmed: bool = False


class DeviceUsage:
    """Checks whether claims still use devices that left their pool. Not thread-safe."""

    def __init__(
        self, prepared: ReadPreparedResults, allocated: AllocationClient, clock: Callable[[], float]
    ) -> None:
        self._prepared = prepared
        self._api = allocated
        self._clock = clock
        self._removed: dict[DeviceId, _Removed] = {}
        self._checked: set[DeviceId] = set()  # since the last start_round()
        self._allocated: dict[ClaimReference, Results] = {}
        self._listed_at = -math.inf
        self._next_if_unknown = -math.inf
        self._next_if_known = -math.inf
        #: Why claims cannot be read; empty if they can.
        self.last_error = ""

    @property
    def next_check(self) -> Again:
        return Again.after(CHECK_INTERVAL) if self._removed else Again.on_change()

    def start_round(self) -> None:
        """Stop tracking the devices that nobody has asked about since the last round."""
        self._removed = {d: t for d, t in self._removed.items() if d in self._checked}
        self._checked = set()
        if not self._removed:
            self._allocated = {}
            self.last_error = ""

    def prepared_devices(self) -> set[DeviceId]:
        return {r.device_id for rs in self._prepared().values() for r in rs if not r.admin_access}

    def in_use(
        self, devices: Collection[DeviceId], published: Collection[DeviceId] = ()
    ) -> dict[DeviceId, Results]:
        """Returns the allocations of the devices that claims use.

        If that is unknown, a device counts as used, and has no allocations.
        """
        if not devices:
            return {}
        now = self._clock()
        for device in devices:
            state = self._removed.setdefault(device, _Removed(now))
            if device in published:
                state.published = now
        self._checked.update(devices)
        prepared = self._prepared()
        if now >= self._next_if_known:
            self._read_again(prepared)
        allocations = self._allocations(devices, prepared)
        if self._must_list(devices, allocations, now):
            self._list()
            allocations = self._allocations(devices, prepared)
        for device in allocations:
            self._removed[device].confirmed = False
        return {d: allocations.get(d, ()) for d in devices if not self._removed[d].confirmed}

    def forget_unused(self, device: DeviceId) -> bool:
        """Stop tracking an unused device, unless the scheduler may still be allocating it.

        Returns whether the device is no longer tracked.
        """
        settled = self._listed_at - self._removed[device].published >= CHECK_INTERVAL
        if settled:
            del self._removed[device]
        return settled

    def _allocations(
        self, devices: Collection[DeviceId], prepared: Mapping[ClaimUID, Results]
    ) -> dict[DeviceId, Results]:
        allocated = {claim.uid: results for claim, results in self._allocated.items()}
        # A prepared claim still holds its devices, even if it has since been allocated other ones.
        distinct_results = {
            (uid, result.device_id, result.share_id): result
            for source in (prepared, allocated)
            for uid, results in source.items()
            for result in results
            if not result.admin_access
        }
        results_by_device: dict[DeviceId, list[AllocationResult]] = {}
        for result in distinct_results.values():
            results_by_device.setdefault(result.device_id, []).append(result)
        # A CDI file may name a device without its pool.
        allocations: dict[DeviceId, Results] = {}
        for device in devices:
            without_pool = device._replace(pool=PoolName(""))
            if matches := results_by_device.get(device) or results_by_device.get(without_pool):
                allocations[device] = matches
        return allocations

    def _must_list(
        self, devices: Collection[DeviceId], allocations: Mapping[DeviceId, Results], now: float
    ) -> bool:
        for device in devices:
            state = self._removed[device]
            if device in allocations:  # further shares may be allocated, but not prepared yet
                unknown = not state.listed and any(r.share_id for r in allocations[device])
            else:
                due = self._listed_at < state.published + CHECK_INTERVAL <= now
                unknown = due or not state.confirmed
            if unknown and now >= self._next_if_unknown:
                return True
            if device not in allocations and now >= self._next_if_known:
                return True
        return False

    def _has_removed(self, results: Results) -> bool:
        return any(result.device_id in self._removed for result in results)

    def _read_again(self, prepared: Collection[ClaimUID]) -> None:
        """Read the claims that had removed devices in the last list and are not prepared."""
        allocated = self._allocated.items()
        claims = [
            claim
            for claim, results in allocated
            if claim.uid not in prepared and self._has_removed(results)
        ]
        if not claims:
            return
        started_at = self._clock()
        try:
            for claim in claims:
                self._allocated[claim] = self._api.of(claim)
            self.last_error = ""
        except ApiError as error:
            self.last_error = str(error)
        self._pause(started_at)

    def _list(self) -> None:
        started_at = self._clock()
        try:
            listed = self._api.of_all().items()
            self._allocated = {
                claim: results for claim, results in listed if self._has_removed(results)
            }
            self._listed_at = started_at
            self.last_error = ""
            for state in self._removed.values():
                state.listed = state.confirmed = True
        except ApiError as error:
            self.last_error = str(error)
        duration = self._pause(started_at)
        pause = max(CHECK_INTERVAL if self.last_error else 0.0, _PAUSE_UNKNOWN * duration)
        self._next_if_unknown = self._clock() + pause

    def _pause(self, started_at: float) -> float:
        """Schedule the next routine check, and return how long this one took."""
        duration = self._clock() - started_at
        self._next_if_known = self._clock() + max(CHECK_INTERVAL, _PAUSE_KNOWN * duration)
        return duration

"""Tracks the devices in use on this node, so that no device is prepared for two claims.

The scheduler already allocates each device only once. But it gives a device to another claim when a
pod was deleted by force, or its node was unreachable, while the containers still run.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from dra_core.claims import exclusivity
from dra_core.errors import DeviceInUse
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import DeviceId
from dra_core.names import ClaimUID
from dra_core.quantity import Quantity

#: Returns the capacity of a device, or nothing if it is not known.
CapacityOf = Callable[[DeviceId], Mapping[str, Quantity]]

_RETRY: Final = "the kubelet will retry"


@dataclass(frozen=True, slots=True)
class Hold:
    """The devices reserved for a claim. ``results`` is None if the devices are unknown."""

    claim: str
    results: tuple[AllocationResult, ...] | None


class DeviceHolds:
    """Tracks in memory which devices are reserved for each claim. Thread-safe."""

    def __init__(self, capacity_of: CapacityOf) -> None:
        self._capacity_of = capacity_of
        self._lock = threading.Lock()
        self._holds: dict[ClaimUID, Hold] = {}
        self._holders: defaultdict[DeviceId, set[ClaimUID]] = defaultdict(set)
        self._unknown: set[ClaimUID] = set()

    def reserve(self, uid: ClaimUID, claim: str, results: Sequence[AllocationResult]) -> bool:
        """Reserve all of the devices or none. Raises DeviceInUse if another claim uses one of them.

        Returns False if the claim already had a reservation. Devices that the claim had already
        reserved are not checked again, even if their capacity has shrunk since.
        """
        with self._lock:
            before = self._holds.get(uid)
            is_new = before is None
            had = {result.device_id for result in before.results or ()} if before else set()
            self._check(uid, [r for r in results if r.device_id not in had], is_new=is_new)
            self._remove(uid)
            self._add(uid, Hold(claim, tuple(results)))
            return is_new

    def check(self, uid: ClaimUID, results: Sequence[AllocationResult]) -> None:
        """Raises DeviceInUse if another claim has one of the devices."""
        with self._lock:
            self._check(uid, results)

    def add(self, uid: ClaimUID, hold: Hold) -> None:
        """Record the devices that a claim already uses, without checking for conflicts."""
        with self._lock:
            self._remove(uid)
            self._add(uid, hold)

    def release(self, uid: ClaimUID) -> None:
        with self._lock:
            self._remove(uid)

    def release_unknown(self, uid: ClaimUID) -> None:
        """Allow new reservations again, although the devices of this claim are still unknown."""
        with self._lock:
            self._unknown.discard(uid)

    def claims(self) -> frozenset[ClaimUID]:
        with self._lock:
            return frozenset(self._holds)

    def devices(self) -> Collection[DeviceId]:
        """Returns the devices of all claims, except those with admin access."""
        with self._lock:
            return frozenset(
                result.device_id
                for hold in self._holds.values()
                for result in hold.results or ()
                if not result.admin_access
            )

    def _check(
        self, uid: ClaimUID, results: Sequence[AllocationResult], *, is_new: bool = True
    ) -> None:
        for unknown in self._unknown - {uid} if is_new else ():
            raise DeviceInUse(
                f"the record of claim {self._holds[unknown].claim} is damaged; no new claim can be "
                "prepared until the driver learns that claim's devices from the API server; "
                f"{_RETRY}"
            )
        for result in results:
            others = self._holders.get(result.device_id, set()) - {uid}
            shares = [r for r in results if r.device_id == result.device_id]
            for other in others:
                for held in self._results_for(other, result.device_id):
                    if exclusivity.conflicts(result, held):
                        raise DeviceInUse(
                            f"device {result.pool}/{result.device} is in use on this node by claim "
                            f"{self._holds[other].claim}, until that claim is unprepared; {_RETRY}"
                        )
                    shares.append(held)
            if is_new and others and not result.admin_access:
                self._check_capacity(result.device_id, shares)

    def _check_capacity(self, device: DeviceId, shares: Sequence[AllocationResult]) -> None:
        shares = [share for share in shares if not share.admin_access]
        exceeded = exclusivity.exceeded_capacity(shares, self._capacity_of(device))
        if exceeded is not None:
            raise DeviceInUse(
                f"device {device.pool}/{device.device} has too little {exceeded!r} capacity left, "
                f"because other claims on this node use the device; {_RETRY}"
            )

    def _results_for(self, uid: ClaimUID, device: DeviceId) -> list[AllocationResult]:
        return [r for r in self._holds[uid].results or () if r.device_id == device]

    def _add(self, uid: ClaimUID, hold: Hold) -> None:
        self._holds[uid] = hold
        if hold.results is None:
            self._unknown.add(uid)
        for result in hold.results or ():
            self._holders[result.device_id].add(uid)

    def _remove(self, uid: ClaimUID) -> None:
        hold = self._holds.pop(uid, None)
        self._unknown.discard(uid)
        for result in hold.results or () if hold else ():
            holders = self._holders.get(result.device_id, set())
            holders.discard(uid)
            if not holders:
                self._holders.pop(result.device_id, None)

"""Tracks the devices in use on this node, so that no hardware is prepared for two claims.

The scheduler already allocates each device only once. But it gives a device to another claim when a
pod was deleted by force, or its node was unreachable, while the containers still run.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import structlog

from dra_core.claims import exclusivity
from dra_core.claims.exclusivity import Hardware, Use
from dra_core.errors import DeviceInUse, listed
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import DeviceId
from dra_core.model.objects import empty_map
from dra_core.names import ClaimUID, PoolName

#: Returns the hardware of a device, or None if it is not known. Must not block.
FindHardware = Callable[[DeviceId], Hardware | None]

_log = structlog.get_logger(__name__)

_RETRY: Final = "the kubelet will retry"


class ReservedByOthers(DeviceInUse):
    """Raised if the claims ``holders`` have reserved hardware that another claim needs."""

    def __init__(self, message: str, holders: Sequence[ClaimUID]) -> None:
        super().__init__(message)
        self.holders = holders


@dataclass(frozen=True, slots=True)
class Reservation:
    """The devices reserved for a claim. ``results`` is None if the devices are unknown.

    ``hardware`` has what the claim's checkpoint says about the devices.
    """

    claim: str
    results: tuple[AllocationResult, ...] | None
    hardware: Mapping[DeviceId, Hardware] = empty_map()
    #: The unshared devices for which ``prepare`` has reported a network interface in the pod.
    pod_interfaces: frozenset[DeviceId] = frozenset()

    def has(self, device: DeviceId) -> bool:
        return any(exclusivity.same_device(r.device_id, device) for r in self.results or ())


def without_tolerations(result: AllocationResult) -> AllocationResult:
    """Returns a result that is small enough to keep. The API does not limit its tolerations."""
    if not result.tolerations:
        return result
    return replace(result, tolerations=())


class DeviceReservations:
    """Tracks in memory which devices are reserved for each claim. Thread-safe.

    ``find`` is asked about devices whose hardware is not in a checkpoint. ``is_same`` returns
    whether two names stand for one exclusive device; never if both are ``reported`` in their pool.
    """

    def __init__(
        self,
        find: FindHardware,
        is_same: Callable[[DeviceId, DeviceId], bool],
        reported: Callable[[PoolName], frozenset[str]] = lambda _: frozenset(),
    ) -> None:
        self._reported = reported
        #: The claims that reserve a device of this name, in any pool.
        self._claims_by_device_name: dict[str, set[ClaimUID]] = {}
        self._find_hardware = find
        self._is_same = is_same
        self._lock = threading.Lock()
        self._reservations: dict[ClaimUID, Reservation] = {}
        self._with_unknown_devices: set[ClaimUID] = set()
        #: The names of the claims that have blocked another claim since the last call of
        #: :meth:`pop_blocking_claims`.
        self._blocking: set[str] = set()

    def reserve(self, uid: ClaimUID, reservation: Reservation, *, discovered: bool) -> bool:
        """Reserve all of the devices or none. Raises DeviceInUse if other claims use the hardware.

        Returns False if the claim already had a reservation. Devices that the claim had already
        reserved are not checked again, even if their capacity has shrunk since. ``discovered`` says
        whether the driver has reported its devices.
        """
        with self._lock:
            is_new = uid not in self._reservations
            self._check_free(uid, reservation, discovered=discovered)
            self._set(uid, reservation)
            return is_new

    def check_free(self, uid: ClaimUID, reservation: Reservation, *, discovered: bool) -> None:
        """Raises DeviceInUse if :meth:`reserve` would."""
        with self._lock:
            self._check_free(uid, reservation, discovered=discovered)

    def _check_free(self, uid: ClaimUID, reservation: Reservation, *, discovered: bool) -> None:
        existing = self._reservations.get(uid)
        if existing is None:
            self._check_unknown(uid, reservation)
        new_uses = [
            use
            for use in self._uses(reservation)
            if not (existing and existing.has(use.result.device_id))
        ]
        self._check(uid, reservation, new_uses, discovered=discovered)

    def check(self, uid: ClaimUID, *, discovered: bool) -> None:
        """Raises DeviceInUse if other claims use the hardware that this one has reserved."""
        with self._lock:
            reservation = self._reservations[uid]
            self._check_unknown(uid, reservation)
            self._check(uid, reservation, self._uses(reservation), discovered=discovered)

    def get(self, uid: ClaimUID) -> Reservation | None:
        with self._lock:
            return self._reservations.get(uid)

    def add(self, uid: ClaimUID, reservation: Reservation) -> None:
        """Record the devices that a claim already uses, without checking for conflicts."""
        with self._lock:
            self._set(uid, reservation)

    def release(self, uid: ClaimUID) -> None:
        with self._lock:
            self._unindex(uid)
            self._reservations.pop(uid, None)
            self._with_unknown_devices.discard(uid)

    def release_unknown(self, uid: ClaimUID) -> None:
        """Allow new reservations again, although the devices of this claim are still unknown."""
        with self._lock:
            self._with_unknown_devices.discard(uid)

    def claims(self) -> frozenset[ClaimUID]:
        with self._lock:
            return frozenset(self._reservations)

    def pop_blocking_claims(self) -> frozenset[ClaimUID]:
        with self._lock:
            names = self._blocking
            self._blocking = set()
            return frozenset(
                uid for uid, reservation in self._reservations.items() if reservation.claim in names
            )

    def with_new_hardware(self) -> frozenset[ClaimUID]:
        """Returns the claims whose checkpoint lacks hardware that is now known."""
        with self._lock:
            return frozenset(
                uid
                for uid, reservation in self._reservations.items()
                for result in reservation.results or ()
                if result.device_id not in reservation.hardware
                and self._find_hardware(result.device_id)
            )

    def results(self) -> dict[ClaimUID, Sequence[AllocationResult]]:
        with self._lock:
            return {
                uid: reservation.results or () for uid, reservation in self._reservations.items()
            }

    def uses_in(self, pool: PoolName) -> dict[ClaimUID, list[Use]]:
        """Returns the devices that each claim has in the pool, or in an unknown one."""
        with self._lock:
            return {
                uid: [use for use in self._uses(reservation, pool) if use.result.pool in (pool, "")]
                for uid, reservation in self._reservations.items()
            }

    def hardware(self) -> dict[DeviceId, Hardware]:
        """Returns what the checkpoints say about the devices in use, without admin access."""
        with self._lock:
            return {
                result.device_id: hardware
                for reservation in self._reservations.values()
                for result in reservation.results or ()
                if not result.admin_access
                and (hardware := reservation.hardware.get(result.device_id))
            }

    def pod_interfaces(self) -> set[DeviceId]:
        with self._lock:
            return {
                device
                for reservation in self._reservations.values()
                for device in reservation.pod_interfaces
            }

    def _check_unknown(self, uid: ClaimUID, reservation: Reservation) -> None:
        """Raise DeviceInUse while the devices of another claim are unknown."""
        for unknown in self._with_unknown_devices - {uid}:
            raise DeviceInUse(
                f"the checkpoint of claim {self._name_for(reservation, unknown)} is damaged; "
                "no new claim can be prepared until the driver learns that claim's devices from "
                f"the API server; {_RETRY}"
            )

    def _check(
        self, uid: ClaimUID, reservation: Reservation, wanted: Sequence[Use], *, discovered: bool
    ) -> None:
        for pool in dict.fromkeys(use.result.pool for use in wanted):
            wanted_uses = [use for use in wanted if use.result.pool == pool]
            others = self._possible_conflicts(uid, wanted_uses, pool)
            existing_uses = [use for reservation in others for use in self._uses(reservation, pool)]
            conflict = (
                exclusivity.conflict(wanted_uses, existing_uses)
                or exclusivity.renamed(wanted_uses, existing_uses, self._is_same)
                or exclusivity.possible_conflict(wanted_uses, existing_uses, discovered=discovered)
            )
            if conflict:
                self._blocking.update(conflict.holders)
                until = "that claim is" if len(conflict.holders) == 1 else "those claims are"
                holder_uids = [
                    other
                    for other, held in self._reservations.items()
                    if held.claim in conflict.holders
                ]
                _log.info(
                    "device is reserved by other claims",
                    claim=reservation.claim,
                    device=conflict.device,
                    holders=listed(conflict.holders),
                )
                holders = (self._name_for(reservation, other) for other in holder_uids)
                raise ReservedByOthers(
                    f"device {conflict.device} {conflict.problem} on this node by claim "
                    f"{listed(holders)}, until {until} unprepared; {_RETRY}",
                    holder_uids,
                )

    def _name_for(self, reader: Reservation, other: ClaimUID) -> str:
        """Names another claim in an error, which the kubelet shows to the reader's namespace."""
        name = self._reservations[other].claim
        namespace, _, _ = reader.claim.partition("/")
        return name if name.startswith(f"{namespace}/") else f"with UID {other}"

    def _possible_conflicts(
        self, uid: ClaimUID, wanted: Sequence[Use], pool: PoolName
    ) -> list[Reservation]:
        """Returns the other reservations that can conflict with the wanted devices.

        A reported device without counters can conflict only with its own name, or with a name that
        the driver no longer reports.
        """
        names = {use.result.device for use in wanted}
        reported = self._reported(pool)
        if names <= reported and all(map(_has_no_counters, wanted)):
            candidate_names = names | (self._claims_by_device_name.keys() - reported)
            claims: set[ClaimUID] = set()
            for name in candidate_names:
                claims.update(self._claims_by_device_name.get(name, ()))
            return [self._reservations[other] for other in sorted(claims) if other != uid]
        return [reservation for other, reservation in self._reservations.items() if other != uid]

    def _unindex(self, uid: ClaimUID) -> None:
        existing = self._reservations.get(uid)
        if existing is None:
            return
        for name in {result.device for result in existing.results or ()}:
            self._claims_by_device_name[name].remove(uid)
            if not self._claims_by_device_name[name]:
                del self._claims_by_device_name[name]

    def _uses(self, reservation: Reservation, pool: str = "") -> list[Use]:
        """Returns the reserved devices with their hardware. An unknown pool counts as ``pool``."""
        uses = []
        for result in reservation.results or ():
            device = DeviceId(result.driver, result.pool or PoolName(pool), result.device)
            hardware = reservation.hardware.get(device) or self._find_hardware(device)
            uses.append(Use(reservation.claim, result, hardware))
        return uses

    def _set(self, uid: ClaimUID, reservation: Reservation) -> None:
        self._unindex(uid)
        self._reservations[uid] = reservation
        for result in reservation.results or ():
            self._claims_by_device_name.setdefault(result.device, set()).add(uid)
        if reservation.results is None:
            self._with_unknown_devices.add(uid)
        else:
            self._with_unknown_devices.discard(uid)


def _has_no_counters(use: Use) -> bool:
    return use.hardware is not None and not use.hardware.device.consumes_counters

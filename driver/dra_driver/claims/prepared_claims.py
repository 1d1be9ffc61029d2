"""Manages the records, CDI files and reserved devices of the claims prepared on this node.

Another instance of the driver may use the same files during a rolling update. An instance cannot
see the reservations in the other's memory. To detect conflicts, it reads the other's records before
and after it reserves devices.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection

import structlog

from dra_core.claims.records import ClaimRecord
from dra_core.errors import InvalidObject
from dra_core.model.claims import AllocationResult
from dra_core.model.devices import DeviceId
from dra_core.names import ClaimUID, DriverName
from dra_driver.claims.cdi_folder import CdiFolder
from dra_driver.claims.device_holds import DeviceHolds, Hold
from dra_driver.claims.record_folder import RecordFolder

_log = structlog.get_logger(__name__)


class PreparedClaims:
    """The claims that are prepared on this node, and their devices.

    Thread-safe, but only one thread at a time may change a claim. Methods may raise StorageError.
    ``others_run`` returns whether another driver instance runs. ``report`` records an Event.
    """

    def __init__(
        self,
        driver: DriverName,
        records: RecordFolder,
        cdi_folder: CdiFolder,
        holds: DeviceHolds,
        *,
        others_run: Callable[[], bool],
        report: Callable[[str, str], None],
    ) -> None:
        self._driver = driver
        self._records = records
        self._cdi_folder = cdi_folder
        self._holds = holds
        self._others_run = others_run
        self._report = report
        self._loading = threading.Lock()
        self._others_ran = True
        #: Claims whose devices are reserved, and whose record is being written.
        self._reserving: set[ClaimUID] = set()

    def claims(self) -> frozenset[ClaimUID]:
        return self._records.claims() | self._cdi_folder.claims()

    def incomplete(self) -> frozenset[ClaimUID]:
        """Returns the claims that lack a record or a CDI file."""
        recorded, with_cdi_file = self._records.recorded(), self._cdi_folder.claims()
        return (self._records.claims() | with_cdi_file) - (recorded & with_cdi_file)

    def with_devices(self) -> frozenset[ClaimUID]:
        """Returns the claims for which this driver instance has reserved devices."""
        return self._holds.claims()

    def devices(self) -> Collection[DeviceId]:
        """Returns the devices in use, except those with admin access."""
        return self._holds.devices()

    def is_known(self, claim: ClaimUID) -> bool:
        return self._records.has(claim) or self._cdi_folder.has(claim)

    def read(self, claim: ClaimUID) -> ClaimRecord | None:
        """Returns the claim's record, or None if the record is missing or damaged."""
        try:
            return self._records.read(claim)
        except InvalidObject as error:
            self._records.set_aside(claim)
            _log.error("claim record damaged", uid=claim, error=str(error))
            self._report(
                "ClaimRecordDamaged",
                f"{error}. The file was renamed. The claim's devices stay in use, and the driver "
                "prepares the claim again with data from the API server.",
            )
            return None

    def load(self) -> None:
        """Rebuild the device reservations from the files on the node."""
        with self._loading:
            self._load()

    def _load(self) -> None:
        before = self._holds.claims()
        reserving = self._reserving.copy()  # before reading: the record may be written meanwhile
        found = self.claims()
        for claim in before - found - reserving:
            self._holds.release(claim)
        for claim in found - before:
            self._holds.add(claim, self._hold(claim))
            if not self.is_known(claim):  # it was unprepared in the meantime
                self._holds.release(claim)

    def _hold(self, claim: ClaimUID) -> Hold:
        record = self.read(claim)
        if record is not None:
            return Hold(str(record.claim.reference), record.claim.results_of(self._driver))
        devices = self._cdi_folder.devices(claim)
        if devices is None:
            return Hold(f"with UID {claim}", None)
        results = (AllocationResult("", d.driver, d.pool, d.device) for d in devices)
        return Hold(f"with UID {claim}", tuple(results))

    def reserve(self, record: ClaimRecord) -> bool:
        """Reserve the devices of a claim that is going to be prepared.

        Returns False if the claim already had a reservation, for example from before a reboot.
        Raises DeviceInUse if another claim uses one of the devices.
        """
        reference, results = record.claim.reference, record.claim.results_of(self._driver)
        uid = reference.uid
        self._load_others()
        self._reserving.add(uid)
        try:
            if not self._holds.reserve(uid, str(reference), results):
                return False
            try:
                self._records.write(record)
                # Another instance may reserve the same device at the same time. Each checks the
                # records after writing its own, so at least one of the two notices.
                self._load_others()
                self._holds.check(uid, results)
            except BaseException:
                self.remove(uid)
                raise
            return True
        finally:
            self._reserving.discard(uid)

    def _load_others(self) -> None:
        others_run = self._others_run()
        if others_run or self._others_ran:
            self.load()
            self._others_ran = others_run

    def complete(self, record: ClaimRecord) -> None:
        """Mark a claim as prepared: write its CDI file and its record."""
        reference = record.claim.reference
        self._cdi_folder.write(reference.uid, record.cdi)
        self._records.write(record)
        self._holds.add(reference.uid, Hold(str(reference), record.claim.results_of(self._driver)))

    def release_unknown(self, claim: ClaimUID) -> None:
        """Allow new claims again, after a claim whose devices are unknown has been deleted.

        If a claim's record is damaged or lost, its devices are unknown, and the driver refuses to
        prepare new claims. If the record is lost, this method also removes the claim's files: the
        kubelet's folders were deleted too, so the kubelet will never unprepare the claim.
        """
        if self._records.has(claim):
            self._holds.release_unknown(claim)
        else:
            self.remove(claim)

    def restore_cdi_file(self, record: ClaimRecord) -> None:
        self._cdi_folder.write(record.claim.reference.uid, record.cdi)

    def remove_cdi_file(self, claim: ClaimUID) -> None:
        self._cdi_folder.remove(claim)

    def mark_unprepared(self, claim: ClaimUID) -> None:
        """Mark the claim as no longer prepared. Its devices stay reserved until :meth:`remove`."""
        self._records.mark_unprepared(claim)

    def remove(self, claim: ClaimUID) -> None:
        self._cdi_folder.remove(claim)
        self._records.remove(claim)
        self._holds.release(claim)

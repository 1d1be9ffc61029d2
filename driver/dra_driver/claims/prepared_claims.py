"""Manages the checkpoints, CDI files and reserved devices of the claims prepared on this node.

The files are the truth, and the reservations in memory follow them. Another instance of the driver
may change the files during a rolling update. To detect conflicts, an instance reads what has
changed before and after it reserves devices.
"""

from __future__ import annotations

import contextlib
import shlex
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import structlog

from dra_core.claims import cdi, device_details
from dra_core.claims.exclusivity import Hardware
from dra_core.claims.records import ClaimRecord
from dra_core.errors import InvalidObject
from dra_core.model.claims import AllocationResult, ClaimReference
from dra_core.model.devices import DeviceId
from dra_core.names import ClaimUID, DriverName
from dra_driver.claims.cdi_folder import CdiFolder
from dra_driver.claims.device_holds import DeviceHolds, Hold
from dra_driver.claims.metadata_folder import MetadataFolder
from dra_driver.claims.record_folder import RecordFolder

_log = structlog.get_logger(__name__)

_WHILE_OTHERS_RUN: Final = object()


@dataclass(frozen=True, slots=True)
class _Files:
    """What the files of a claim said when they had this ``stamp``."""

    stamp: object
    intact: bool = False
    unconfirmed: bool = False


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
        metadata: MetadataFolder,
        others_run: Callable[[], bool],
        report: Callable[[str, str], None],
    ) -> None:
        self._driver = driver
        self._records = records
        self._cdi_folder = cdi_folder
        self._holds = holds
        self._metadata = metadata
        self._others_run = others_run
        self._report = report
        self._loading = threading.Lock()
        #: The stamp of the driver's directory before the last load for a reservation.
        self._instances: object = _WHILE_OTHERS_RUN
        #: Guards the fields below.
        self._lock = threading.Condition()
        self._files: dict[ClaimUID, _Files] = {}
        #: Claims that this instance is changing, and those it has changed since a load began.
        self._changing: list[ClaimUID] = []
        self._changed: set[ClaimUID] = set()
        #: Claims without a checkpoint that stay so until the kubelet calls.
        self._unrecorded: dict[ClaimUID, ClaimReference] = {}
        #: Claims whose devices only the API server names; they may be prepared on another node.
        self._presumed: set[ClaimUID] = set()

    def claims(self) -> frozenset[ClaimUID]:
        return self._records.claims() | self._cdi_folder.claims()

    def incomplete(self) -> frozenset[ClaimUID]:
        """Returns the claims whose files were missing or damaged at the last load.

        A checkpoint that lacks the hardware of a device which is now known also counts.
        """
        with self._lock:
            faulty = {claim for claim, state in self._files.items() if not state.intact}
            return (self._holds.with_new_hardware() | faulty).difference(self._unrecorded)

    def unconfirmed(self) -> list[ClaimUID]:
        """Returns the claims whose checkpoint was ``unconfirmed`` at the last load."""
        with self._lock:
            return [claim for claim, state in self._files.items() if state.unconfirmed]

    def unrecorded(self) -> list[ClaimReference]:
        """Returns the claims that have devices, but for which no checkpoint can be written."""
        with self._lock:
            candidates = [(claim, self._holds.get(uid)) for uid, claim in self._unrecorded.items()]
        return [claim for claim, hold in candidates if hold and hold.results is not None]

    def with_devices(self) -> frozenset[ClaimUID]:
        """Returns the claims that have devices, except :meth:`unrecorded` ones."""
        with self._lock:
            return self._holds.claims().difference(self._unrecorded)

    def results(self) -> Mapping[ClaimUID, Sequence[AllocationResult]]:
        """Returns the devices of each claim."""
        return self._holds.results()

    def hardware(self) -> Mapping[DeviceId, Hardware]:
        """Returns the devices in use as they were when their claims were prepared."""
        return self._holds.hardware()

    def pod_interfaces(self) -> set[DeviceId]:
        """Returns the devices that may have moved into the network namespace of their pod."""
        return self._holds.pod_interfaces()

    def take_blocking(self) -> frozenset[ClaimUID]:
        """Returns the claims whose devices have blocked another claim since the last call."""
        return self._holds.take_blocking()

    def devices_of(self, claim: ClaimUID) -> list[DeviceId] | None:
        """Returns the devices prepared for a claim, without admin access; None if unknown."""
        hold = self._holds.get(claim)
        if hold is None or hold.results is None or claim in self._presumed:
            return None
        return [result.device_id for result in hold.results if not result.admin_access]

    def results_of(self, claim: ClaimUID) -> Sequence[AllocationResult]:
        """Returns all that is known about the devices that were prepared for a claim."""
        if record := self.read(claim):
            return record.claim.results_of(self._driver)
        hold = self._hold_without_record(claim) or self._holds.get(claim)
        return (hold.results if hold and claim not in self._presumed else None) or ()

    def is_known(self, claim: ClaimUID) -> bool:
        """Returns whether the claim has a checkpoint or a CDI file, even a damaged one."""
        return self._records.has(claim) or self._cdi_folder.has(claim)

    def read(self, claim: ClaimUID) -> ClaimRecord | None:
        """Returns the claim's checkpoint, or None if it is missing, damaged or outdated."""
        try:
            record = self._records.read(claim)
        except InvalidObject as error:
            self._records.set_aside(claim)
            _log.error("claim record damaged", uid=claim, error=str(error))
            self._report(
                "ClaimRecordDamaged",
                f"{error}. The file was renamed. The claim's devices stay in use, and the driver "
                "prepares the claim again with data from the API server.",
            )
            return None
        return None if record and cdi.outdates_record(self._cdi_folder.devices(claim)) else record

    def load(self) -> None:
        """Update the device reservations from the files that have changed."""
        with self._loading:
            with self._lock:
                self._changed = set(self._changing)
            records, cdi_files = self._records.stamps(), self._cdi_folder.stamps()
            for claim in self._holds.claims() | records.keys() | cdi_files.keys():
                stamp = records.get(claim), cdi_files.get(claim)
                last_state = self._files.get(claim)
                if claim not in self._changed and (last_state is None or last_state.stamp != stamp):
                    self._load(claim, stamp)

    def _load(self, claim: ClaimUID, stamp: object) -> None:
        record = self.read(claim)
        state: _Files | None = None
        hold = None
        if record is not None:
            intact = bool(record.cdi) and self._cdi_folder.has_document(claim, record.cdi)
            state, hold = _Files(stamp, intact, record.unconfirmed), self._hold(record)
        elif self.is_known(claim):
            state, hold = _Files(stamp), self._hold_without_record(claim)
        with self._lock:
            if claim in self._changed:  # what was read may be older than the change
                return
            self._unrecorded.pop(claim, None)
            if hold or not state:
                self._presumed.discard(claim)
            if state is None:
                self._files.pop(claim, None)
                self._holds.release(claim)
                return
            self._files[claim] = state
            if hold:
                self._holds.add(claim, hold)

    def _hold(self, record: ClaimRecord) -> Hold:
        results = record.claim.results_of(self._driver)
        pod_interfaces = frozenset(
            result.device_id
            for result, details in zip(results, record.details.devices, strict=False)
            if "networkData" in details and not result.share_id
        )
        return Hold(str(record.claim.reference), results, record.hardware, pod_interfaces)

    def _hold_without_record(self, claim: ClaimUID) -> Hold | None:
        """Returns what the CDI file says, or None if this instance already knows more."""
        existing, devices = self._holds.get(claim), self._cdi_folder.devices(claim)
        if devices is None:
            return None if existing else Hold(f"with UID {claim}", None)
        if existing and existing.results is not None and all(map(existing.has, devices)):
            return None
        results = (AllocationResult("", d.driver, d.pool, d.device) for d in devices)
        return Hold(f"with UID {claim}", tuple(results))

    @contextlib.contextmanager
    def _change(self, claim: ClaimUID) -> Iterator[None]:
        """Keeps :meth:`load` away from a claim whose files and reservation are being changed."""
        with self._lock:
            self._changing.append(claim)
            self._changed.add(claim)
        try:
            yield
        finally:
            with self._lock:
                self._changing.remove(claim)
                self._files.pop(claim, None)
                self._unrecorded.pop(claim, None)
                self._lock.notify_all()

    def wait_until_settled(self, claim: ClaimUID) -> None:
        """Wait until no thread is changing the claim.

        A claim's files are deleted before its reservation, so the two can briefly disagree.
        """
        with self._lock:
            self._lock.wait_for(lambda: claim not in self._changing)

    def reserve(self, record: ClaimRecord, *, discovered: bool = True) -> bool:
        """Reserve the devices of a claim that is about to be prepared, and write its checkpoint.

        Returns False, and writes nothing, if the claim already had a reservation, for example from
        before a reboot. Raises DeviceInUse if other claims use the hardware. ``discovered`` says
        whether the driver has reported its devices.
        """
        uid = record.claim.reference.uid
        self._load_others()
        with self._change(uid):
            if not self._holds.reserve(uid, self._hold(record), discovered=discovered):
                return False
            try:
                self._records.write(record)
                # Another instance may reserve the same device at the same time. Each checks the
                # checkpoints after writing its own, so at least one of the two notices.
                self._load_others()
                self._holds.check(uid, discovered=discovered)
            except BaseException:
                self.remove(uid)
                raise
            return True

    def presume(self, record: ClaimRecord) -> None:
        """Reserve the devices of a claim without a checkpoint, which may be prepared here."""
        uid = record.claim.reference.uid
        self._holds.reserve(uid, self._hold(record), discovered=True)
        self._presumed.add(uid)

    def _load_others(self) -> None:
        """Reload the files if another instance of the driver may have changed them."""
        # An instance that came and went has left no lock, but has changed the driver's directory.
        plugin_dir_stamp = self._records.parent_stamp()
        others_run = self._others_run()
        if others_run or plugin_dir_stamp != self._instances:
            self.load()
            self._instances = _WHILE_OTHERS_RUN if others_run else plugin_dir_stamp

    def complete(self, record: ClaimRecord) -> None:
        """Mark a claim as prepared: write its CDI file and its checkpoint."""
        self.restore_cdi_file(record)
        self.update(record)

    def update(self, record: ClaimRecord) -> None:
        """Write the checkpoint, and update the claim's reservation to match it."""
        uid = record.claim.reference.uid
        with self._change(uid):
            self._records.write(record)
            self._holds.add(uid, self._hold(record))
            self._presumed.discard(uid)

    def leave_unrecorded(self, claim: ClaimReference) -> None:
        """Stop trying to restore a checkpoint. A claim with unknown devices then blocks none."""
        with self._lock:
            self._unrecorded[claim.uid] = claim
        self.release_unknown(claim.uid)

    def release_unknown(self, claim: ClaimUID) -> None:
        """Allow new claims again, which the driver refuses while a claim's devices are unknown."""
        self._holds.release_unknown(claim)

    def report_orphan(self, claim: ClaimReference, *, unprepare: bool = False) -> None:
        _log.warning("claim orphaned", claim=str(claim), unprepare=unprepare)
        text = f"claim {claim} is deleted or deallocated, but still has devices on this node"
        folder = self._records.folder.parent
        command = ["dra", "state", "repair", "--forget", claim.uid, "--yes", str(folder)]
        command += [f"--cdi-dir={self._cdi_folder.folder}"]
        if folder.name != self._driver:
            command += [f"--driver-name={self._driver}"]
        advice = f"when they are unused, run in the driver's pod: {shlex.join(command)}"
        self._report(
            "ClaimOrphaned", f"{text}; {'the driver will unprepare it' if unprepare else advice}"
        )

    def restore_cdi_file(self, record: ClaimRecord) -> None:
        """Write the claim's CDI file, and the metadata files that it mounts."""
        if record.details.devices:
            claim, results = record.claim, record.claim.results_of(self._driver)
            files = device_details.metadata_files(claim, results, record.details)
            self._metadata.write(claim.reference.uid, files)
        self._cdi_folder.write(record.claim.reference.uid, record.cdi)

    def block_cdi_file(self, claim: ClaimUID) -> None:
        self._cdi_folder.block(claim)

    def remove_cdi_file(self, claim: ClaimUID) -> None:
        self._cdi_folder.remove(claim)

    def mark_unprepared(self, claim: ClaimUID) -> None:
        """Mark the claim as no longer prepared. Its devices stay reserved until :meth:`remove`."""
        self._records.mark_unprepared(claim)

    def remove(self, claim: ClaimUID) -> None:
        with self._change(claim):
            self._cdi_folder.remove(claim)
            self._metadata.remove(claim)
            self._records.remove(claim)
            self._holds.release(claim)
            self._presumed.discard(claim)

    def without_cdi_file(self) -> frozenset[ClaimUID]:
        return self._records.claims() - self._cdi_folder.claims()

    def with_lost_record(self) -> frozenset[ClaimUID]:
        """Returns the claims that have a CDI file, but have lost their checkpoint.

        CDI files of the first release do not count, because that release wrote no checkpoints.
        """
        cdi_only = self._cdi_folder.claims() - self._records.claims()
        return frozenset(
            claim for claim in cdi_only if not cdi.outdates_record(self._cdi_folder.devices(claim))
        )

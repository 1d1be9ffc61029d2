"""Inspects and repairs the files of prepared claims, without the driver or the API server.

``dra state`` uses this module. The driver makes the same repairs when it starts, and can also
restore lost checkpoints from the API server and prepare claims again.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from typing import Final

from dra_core.claims import cdi, exclusivity
from dra_core.claims.checkpoints import Checkpoint
from dra_core.claims.exclusivity import Use
from dra_core.errors import InvalidObject, InvalidValue, StorageError, listed
from dra_core.model.devices import DeviceId
from dra_core.names import ClaimUID, DriverName
from dra_driver.claims.cdi_directory import CdiDirectory
from dra_driver.claims.checkpoint_directory import HANGS_TO_GIVE_UP, CheckpointDirectory, Note
from dra_driver.claims.claim_locks import ClaimLocks
from dra_driver.claims.large_claims import LargeClaims
from dra_driver.claims.metadata_directory import METADATA_DIR, MetadataDirectory
from dra_driver.claims.node_hardware import NodeHardware
from dra_driver.linux import files


class State(Enum):
    """What a claim's files say, as ``dra state`` shows it."""

    PREPARED = "prepared"
    NO_CDI_FILE = "no CDI file"
    DAMAGED = "damaged"
    NO_CHECKPOINT = "no checkpoint"
    UNFINISHED = "unfinished"
    REBOOTED = "before reboot"
    IN_CONFLICT = "in conflict"


#: What :meth:`Inspection.repair` does. Other states need the driver.
REPAIRS: Final = {
    State.NO_CDI_FILE: "write the CDI file from the checkpoint",
    State.DAMAGED: "rename the checkpoint, so that the driver reads the claim from the API server",
}

#: Seconds between two looks for the driver's answer.
_POLL_INTERVAL: Final = 0.1

_NO_CDI_FILE: Final = "its CDI file is missing or damaged; run dra state repair to restore it"
_NO_CHECKPOINT: Final = "its checkpoint is lost; the driver reads the claim from the API server"
_REBOOTED: Final = "the claim was prepared before a reboot; the driver will prepare it again"
_GIVEN_UP: Final = (
    "its prepare has hung twice since the reboot, and the driver no longer repeats it by itself; "
    "replace the claim's pods"
)
_UNFINISHED: Final = (
    "prepare or unprepare did not finish; the kubelet or the driver will unprepare the claim"
)


@dataclass(frozen=True, slots=True)
class ClaimFiles:
    """The state of a claim's files on the node.

    ``name`` is ``namespace/name``, if known. ``problem`` describes an error and its fix, if any.
    ``uses`` is empty without a checkpoint; then ``devices`` are those of the CDI file.
    """

    uid: ClaimUID
    state: State
    problem: str = ""
    name: str = ""
    devices: tuple[DeviceId, ...] = ()
    uses: tuple[Use, ...] = ()


class Inspection:
    """Inspects and repairs the claim files of a driver. Methods may raise StorageError."""

    def __init__(self, driver: DriverName, directory: Path, cdi_directory: Path) -> None:
        self._driver = driver
        self._checkpoints = CheckpointDirectory(directory / "claims")
        self._cdi_directory = CdiDirectory(cdi_directory, driver)
        self._metadata = MetadataDirectory(directory / METADATA_DIR)
        self._locks = ClaimLocks(
            directory / "claims" / "locks", LargeClaims(self._checkpoints.weight)
        )
        self._hardware = NodeHardware(directory)
        self._hardware.read_published()

    def claims(self) -> list[ClaimFiles]:
        uids = self._checkpoints.claims() | self._cdi_directory.claims()
        return _with_conflicts([self._inspect(uid) for uid in sorted(uids)])

    def _inspect(self, uid: ClaimUID) -> ClaimFiles:
        try:
            checkpoint = self._checkpoints.read(uid)
        except InvalidObject as error:
            return ClaimFiles(uid, State.DAMAGED, f"{error}; run dra state repair")
        cdi_devices = self._cdi_directory.devices(uid)
        if checkpoint is None or cdi.outdates_checkpoint(cdi_devices):
            return ClaimFiles(
                uid, State.NO_CHECKPOINT, _NO_CHECKPOINT, "", tuple(sorted(cdi_devices or ()))
            )
        reference = checkpoint.claim.reference
        results = checkpoint.claim.results_of(self._driver)
        name = f"{reference.namespace}/{reference.name}"
        if not results and checkpoint.claim.results:
            raise InvalidValue(
                f"claim {name} has no device of driver {self._driver}; "
                f"use --driver-name={checkpoint.claim.results[0].driver}"
            )
        devices = tuple(result.device_id for result in results)
        uses = tuple(
            Use(name, result, checkpoint.hardware.get(device) or self._hardware.find(device))
            for result, device in zip(results, devices, strict=True)
        )
        return ClaimFiles(uid, *self._state(uid, checkpoint), name, devices, uses)

    def _state(self, uid: ClaimUID, checkpoint: Checkpoint) -> tuple[State, str]:
        if not checkpoint.cdi:
            has_hung = self._checkpoints.note(uid, Note.HUNG)
            failure = self._checkpoints.note(uid, Note.FAILURE) if has_hung else None
            return State.UNFINISHED, failure or _UNFINISHED
        if self._cdi_directory.has_document(uid, checkpoint.cdi):
            return State.PREPARED, ""
        if checkpoint.boot_id != files.boot_id():  # devices may have other numbers now
            if self._checkpoints.hangs(uid, files.boot_id(), "prepare") >= HANGS_TO_GIVE_UP:
                return State.REBOOTED, _GIVEN_UP
            return State.REBOOTED, _REBOOTED
        return State.NO_CDI_FILE, _NO_CDI_FILE

    def repair(self, uid: ClaimUID) -> None:
        """Restore the claim's missing CDI file, or rename a damaged checkpoint to ``UID.damaged``.

        Safe to call while the driver runs.
        """
        self._locks.open()
        with self._locks.hold(uid, lambda: _raise_busy(uid)):
            state = self._inspect(uid).state
            if state is State.DAMAGED:
                self._checkpoints.set_aside(uid)
            checkpoint = self._checkpoints.read(uid) if state is State.NO_CDI_FILE else None
            if checkpoint is not None:
                self._cdi_directory.write(uid, checkpoint.cdi)

    def request_unprepare(self, uid: ClaimUID) -> None:
        """Ask the driver to unprepare a claim. If it is not running, it does so when it starts."""
        self._checkpoints.open()
        self._checkpoints.write_note(uid, Note.REQUEST, "")

    def wait_for_unprepare(self, uid: ClaimUID, deadline: float) -> str | None:
        """Returns "" once the claim is released, or the driver's reason why it is not.

        Returns None if there is no answer by ``deadline``, a monotonic time.
        """
        while self._checkpoints.has(uid) or self._cdi_directory.has(uid):
            if answer := self._checkpoints.note(uid, Note.REQUEST):
                self._checkpoints.remove_note(uid, Note.REQUEST)
                return answer
            if time.monotonic() >= deadline:
                return None
            time.sleep(_POLL_INTERVAL)
        return ""

    def forget(self, uid: ClaimUID) -> str:
        """Delete all files of a claim, so that other claims can have its devices as they are.

        Returns a warning if its device metadata cannot be deleted, which reserves no device.
        """
        self._checkpoints.open()
        self._locks.open()
        with self._locks.hold(uid, lambda: _raise_busy(uid)):
            self._cdi_directory.remove(uid)
            self._checkpoints.remove(uid)
            try:
                self._metadata.remove(uid)
            except StorageError as error:
                return f"the devices are released, but their metadata remains: {error}"
        return ""


def _raise_busy(uid: ClaimUID) -> None:
    raise StorageError(f"the driver is working on claim {uid}; try again later")


def _with_conflicts(claims: list[ClaimFiles]) -> list[ClaimFiles]:
    """Returns the claims, with those that overuse their hardware marked as in conflict."""
    conflicts = {
        claim.uid: exclusivity.conflict(
            claim.uses, [use for other in claims if other is not claim for use in other.uses]
        )
        for claim in claims
    }
    # A shared counter may have grown since a claim was prepared. Then only the older checkpoints
    # show an overrun, so it is not reported if one of the other holders has no conflict.
    fitting = {claim.name for claim in claims if conflicts[claim.uid] is None}

    def checked(claim: ClaimFiles) -> ClaimFiles:
        conflict = conflicts[claim.uid]
        if conflict is None or claim.state is not State.PREPARED:
            return claim
        if conflict.problem == exclusivity.IN_USE:
            problem = (
                f"claim {conflict.holders[0]} also uses device {conflict.device}; "
                "stop the workload of one of the two claims"
            )
        elif fitting.isdisjoint(conflict.holders):
            problem = (
                f"device {conflict.device} {conflict.problem} by claim {listed(conflict.holders)}; "
                "stop the workload of one of these claims"
            )
        else:
            return claim
        return replace(claim, state=State.IN_CONFLICT, problem=problem)

    return [checked(claim) for claim in claims]

"""Tells the vendor's driver which claims are prepared, from their files alone.

So the answer is also right in the constructor, beside another instance of the driver, and after
``dra state repair``.
"""

from __future__ import annotations

import threading
from pathlib import Path

from dra_core import names
from dra_core.claims import cdi
from dra_core.claims.checkpoints import Checkpoint
from dra_core.errors import InvalidObject, StorageError
from dra_core.model.claims import AllocationResult
from dra_core.names import ClaimUID, DriverName
from dra_driver.claims.cdi_directory import CdiDirectory
from dra_driver.claims.checkpoint_directory import CheckpointDirectory
from dra_driver.claims.device_reservations import without_tolerations
from dra_driver.interfaces import ClaimState


def from_checkpoint(
    checkpoint: Checkpoint, driver: DriverName, boot_id: str, *, is_ending: bool
) -> ClaimState:
    """Returns the state of a claim in the boot ``boot_id``. An unknown boot may be this one."""
    results = tuple(map(without_tolerations, checkpoint.claim.results_of(driver)))
    are_boots_known = bool(boot_id and checkpoint.boot_id)
    has_rebooted = are_boots_known and checkpoint.boot_id != boot_id
    is_in_use = bool(checkpoint.cdi) and not has_rebooted
    return ClaimState(results, is_in_use, is_ending)


class ClaimStates:
    """Changes no file. Thread-safe. Methods raise StorageError if a directory cannot be read."""

    def __init__(self, driver: DriverName, plugin_dir: Path, cdi_dir: Path, boot_id: str) -> None:
        self._driver = driver
        self._checkpoints = CheckpointDirectory(plugin_dir / "claims")
        self._cdi_directory = CdiDirectory(cdi_dir, driver)
        self._boot_id = boot_id
        self._lock = threading.Lock()
        #: The claims with a usable checkpoint, each with the stamps of its files before the read.
        self._cache: dict[ClaimUID, tuple[object, ClaimState]] = {}

    def has(self, uid: str) -> bool:
        """Returns whether the claim has a checkpoint or a CDI file, even a damaged one."""
        if not names.is_uid(uid):
            return False
        return self._checkpoints.has(ClaimUID(uid)) or self._cdi_directory.has(ClaimUID(uid))

    def all(self) -> dict[str, ClaimState]:
        """Returns each claim by UID. It reads only the checkpoints that have changed."""
        with self._lock:
            checkpoints = self._checkpoints.stamps()
            cdi_files = self._cdi_directory.stamps()
            cache: dict[ClaimUID, tuple[object, ClaimState]] = {}
            states: dict[str, ClaimState] = {}
            for uid in sorted(checkpoints.keys() | cdi_files.keys()):
                stamp = checkpoints.get(uid), cdi_files.get(uid)
                if state := self._from_checkpoint(uid, stamp):
                    cache[uid] = stamp, state
                    states[uid] = state
                    continue
                state = self._from_cdi_file(uid)
                if self.has(uid):  # otherwise it was unprepared during this call
                    states[uid] = state
            self._cache = cache
            return states

    def _from_checkpoint(self, uid: ClaimUID, stamp: object) -> ClaimState | None:
        """Returns None if the checkpoint is missing, unreadable or outdated."""
        cached_stamp, cached_state = self._cache.get(uid, (None, None))
        if cached_stamp == stamp:
            return cached_state
        try:
            checkpoint = self._checkpoints.read(uid)
        except (InvalidObject, StorageError):
            return None
        if checkpoint is None or cdi.outdates_checkpoint(self._cdi_directory.devices(uid)):
            return None
        is_ending = not checkpoint.cdi and not self._checkpoints.is_in_force(uid)
        return from_checkpoint(checkpoint, self._driver, self._boot_id, is_ending=is_ending)

    def _from_cdi_file(self, uid: ClaimUID) -> ClaimState:
        devices = self._cdi_directory.devices(uid)
        if devices is None:
            return ClaimState(None, is_in_use=True)
        results = [AllocationResult("", d.driver, d.pool, d.device) for d in sorted(devices)]
        return ClaimState(tuple(results), is_in_use=True)

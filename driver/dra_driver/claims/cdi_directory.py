"""The CDI files of claims: one file for each prepared claim, written atomically."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from dra_core import names
from dra_core.claims import cdi
from dra_core.errors import StorageError
from dra_core.model.devices import DeviceId
from dra_core.names import ClaimUID, DriverName
from dra_driver.linux import files
from dra_driver.linux.files import TEMPORARY_SUFFIX, remove_abandoned, write_atomically


class CdiDirectory:
    """Reads and writes the CDI files of claims. Methods may raise StorageError."""

    def __init__(self, directory: Path, driver: DriverName) -> None:
        self._directory = directory
        self._driver = driver

    @property
    def directory(self) -> Path:
        return self._directory

    def open(self) -> None:
        """Create the directory, and delete temporary files that a crash left behind."""
        try:
            self._directory.mkdir(mode=0o755, parents=True, exist_ok=True)
            for path in self._directory.glob(f".*{TEMPORARY_SUFFIX}"):
                name = path.name.removeprefix(".").removesuffix(TEMPORARY_SUFFIX).rpartition(".")[0]
                if cdi.claim_of_file(self._driver, name) is not None:
                    remove_abandoned(path)
            if not os.access(self._directory, os.W_OK):
                raise PermissionError(13, "not writable")
        except OSError as error:
            raise StorageError(
                f"CDI folder {self._directory} cannot be used: {error.strerror}"
            ) from error

    def claims(self) -> frozenset[ClaimUID]:
        try:
            uids = [cdi.claim_of_file(self._driver, name) for name in os.listdir(self._directory)]
        except OSError:
            return frozenset()
        return frozenset(uid for uid in uids if uid and (names.is_uuid(uid) or self._read_own(uid)))

    def _read_own(self, claim: ClaimUID) -> bytes:
        """Returns the claim's CDI file, or nothing if it is only a copy of another claim's file."""
        content = self._read(claim)
        return content if f'"{claim}_0_'.encode() in content else b""

    def stamps(self) -> dict[ClaimUID, files.Stamp | None]:
        """Returns for each claim a value that changes whenever its file does."""
        return {claim: self._stamp(claim) for claim in self.claims()}

    def _stamp(self, claim: ClaimUID) -> files.Stamp | None:
        try:
            return files.stamp(self._path(claim))
        except OSError as error:
            raise StorageError(f"cannot read {self._path(claim)}: {error.strerror}") from error

    def _read(self, claim: ClaimUID) -> bytes:
        try:
            return files.read_regular(self._path(claim))
        except OSError:
            return b""

    def write(self, claim: ClaimUID, document: Mapping[str, Any]) -> None:
        """Write the claim's CDI file, unless the file is up to date.

        The file is not synced to disk, because it can be restored from the claim's checkpoint.
        """
        path = self._path(claim)
        content = cdi.encode(document)
        if os.access(path, os.F_OK):
            if self._read(claim) == content:
                return
            if os.path.isdir(path):
                self.remove(claim)
        write_atomically(path, content, durable=False)

    def block(self, claim: ClaimUID) -> None:
        """Change the CDI file so that no container can start with it.

        A damaged file stays as it is, because no container can start with that either.
        """
        if self.devices(claim) is not None:
            self.write(claim, cdi.blocked(json.loads(self._read(claim))))

    def has_document(self, claim: ClaimUID, document: Mapping[str, Any]) -> bool:
        return self._read(claim) == cdi.encode(document)

    def has(self, claim: ClaimUID) -> bool:
        return self._stamp(claim) is not None

    def devices(self, claim: ClaimUID) -> frozenset[DeviceId] | None:
        """Returns the devices in the claim's CDI file, or None if they cannot be read from it."""
        content = self._read_own(claim)
        return cdi.allocated_devices(content, self._driver) if content else None

    def remove(self, claim: ClaimUID) -> None:
        path = self._path(claim)
        try:
            files.remove(path)
        except OSError as error:
            raise StorageError(f"cannot remove {path}: {error.strerror}") from error

    def _path(self, claim: ClaimUID) -> str:
        return f"{self._directory}/{cdi.file_name(self._driver, claim)}"

    def last_error(self) -> str:
        """Returns an error message if the CDI directory is unusable, otherwise an empty string."""
        try:
            if self._directory.stat().st_nlink == 0:
                return f"CDI folder {self._directory} was removed on the host"
        except FileNotFoundError:
            return ""  # write() creates the directory again
        except OSError as error:
            return f"CDI folder {self._directory} cannot be used: {error.strerror}"
        return ""

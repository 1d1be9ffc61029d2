"""The records of the claims that this driver has prepared on the node: a file for each claim.

``UID.json`` is the record of a claim that is prepared, or is being prepared. It is renamed to
``UID.undo`` when the claim is being unprepared, and ``UID.damaged`` is a copy that could not be
read. All files of a claim are deleted when it is unprepared.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import Final

from dra_core.claims import records
from dra_core.claims.records import ClaimRecord
from dra_core.errors import InvalidObject, StorageError
from dra_core.names import ClaimUID
from dra_driver.linux.files import TEMPORARY_SUFFIX, remove_abandoned, sync_folder, write_atomically

_RECORD, _UNDO, _DAMAGED = ".json", ".undo", ".damaged"
_SUFFIXES: Final = (_RECORD, _UNDO, _DAMAGED)
#: Errors of a file whose content is lost, while the rest of the disk works.
_DAMAGE: Final = (errno.EIO, errno.EUCLEAN, errno.EBADMSG)


class RecordFolder:
    """Reads and writes the record files of claims. Methods may raise StorageError."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def open(self) -> None:
        """Create the folder, and delete temporary files that a crash of the driver left behind."""
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            for path in self._folder.glob(f".*{TEMPORARY_SUFFIX}"):
                remove_abandoned(path)
        except OSError as error:
            raise self._error("use", self._folder, error) from error

    def claims(self) -> frozenset[ClaimUID]:
        """Returns the claims that have a record file: ``.json``, ``.undo`` or ``.damaged``."""
        return self._with(_SUFFIXES)

    def recorded(self) -> frozenset[ClaimUID]:
        """Returns the claims that are prepared, or are being prepared."""
        return self._with((_RECORD,))

    def _with(self, suffixes: Collection[str]) -> frozenset[ClaimUID]:
        try:
            names = map(os.path.splitext, os.listdir(self._folder))
        except FileNotFoundError:
            return frozenset()
        except OSError as error:
            raise self._error("read", self._folder, error) from error
        return frozenset(ClaimUID(uid) for uid, end in names if end in suffixes and uid[0] != ".")

    def read(self, claim: ClaimUID) -> ClaimRecord | None:
        """Returns the claim's record, or None. Raises InvalidObject if the record is damaged."""
        for suffix in (_RECORD, _UNDO):
            path = self._path(claim, suffix)
            try:
                with open(path, "rb") as file:
                    record = records.decode(file.read())
            except FileNotFoundError:
                continue
            except OSError as error:
                if error.errno in _DAMAGE:
                    raise InvalidObject(f"record {path}: {error.strerror}") from error
                raise self._error("read", path, error) from error
            except InvalidObject as error:
                raise InvalidObject(f"record {path} cannot be used: {error}") from error
            return record if suffix == _RECORD else replace(record, cdi={})
        return None

    def has(self, claim: ClaimUID) -> bool:
        # Not os.path.exists, which returns False after an I/O error.
        return any(Path(self._path(claim, suffix)).exists() for suffix in _SUFFIXES)

    def write(self, record: ClaimRecord) -> None:
        """Write the record atomically. Sync it to disk only if the claim is fully prepared."""
        path = self._path(record.claim.reference.uid, _RECORD)
        write_atomically(path, records.encode(record), 0o600, durable=bool(record.cdi))

    def mark_unprepared(self, claim: ClaimUID) -> None:
        self._rename(claim, _RECORD, _UNDO)

    def set_aside(self, claim: ClaimUID) -> None:
        self._rename(claim, _RECORD, _DAMAGED)
        self._rename(claim, _UNDO, _DAMAGED)

    def remove(self, claim: ClaimUID) -> None:
        paths = [p for s in _SUFFIXES if (p := Path(self._path(claim, s))).exists()]
        if not paths:
            return
        try:
            for path in paths:
                path.unlink(missing_ok=True)
            sync_folder(self._folder)
        except OSError as error:
            raise self._error("remove", self._path(claim, _RECORD), error) from error

    def _rename(self, claim: ClaimUID, before: str, after: str) -> None:
        path = self._path(claim, before)
        try:
            os.rename(path, self._path(claim, after))
        except FileNotFoundError:
            return
        except OSError as error:
            raise self._error("rename", path, error) from error

    def _path(self, claim: ClaimUID, suffix: str) -> str:
        return f"{self._folder}/{claim}{suffix}"

    def _error(self, verb: str, path: str | Path, error: OSError) -> StorageError:
        return StorageError(f"cannot {verb} {path}: {error.strerror}")

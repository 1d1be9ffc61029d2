"""Keeps two driver instances from working on the same claim during a rolling update."""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from dra_core.errors import StorageError
from dra_core.names import ClaimUID
from dra_driver.claims.large_claims import LargeClaims

#: Seconds between attempts to lock a claim that another instance has locked.
_PAUSE: Final = 0.05


class ClaimLocks:
    """Ensures that only one process at a time works on a claim.

    Each claim is locked by locking one byte of a shared file. Linux releases the locks when the
    process ends. The locks do not exclude threads of the same process. The file must be opened only
    once: closing a second descriptor would release all locks of the process.

    The holder of a large claim also gets a turn from ``large_claims``, until it unlocks the claim.
    """

    def __init__(self, path: Path, large_claims: LargeClaims) -> None:
        self._path = path
        self.large_claims = large_claims
        self._descriptor = -1

    def open(self) -> None:
        """Open the lock file. Raises StorageError."""
        try:
            self._descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise StorageError(f"cannot open {self._path}: {error.strerror}") from error

    @contextlib.contextmanager
    def hold(self, claim: ClaimUID, check: Callable[[], None]) -> Iterator[None]:
        """Lock the claim, waiting if necessary. ``check`` can raise DraError to end the wait."""
        digest = hashlib.sha256(claim.encode()).digest()
        offset = int.from_bytes(digest[:7], "big")
        while not self._lock(offset):
            time.sleep(_PAUSE)
            check()
        try:
            self.large_claims.wait_to_read_checkpoint(claim, check)
            yield
        finally:
            self.large_claims.end_turn()
            fcntl.lockf(self._descriptor, fcntl.LOCK_UN, 1, offset)

    def _lock(self, offset: int) -> bool:
        try:
            fcntl.lockf(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, offset)
        except (BlockingIOError, PermissionError):
            return False
        except OSError as error:
            raise StorageError(f"cannot lock {self._path}: {error.strerror}") from error
        return True

"""Runs one ``prepare`` or ``unprepare`` at a time, and says whom the others wait for.

The lock is a file, so it also excludes the other instance of the driver in a rolling update. Its
holder writes its method and its claim's UID into the file, where both instances can read them.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

import structlog

from dra_core.names import ClaimUID
from dra_driver.linux import files

_log = structlog.get_logger(__name__)

#: The holder's text is padded to this many bytes, so that one write replaces it.
_TEXT_SIZE: Final = 160


class CallLock:
    """Does nothing unless ``is_serialized``. Thread-safe."""

    def __init__(self, path: Path, *, is_serialized: bool) -> None:
        self._path = path
        self.is_serialized = is_serialized
        self._waiting: set[ClaimUID] = set()

    @contextlib.contextmanager
    def hold(self, method: str, claim: ClaimUID, check: Callable[[], None]) -> Iterator[None]:
        """Wait for the turn of a call. ``check`` can then end a call that is no longer wanted."""
        if not self.is_serialized:
            yield
            return
        descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        try:
            self._wait(descriptor, claim)
            _name_holder(descriptor, f"{method} {claim}")
            check()
            yield
        finally:
            _name_holder(descriptor, "")  # no file may name a claim after its unprepare
            # Closing is not enough, since a process that the vendor has forked shares the lock.
            fcntl.flock(descriptor, fcntl.LOCK_UN)
            os.close(descriptor)

    def _wait(self, descriptor: int, claim: ClaimUID) -> None:
        with contextlib.suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        self._waiting.add(claim)
        try:
            _log.info("claim operation waits", waits_for=self.describe_wait(claim))
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        finally:
            self._waiting.discard(claim)

    def describe_wait(self, claim: ClaimUID) -> str:
        """Returns what a claim waits for, or "" if it does not wait for its turn.

        The holder appears only by its UID, because it may be of another namespace.
        """
        if claim not in self._waiting:
            return ""
        try:
            method, holder = files.read_regular(self._path).decode().split()
        except (OSError, ValueError):
            return "its turn, behind the driver's call for another claim"
        return f"its turn, behind the driver's {method} of the claim with UID {holder}"


def _name_holder(descriptor: int, text: str) -> None:
    with contextlib.suppress(OSError):  # a full disk must not keep a claim from being unprepared
        os.pwrite(descriptor, text.encode().ljust(_TEXT_SIZE), 0)

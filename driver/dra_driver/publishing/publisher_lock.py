"""Locks that decide which of several instances publishes: on a node a file, otherwise a Lease."""

from __future__ import annotations

import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from dra_driver.linux import files
from dra_service.kube.leader_election import LeaderElection

#: Seconds to wait for the end of a running request for the Lease.
_GRACE: Final = 3.0


class PublisherLock:
    """Base class of the locks. Used directly, it is always held: enough for a single instance."""

    def wait_until_known(self) -> None:
        """Wait until the first attempt to get the lock has ended or :meth:`stop` is called."""

    def is_held(self) -> bool:
        """Returns whether this instance holds the lock. Runs before each write; must not block."""
        return True

    def term(self) -> int | None:
        """Returns None without the lock. The number changes if the lock is lost and held again."""
        return 0 if self.is_held() else None

    def stop(self) -> None:
        """Stop renewing the lock, but hold it until :meth:`release`."""

    def release(self) -> None:
        """Release the lock, so that another instance can publish. Call this after all writes."""


class NodeLock(PublisherLock):
    """A lock on a file. The Linux kernel releases it when the process ends."""

    def __init__(self, path: Path) -> None:
        self._lock = files.FileLock(path)
        self._held = self._stopped = False

    def is_held(self) -> bool:
        if not self._stopped:
            self._held = self._lock.acquire()
        return self._held

    def stop(self) -> None:
        self._stopped = True

    def release(self) -> None:
        self._stopped = True
        self._held = False
        self._lock.release()


class LeaseLock(PublisherLock):
    """A lock that the leader of a Lease holds. A thread keeps renewing the Lease."""

    def __init__(self, election: LeaderElection) -> None:
        self.election = election
        self._stopping = threading.Event()
        self._known = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self, thread: Callable[[str, Callable[[], None]], threading.Thread]) -> None:
        self._thread = thread("leader-election", self._run)

    def _run(self) -> None:
        while not self._stopping.is_set():
            pause = self.election.renew()
            self._known.set()
            self._stopping.wait(pause)

    def wait_until_known(self) -> None:
        self._known.wait()

    def is_held(self) -> bool:
        return self.election.is_leader

    def term(self) -> int | None:
        return self.election.term

    def stop(self) -> None:
        self._stopping.set()
        self._known.set()

    def release(self) -> None:
        if self._thread is not None:
            self._thread.join(_GRACE)
        self.election.release()

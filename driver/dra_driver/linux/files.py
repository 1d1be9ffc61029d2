"""Writes files so that they survive a crash, and provides locks between processes."""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import random
import stat
from pathlib import Path

from dra_core.errors import StorageError

with contextlib.suppress(ImportError):  # on Windows, `dra host classes` imports the profile
    import fcntl

#: Container runtimes ignore CDI files with this suffix.
TEMPORARY_SUFFIX = ".tmp"

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")

#: Changes whenever a file is written or replaced.
Stamp = tuple[int, int, int]


def stamp(path: str | Path) -> Stamp | None:
    """Returns a file's inode, size and ctime, or None if it does not exist. Raises OSError."""
    try:
        status = os.lstat(path)
    except (FileNotFoundError, NotADirectoryError):
        return None
    return status.st_ino, status.st_size, status.st_ctime_ns


def read_regular(path: str | Path) -> bytes:
    """Read a regular file. Raises OSError, with EISDIR for anything else: a FIFO would block."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        status = os.fstat(descriptor)
        if not stat.S_ISREG(status.st_mode):
            raise OSError(errno.EISDIR, "not a regular file")
        return os.read(descriptor, status.st_size)
    finally:
        os.close(descriptor)


def remove(path: str | Path) -> None:
    """Remove a file if it exists. A folder with content is not ours, and is renamed instead."""
    try:
        os.unlink(path)
    except (FileNotFoundError, NotADirectoryError):
        return
    except IsADirectoryError:
        try:
            os.rmdir(path)
        except OSError:
            os.rename(path, f"{path}.quarantined-{random.getrandbits(32):08x}")


def write_atomically(
    path: str | Path, content: bytes, mode: int = 0o644, *, durable: bool = True
) -> None:
    """Replace a file atomically, and create its directory if necessary.

    After a crash, the file has either the old or the new content. With ``durable``, this also holds
    after a power failure. The temporary file is locked, so that :func:`remove_abandoned` does not
    remove it. Raises StorageError if the file cannot be written.
    """
    folder, name = os.path.split(path)
    temporary = f"{folder}/.{name}.{random.getrandbits(64):x}{TEMPORARY_SUFFIX}"
    try:
        descriptor = _create_locked(temporary, mode)
        try:
            while content:
                written = os.write(descriptor, content)
                content = content[written:]
            if durable:
                os.fsync(descriptor)
            os.replace(temporary, path)
        finally:
            os.close(descriptor)
        if durable:
            sync_folder(folder)
    except OSError as error:
        with contextlib.suppress(OSError):
            os.unlink(temporary)
        raise StorageError(f"cannot write {path}: {error.strerror}") from error


def _create_locked(path: str, mode: int) -> int:
    """Create and lock a new file, and return its descriptor.

    It tries again if :func:`remove_abandoned` deletes the file before it is locked.
    """
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    while True:
        try:
            descriptor = os.open(path, flags, mode)
        except FileNotFoundError:
            with contextlib.suppress(OSError):  # whoever may read the file may enter the folder
                os.makedirs(os.path.dirname(path), mode | (mode & 0o444) >> 2)
            descriptor = os.open(path, flags, mode)
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        if os.fstat(descriptor).st_nlink:
            return descriptor
        os.close(descriptor)


def remove_abandoned(path: Path) -> None:
    """Remove a file unless a process has locked it. Leaves what is not a regular file."""
    try:
        if not stat.S_ISREG(path.lstat().st_mode):
            return
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        path.unlink(missing_ok=True)
    except BlockingIOError:
        pass  # the file is in use
    finally:
        os.close(descriptor)


def sync_folder(folder: str | Path) -> None:
    """Sync ``folder`` to disk, so that renames and deletions survive a power failure."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def boot_id(file: Path = BOOT_ID) -> str:
    """Returns an ID that changes with each boot of the machine, or "" if it cannot be read."""
    try:
        return file.read_text().strip()
    except OSError:
        return ""


def machine_identity(folder: Path) -> str:
    """Returns an ID of this machine, derived from the inode of ``folder`` and the boot ID."""
    status = folder.stat()
    text = f"{status.st_dev} {status.st_ino} {boot_id()}"
    return hashlib.sha256(text.encode()).hexdigest()[:12]


class FileLock:
    """A lock that only one process can hold, until it calls :meth:`release` or ends.

    If somebody deletes the lock file, another process can take the lock. Call :meth:`acquire` again
    before each protected action, to check that this process still holds the lock.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._descriptor: int | None = None

    def acquire(self) -> bool:
        """Returns whether this process holds the lock now. Does not wait for other processes."""
        held = self._descriptor
        if held is not None and self._is_current(held):
            return True
        try:
            self._descriptor = _lock(self._path)
        except StorageError:
            if held is None:
                raise
            return True  # without the folder no other process can acquire the lock either
        if held is not None:
            os.close(held)
        return self._descriptor is not None

    def release(self) -> None:
        held = self._descriptor
        self._descriptor = None
        if held is None:
            return
        if self._is_current(held):
            with contextlib.suppress(OSError):
                self._path.unlink()
        os.close(held)

    def _is_current(self, descriptor: int) -> bool:
        """Returns whether the lock's path still refers to this open file."""
        try:
            return os.path.samestat(os.fstat(descriptor), self._path.stat())
        except OSError:
            return False


def _lock(path: Path) -> int | None:
    """Lock a file and return its descriptor, or None if somebody else holds the lock."""
    while True:
        try:
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise StorageError(f"cannot open the lock file {path}: {error.strerror}") from error
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if os.path.samestat(os.fstat(descriptor), path.stat()):
                return descriptor
        except BlockingIOError:
            os.close(descriptor)
            return None
        except FileNotFoundError:
            pass  # the previous owner removed the file before it was locked here: try again
        except OSError as error:
            os.close(descriptor)
            raise StorageError(f"cannot lock {path}: {error.strerror}") from error
        os.close(descriptor)

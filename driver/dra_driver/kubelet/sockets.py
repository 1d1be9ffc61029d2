"""Paths and locks of the unix sockets that the kubelet connects to.

When gRPC creates a socket it deletes any file at that path, even the socket of another instance. To
prevent this, an instance first locks a file next to its DRAPlugin socket. The lock ends with the
process. An existing socket is removed only if it refuses connections.
"""

from __future__ import annotations

import contextlib
import fnmatch
import os
import socket
import stat
import uuid
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from dra_core import names
from dra_core.errors import StorageError
from dra_core.names import DriverName, PodUID
from dra_driver.linux import files


class SocketInUse(StorageError):
    pass


@dataclass(frozen=True)
class SocketPaths:
    """The paths of the two sockets of one driver instance, and of the lock that guards them."""

    service: Path
    registration: Path

    @cached_property
    def lock(self) -> Path:
        return self.service.with_suffix(".lock")


def paths(
    plugin_dir: Path, registry_dir: Path, driver: DriverName, pod_uid: PodUID | None
) -> SocketPaths:
    """Returns the driver's socket paths. Raises InvalidName if a path is too long."""
    service = plugin_dir / names.service_socket_name(pod_uid, _name_length(plugin_dir))
    names.check_socket_path("service socket", str(service))
    registration = registry_dir / names.registration_socket_name(
        driver, pod_uid, _name_length(registry_dir)
    )
    names.check_socket_path("registration socket", str(registration))
    return SocketPaths(service, registration)


def _name_length(directory: Path) -> int:
    return names.SOCKET_PATH_MAX - len(os.fsencode(directory)) - 1


def make_directories(sockets: SocketPaths) -> None:
    for path in (sockets.service, sockets.registration):
        make_directory(path.parent)
        check_directory(path.parent)


def make_directory(directory: Path) -> None:
    try:
        directory.mkdir(mode=0o750, parents=True, exist_ok=True)
    except OSError as error:
        raise _unusable(directory, error) from error


def check_directory(directory: Path) -> None:
    """Raises StorageError if no files can be created in ``directory``."""
    probe = directory / f".probe-{uuid.uuid4().hex}"
    try:
        probe.touch()
        probe.unlink()
    except OSError as error:
        raise _unusable(directory, error) from error


def _unusable(directory: Path, error: OSError) -> StorageError:
    fix = "run as root, or choose another folder"
    if isinstance(error, PermissionError):
        fix += "; with SELinux, the container also needs seLinuxOptions.type spc_t"
    if isinstance(error, FileNotFoundError):
        fix = (
            "start the kubelet so that it creates the folder; if the folder was deleted while "
            "mounted, also restart the driver's container"
        )
    return StorageError(f"cannot create a socket in folder {directory}: {error.strerror}; {fix}")


class SocketLock:
    """Keeps another instance of the driver from using the same socket paths."""

    def __init__(self, sockets: SocketPaths) -> None:
        self.sockets = sockets
        self._lock = files.FileLock(sockets.lock)

    def acquire(self) -> None:
        """Take the lock. Raises SocketInUse if another instance of the driver holds it."""
        make_directory(self.sockets.lock.parent)
        if not self._lock.acquire():
            raise SocketInUse(
                f"another instance of this driver holds {self.sockets.lock}; stop it, or give each "
                "instance its own --pod-uid"
            )

    def release(self) -> None:
        self._lock.release()


def others_run(own_sockets: SocketPaths) -> bool:
    """Returns whether another instance of the driver might be running on this node."""
    return bool(_locks_of_others(own_sockets))


def _locks_of_others(own_sockets: SocketPaths) -> list[Path]:
    directory, own_lock = os.path.split(own_sockets.lock)
    try:
        lock_names = fnmatch.filter(os.listdir(directory), "dra*.lock")  # noqa: PTH208 - much faster
    except (FileNotFoundError, NotADirectoryError, PermissionError):
        return []
    return [Path(directory, name) for name in lock_names if name != own_lock]


def remove_stale(path: Path) -> bool:
    """Remove a socket that no process serves; returns whether it existed.

    Raises SocketInUse if a process serves the socket, and StorageError if ``path`` is not a socket.
    """
    try:
        if not stat.S_ISSOCK(path.lstat().st_mode):
            raise StorageError(f"{path} exists and is not a socket; move it away")
        if _is_served(path):
            raise SocketInUse(f"{path} is served by another process; stop it first")
        path.unlink(missing_ok=True)
    except FileNotFoundError:
        return False
    except OSError as error:
        raise StorageError(f"cannot check whether {path} is in use: {error.strerror}") from error
    return True


def _is_served(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(str(path))
        except ConnectionRefusedError:
            return False
    return True


def remove_stale_of_others(own_sockets: SocketPaths, driver: DriverName) -> list[Path]:
    """Remove the sockets and locks of instances that have ended. Returns the removed sockets."""
    for lock in _locks_of_others(own_sockets):
        with contextlib.suppress(OSError):
            files.remove_abandoned(lock)
    candidates = [
        path
        for path in own_sockets.registration.parent.iterdir()
        if names.is_registration_socket(driver, path.name)
    ]
    candidates += [
        path for path in own_sockets.service.parent.glob("dra*.sock") if path.is_socket()
    ]
    removed = []
    for path in candidates:
        if path not in (own_sockets.service, own_sockets.registration):
            with contextlib.suppress(SocketInUse, StorageError):
                if remove_stale(path):
                    removed.append(path)
    return removed

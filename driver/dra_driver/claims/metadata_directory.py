"""The device metadata files of claims, which containers get as read-only mounts."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from dra_core.errors import StorageError
from dra_core.names import ClaimUID
from dra_driver.linux import files, selinux
from dra_service.process.folders import describe, remove_tree

#: The name of the directory within the driver's plugin directory.
METADATA_DIR: Final = "dra-device-metadata"


class MetadataDirectory:
    """Writes a file ``UID/REQUEST/metadata.json`` for each request of a claim.

    The path has the claim's UID, because a new claim can take its name while it is still prepared.
    Methods may raise StorageError.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def path(self, claim: ClaimUID, request: str) -> str:
        return f"{self._directory}/{claim}/{request}/metadata.json"

    def write(self, claim: ClaimUID, contents: Mapping[str, bytes]) -> None:
        """Write the file of each request, without fsync: the checkpoint can restore them."""
        for request, content in contents.items():
            path = self.path(claim, request)
            try:
                if not os.path.exists(path):
                    files.write_atomically(path, content, durable=False)
                _update(path, content)
            except OSError as error:
                raise StorageError(f"cannot write {path}: {error.strerror}") from error
            selinux.label_for_pods(path)

    def remove(self, claim: ClaimUID) -> None:
        path = f"{self._directory}/{claim}"
        if os.path.lexists(path) and (errors := remove_tree(Path(path))):
            raise StorageError(f"cannot remove {describe(errors[0])}")

    def remove_others(self, is_known: Callable[[ClaimUID], bool]) -> None:
        """Remove the files of claims that an older release or ``dra state`` has unprepared."""
        with contextlib.suppress(OSError, StorageError):
            for name in os.listdir(self._directory):
                if not is_known(name):
                    self.remove(name)


def _update(path: str, content: bytes) -> None:
    """Change a file in place: running containers have mounted its inode, and miss a new one."""
    if files.read_regular(path) != content:
        with open(path, "r+b") as file:
            file.write(content)
            file.truncate()
    if os.stat(path).st_mode & 0o777 != 0o644:  # containers run as any user, whatever our umask
        os.chmod(path, 0o644)

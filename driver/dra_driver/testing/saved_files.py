"""Saves a driver's files at the moment of a kill, and undoes what it has written since."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

#: A larger file, such as a disk image, is neither read nor restored.
_MAX_BYTES: Final = 16 * 2**20


@dataclass(frozen=True, slots=True)
class _Entry:
    mode: int
    #: The content of a regular file, or the target of a link.
    content: bytes | None = None


class SavedFiles:
    """The directories, files and links below some directories. Mounts are left alone."""

    def __init__(self, directories: Iterable[Path]) -> None:
        self._directories = [directory.resolve() for directory in directories]
        self._entries = self._read()

    def restore(self) -> None:
        """Undo all changes since the constructor. An unchanged file is not touched."""
        current = self._read()
        for path in sorted(current, reverse=True):
            saved = self._entries.get(path)
            if saved and stat.S_IFMT(saved.mode) == stat.S_IFMT(current[path].mode):
                continue
            if stat.S_ISDIR(current.pop(path).mode):
                path.rmdir()
            else:
                path.unlink()
        for path, saved in sorted(self._entries.items()):
            if saved != current.get(path):
                _write(path, saved)

    def _read(self) -> dict[Path, _Entry]:
        entries: dict[Path, _Entry] = {}
        pending = [directory for directory in self._directories if directory.is_dir()]
        while pending:
            path = pending.pop()
            if path not in self._directories and os.path.ismount(path):
                continue
            status = path.lstat()
            content = None
            if stat.S_ISDIR(status.st_mode):
                pending += path.iterdir()
            elif stat.S_ISLNK(status.st_mode):
                content = os.fsencode(path.readlink())
            elif stat.S_ISREG(status.st_mode) and status.st_size <= _MAX_BYTES:
                content = path.read_bytes()
            entries[path] = _Entry(status.st_mode, content)
        return entries


def _write(path: Path, entry: _Entry) -> None:
    if stat.S_ISDIR(entry.mode):
        path.mkdir(exist_ok=True)
        path.chmod(stat.S_IMODE(entry.mode))
    if entry.content is None:
        return
    path.unlink(missing_ok=True)
    if stat.S_ISLNK(entry.mode):
        path.symlink_to(os.fsdecode(entry.content))
    else:
        path.write_bytes(entry.content)
        path.chmod(stat.S_IMODE(entry.mode))

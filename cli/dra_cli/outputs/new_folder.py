"""Writes files into a folder that has none yet."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Mapping
from pathlib import Path

from dra_core.errors import InvalidValue, StorageError


def write(folder: Path, files: Mapping[str, bytes], *, option: str) -> None:
    """Writes all files or none. ``option`` is what the user sets to choose another folder."""
    try:
        if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
            raise InvalidValue(f"{folder} exists and is not empty; choose another {option}")
        try:
            for name, content in files.items():
                _write_file(folder / name, content)
        except BaseException:
            _remove(folder, {name.partition("/")[0] for name in files})
            raise
    except OSError as error:
        raise StorageError(f"cannot write {error.filename or folder}: {error.strerror}") from error


def _write_file(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    # Scripts are recognized by their shebang, because not every installer keeps the file modes of a
    # wheel.
    path.touch(0o777 if content.startswith(b"#!") else 0o666, exist_ok=False)
    path.write_bytes(content)


def _remove(folder: Path, names: set[str]) -> None:
    """Deletes what was written, so that the command can be repeated in the empty folder."""
    for name in names:
        with contextlib.suppress(OSError):
            if (folder / name).is_dir():
                shutil.rmtree(folder / name)
            else:
                (folder / name).unlink()

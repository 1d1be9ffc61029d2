"""Removes folders without touching what is mounted in them."""

from __future__ import annotations

import errno
import os
from pathlib import Path


def remove_tree(path: Path) -> list[OSError]:
    """Remove a file or a folder with its content. Returns an error for each path that is left.

    ``shutil.rmtree`` would empty a disk that is mounted below the folder. This function enters only
    folders that ``rmdir`` calls not empty. For a mount point, also that of a bind mount within one
    file system, ``rmdir`` says that it is busy. Symbolic links are not followed.
    """
    return _remove(str(path), None, path)


def describe(error: OSError) -> str:
    why = "it is a mount point" if error.errno == errno.EBUSY else error.strerror
    return f"{error.filename}: {why}"


def _remove(name: str, parent: int | None, path: Path) -> list[OSError]:
    try:
        if _remove_entry(name, parent):
            return []
        folder = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
        try:
            names = sorted(os.listdir(folder))  # noqa: PTH208 - it is a descriptor
            left = [error for inner in names for error in _remove(inner, folder, path / inner)]
        finally:
            os.close(folder)
        if not left:
            os.rmdir(name, dir_fd=parent)
    except FileNotFoundError:
        return []
    except OSError as error:
        return [OSError(error.errno, error.strerror, str(path))]
    return left


def _remove_entry(name: str, parent: int | None) -> bool:
    """Returns False for a folder that is not empty."""
    try:
        os.rmdir(name, dir_fd=parent)
    except NotADirectoryError:
        os.unlink(name, dir_fd=parent)
    except OSError as error:
        if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
            raise
        return False
    return True

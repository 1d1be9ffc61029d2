"""Watches for changed configuration files, and for the symbolic links that udev creates."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

#: Seconds between two checks of the files.
_INTERVAL: Final = 1.0


def watch(changed: Callable[[], None], files: Callable[[], list[Path]]) -> None:
    """Start a thread that calls ``changed`` after each change of ``files``."""
    threading.Thread(target=_run, args=(changed, files), name="file-watch", daemon=True).start()


def _run(changed: Callable[[], None], files: Callable[[], list[Path]]) -> None:
    states = _states(files())
    while True:
        time.sleep(_INTERVAL)
        previous_states = states
        states = _states(files())
        if states != previous_states:
            changed()


def _states(files: Iterable[Path]) -> dict[Path, tuple[int, int]]:
    """Returns each file's inode and mtime. The inode changes when a ConfigMap is updated."""
    states = {}
    for file in files:
        with contextlib.suppress(OSError):
            status = file.stat()
            states[file] = status.st_ino, status.st_mtime_ns
    return states

"""Runs below ``unshare``: mounts a node's folders at their usual paths, and keeps the namespace.

It needs only the standard library, so that it starts quickly. Its argument is a JSON object.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import signal
import sys
from collections.abc import Collection
from pathlib import Path
from typing import Final

_MS_BIND: Final = 0x1000
_MS_REC: Final = 0x4000
_MS_SHARED: Final = 0x100000


def _mount(source: Path, target: Path, flags: int = _MS_BIND | _MS_REC) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(bytes(source), bytes(target), None, ctypes.c_ulong(flags), None):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), str(target))


def _cover(folder: Path, layer: Path, without: Collection[Path]) -> None:
    """Makes new entries of ``folder`` go to ``layer``, so that mount points can be created there.

    An overlay would hide the mounts below the folder, and a user namespace does not allow that.
    """
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    layer.mkdir(parents=True, exist_ok=True)
    _mount(layer, folder)
    for entry in Path(f"/proc/self/fd/{descriptor}").iterdir():
        target = folder / entry.name
        if target in without or target.is_symlink():
            continue
        with contextlib.suppress(FileNotFoundError):  # other programs remove their files
            if entry.is_symlink():
                target.symlink_to(entry.readlink())
                continue
            if entry.is_dir():
                target.mkdir(exist_ok=True)
            else:
                target.touch()
            _mount(entry, target)
    os.close(descriptor)


def _set_up(node: str, boot_id: str, layers: str, folders: dict[str, str]) -> None:
    sources = {Path(target): Path(source) for target, source in folders.items()}
    for parent in {target.parent for target in sources}:
        _cover(parent, Path(layers, parent.name), without=sources)
    # What the driver mounts below either path of a folder then shows below both.
    _mount(Path(node), Path(node))
    _mount(Path(node), Path(node), _MS_SHARED)
    for target, source in sources.items():
        target.mkdir(exist_ok=True)
        _mount(source, target)
    _mount(Path(boot_id), Path("/proc/sys/kernel/random/boot_id"))


if __name__ == "__main__":
    try:
        _set_up(**json.loads(sys.argv[1]))
    except OSError as error:
        sys.exit(f"cannot mount {error.filename}: {error.strerror}")
    os.write(sys.stdout.fileno(), b"ready\n")
    signal.pause()

"""What udev adds to device nodes: links such as /dev/serial/by-id/…, and its database."""

from __future__ import annotations

import contextlib
import os
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from dra_driver import api

#: The database that libudev reads. The rest of /run/udev has the daemon's control socket.
DATABASE: Final = api.Mount("/run/udev/data", "/run/udev/data")
#: Folders to skip: indexes by device number, and file systems that users of the host can fill.
_IGNORED: Final = {f"/dev/{n}" for n in ("char", "block", "shm", "mqueue", "hugepages", "pts")}
#: The container runtime creates these paths in each container.
_RUNTIME_PATHS: Final = {f"/dev/{n}" for n in ("console", "ptmx", "stdin", "stdout", "stderr")}


def links(dev: Path) -> Mapping[str, Sequence[str]]:
    """Returns the links in the host's /dev, which is mounted at ``dev``, by their targets."""
    by_target = defaultdict(list)
    for link, target in sorted(_links_in(str(dev), "/dev")):
        by_target[target].append(link)
    return dict(by_target)


def _links_in(folder: str, on_host: str) -> Iterator[tuple[str, str]]:
    """Yields each symbolic link below a folder and its target, both as paths on the host."""
    try:
        entries = list(os.scandir(folder))
    except OSError:  # udev removes a folder with its last link
        return
    for entry in entries:
        path = f"{on_host}/{entry.name}"
        is_temporary = entry.name.startswith(".")
        if path in _IGNORED or path in _RUNTIME_PATHS or is_temporary or not path.isprintable():
            continue
        with contextlib.suppress(OSError):
            if entry.is_symlink():
                yield path, os.path.normpath(on_host / Path(entry).readlink())
            elif entry.is_dir():
                yield from _links_in(entry.path, path)


def folders(dev: Path) -> list[Path]:
    """Returns the usual folders of links. The kernel sends no event when udev changes them."""
    kinds = ("serial", "dri", "v4l", "snd", "input", "disk")
    return [dev, *(dev / kind / index for kind in kinds for index in ("by-id", "by-path"))]

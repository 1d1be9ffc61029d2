"""Creates a cgroup tree for each cluster, which contains the processes of the cluster's pods.

The kubelet requires that its ``cgroupRoot`` exists in every cgroup hierarchy: with cgroup v1 there
is one hierarchy for each controller, with v2 one for all controllers.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from .polling import DeadlineExceeded, wait_for
from .processes import Identity, of_pid

_MOUNTS = Path("/sys/fs/cgroup")


def root_name(name: str) -> str:
    """The path of the cluster ``name`` within each hierarchy."""
    return f"/dragoman-{name}"


def _hierarchies() -> list[Path]:
    if (_MOUNTS / "cgroup.controllers").exists():
        return [_MOUNTS]
    # On v1 controllers that are mounted together also have symbolic links.
    return sorted(p for p in _MOUNTS.iterdir() if p.is_dir() and not p.is_symlink())


def create(name: str) -> None:
    """Create the tree of the cluster ``name``."""
    if (_MOUNTS / "cgroup.controllers").exists():
        # On v2 a folder has only the controllers that its parent enables for it.
        for controller in (_MOUNTS / "cgroup.controllers").read_text().split():
            with contextlib.suppress(OSError):
                (_MOUNTS / "cgroup.subtree_control").write_text(f"+{controller}")
    for hierarchy in _hierarchies():
        folder = hierarchy / root_name(name).lstrip("/")
        folder.mkdir(exist_ok=True)
        # A new v1 cpuset has no processors and thus accepts no processes.
        for setting in ("cpuset.mems", "cpuset.cpus"):
            own, above = folder / setting, hierarchy / setting
            if own.exists() and above.exists() and not own.read_text().strip():
                own.write_text(above.read_text())


def processes(name: str) -> list[Identity]:
    pids: set[int] = set()
    for folder in _folders(name):
        with contextlib.suppress(OSError):
            pids.update(int(line) for line in (folder / "cgroup.procs").read_text().split())
    return [identity for pid in pids if pid and (identity := of_pid(pid))]


def remove(name: str) -> list[Path]:
    """Remove the tree after its processes have ended; returns folders that cannot be removed."""

    def gone() -> bool:
        for folder in _folders(name):
            with contextlib.suppress(OSError):
                folder.rmdir()
        return not any(True for _ in _folders(name))

    try:
        # The kernel removes ended processes from cgroups with a delay, and needs 2 ms for a cgroup:
        # a killed kind cluster has more than a thousand.
        wait_for("removed cgroups", gone, 20)
    except DeadlineExceeded:
        return list(_folders(name))
    return []


def _folders(name: str) -> Iterator[Path]:
    """All folders of the tree, the deepest first."""
    for hierarchy in _hierarchies():
        top = hierarchy / root_name(name).lstrip("/")
        if top.is_dir():
            # os.walk ignores folders that are removed meanwhile.
            yield from sorted((Path(place) for place, _, _ in os.walk(top)), reverse=True)

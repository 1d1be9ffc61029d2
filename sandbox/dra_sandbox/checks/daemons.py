"""What a driver runs beside its plugin. A crash ends that, and can leave stale files behind."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Final

_RUNTIME_FILE: Final = re.compile(r"\.(sock|socket|pid|lock)\b|(^|/)(sock|socket|pid|lock)($|:)")


@dataclass(frozen=True)
class Daemons:
    #: All processes of the driver, and the file names of their Unix sockets.
    pids: Collection[int] = ()
    sockets: Collection[str] = ()
    #: Whether it is certain that nothing runs but the plugin and the programs that have started it.
    is_plugin_alone: bool = False

    def may_own(self, item: str) -> bool:
        """``item`` is a line of the hook ``hardware``."""
        if not self.is_plugin_alone or self.without_pids(item) != item:
            return True
        return any(word in self.sockets for word in re.split(r"[\s/:]+", item))

    def without_pids(self, item: str) -> str:
        for pid in self.pids:
            item = re.sub(rf"\b{pid}\b", "PID", item)
        return item


def is_runtime_file(item: str) -> bool:
    """Returns whether a line of the hook ``hardware`` names a socket, a PID file or a lock file."""
    return bool(_RUNTIME_FILE.search(item))


def find(started: Collection[int], plugin: int | None) -> Daemons:
    """``started`` are processes of the driver's command, of which ``plugin`` serves the kubelet."""
    if plugin is None:
        return Daemons()
    parents = _parents()
    pids = {plugin, *started}
    while children := {pid for pid, parent in parents.items() if parent in pids} - pids:
        pids |= children
    others = set(pids)
    ancestor = plugin
    while ancestor in others:
        others.remove(ancestor)
        ancestor = parents.get(ancestor, 0)
    return Daemons(pids, _socket_names(plugin), is_plugin_alone=not others)


def _parents() -> dict[int, int]:
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, ValueError):
            state, parent, *_ = (process / "stat").read_bytes().rpartition(b")")[2].split()
            if state != b"Z":
                found[int(process.name)] = int(parent)
    return found


def _socket_names(pid: int) -> set[str]:
    opened = set()
    names = set()
    with contextlib.suppress(OSError):
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                opened.add(str(descriptor.readlink()))
        for line in Path(f"/proc/{pid}/net/unix").read_text(errors="replace").splitlines():
            match line.split(maxsplit=7)[6:]:
                case [inode, path] if f"socket:[{inode}]" in opened:
                    names.add(Path(path).name)
    return names

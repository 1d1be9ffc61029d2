"""The files of a simulated node."""

from __future__ import annotations

import uuid
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class NodeFolders:
    """The directories of a simulated node."""

    #: The value for ``--kubelet-root`` of ``dra-driver``.
    kubelet_root: Path
    #: The value for ``--cdi-dir``.
    cdi: Path

    @classmethod
    def create(cls, folder: Path) -> NodeFolders:
        """Create a node's directories and boot ID below ``folder``, unless they already exist."""
        folders = cls(folder / "kubelet", folder / "cdi")
        for path in (folders.registry, folders.plugins, folders.cdi):
            path.mkdir(parents=True, exist_ok=True)
        if not folders.boot_id.exists():
            boot(folders)
        return folders

    @property
    def registry(self) -> Path:
        """The directory in which drivers create their registration sockets."""
        return self.kubelet_root / "plugins_registry"

    @property
    def plugins(self) -> Path:
        """The directory in which drivers create their DRAPlugin sockets."""
        return self.kubelet_root / "plugins"

    @property
    def boot_id(self) -> Path:
        """The value for ``--boot-id-file`` of ``dra-driver``."""
        return self.kubelet_root.parent / "boot_id"

    @property
    def pods(self) -> Path:
        """The kubelet's directory for the files of pods."""
        return self.kubelet_root / "pods"


def boot(folders: NodeFolders) -> str:
    """Give the node a new boot ID, and return it."""
    boot_id = str(uuid.uuid4())
    temporary = folders.boot_id.with_name(boot_id)
    temporary.write_text(boot_id)
    temporary.replace(folders.boot_id)
    return boot_id

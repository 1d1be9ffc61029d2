"""Reads the folders of the kubelet, DRA drivers and container runtime for ``dra doctor --node``."""

from __future__ import annotations

import contextlib
import os
import socket
import tomllib
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path, PurePath
from typing import Any, Final, TypeVar

from dra_cli.doctor.node import KUBELET_SOCKET, Containerd, Folder, NodeFolders
from dra_cli.inputs.options import CDI_FOLDERS
from dra_core import input_limits
from dra_core.errors import InvalidObject, InvalidValue
from dra_service import limited_files
from dra_service.manifests import cdi_files

T = TypeVar("T")

_TIMEOUT: Final = 1.0
#: The containerd plugins that hold the CDI settings, in containerd 1.7 and 2.
_CRI: Final = ("io.containerd.grpc.v1.cri", "io.containerd.cri.v1.runtime")


def read(kubelet_root: Path, cdi: Sequence[Path]) -> NodeFolders:
    """Reads the kubelet and CDI folders. Raises OSError, e.g. if permission is denied."""
    registry = kubelet_root / "plugins_registry"
    plugins = kubelet_root / "plugins"
    sockets = [*registry.glob("*.sock"), *plugins.glob("*/dra*.sock")]
    sockets += kubelet_root.glob(f"*/{KUBELET_SOCKET}")
    specs = [path for folder in cdi for path in sorted(folder.glob("*")) if not path.is_dir()]
    records = _read_each(plugins.glob("*/claims/*.*"), Path.read_bytes)
    state = _read_each([kubelet_root / "dra_manager_state"], Path.read_bytes)
    return NodeFolders(
        registry=_folder(registry),
        cdi=tuple(map(_folder, cdi)),
        sockets=_read_each(filter(Path.is_socket, sockets), _is_served),
        cdi_files=_read_each((p for p in specs if p.suffix in (".json", ".yaml")), _decoded),
        # Check again that each checkpoint exists: its claim may have been unprepared after the
        # checkpoint was read, and before the kubelet's state was.
        records={
            path: content
            for path, content in records.items()
            if path.suffix in (".json", ".undo", ".damaged") and Path(path).exists()
        },
        postponed=frozenset(path.stem for path in records if path.suffix == ".postponed"),
        kubelet_state=next(iter(state.values()), None),
    )


def read_containerd(path: Path, cdi: Sequence[Path]) -> Containerd:
    """Reads the CDI settings from a containerd configuration. Raises OSError or InvalidValue.

    Missing settings get the defaults of containerd 2.
    """
    try:
        content = limited_files.read(path, input_limits.MAX_OTHER_SIZE)
        # containerd reads only UTF-8.
        plugins = tomllib.loads(content.decode()).get("plugins", {})
    except limited_files.FileTooLarge as error:
        raise InvalidValue(f"{path}: {error.strerror}; name containerd's config.toml") from error
    except ValueError as error:
        raise InvalidValue(f"{path} is not valid TOML: {error}") from error
    settings = {key: value for name in _CRI for key, value in plugins.get(name, {}).items()}
    folders = {Path(name).resolve() for name in settings.get("cdi_spec_dirs", CDI_FOLDERS)}
    unread = tuple(one for one in cdi if any(one.glob("*")) and one.resolve() not in folders)
    return Containerd(path, settings.get("enable_cdi", True), unread)


def _read_each(paths: Iterable[Path], read_one: Callable[[Path], T]) -> dict[PurePath, T]:
    """Reads each file with ``read_one``, skipping files that were deleted in the meantime."""
    contents: dict[PurePath, T] = {}
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            contents[path] = read_one(path)
    return contents


def _folder(path: Path) -> Folder:
    if not path.is_dir():
        return Folder(path, exists=path.exists(), error="is not a folder, or does not exist")
    return Folder(path, exists=True, error="" if os.access(path, os.W_OK) else "is not writable")


def driver_runs(plugin_dir: Path) -> bool:
    """Returns whether a driver serves the kubelet from this directory."""
    sockets = filter(Path.is_socket, plugin_dir.glob("dra*.sock"))
    try:
        return any(_read_each(sockets, _is_served).values())
    except OSError:  # as for a path that is too long; the socket at least exists
        return True


def _is_served(path: Path) -> bool:
    """Returns whether a process listens on the Unix socket."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(_TIMEOUT)
        try:
            probe.connect(str(path))
        except ConnectionRefusedError:
            return False
        except TimeoutError:
            return True  # a process listens, and is busy
    return True


def _decoded(path: Path) -> Any:
    """Parses a CDI file. For a syntax error, returns an InvalidObject instead of raising it."""
    try:
        return cdi_files.read(path)
    except ValueError as error:
        return InvalidObject(str(error))

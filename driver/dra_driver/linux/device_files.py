"""Describes a device file of the host as a device node for containers."""

from __future__ import annotations

import os
import stat
from pathlib import Path

from dra_core.claims.container_edits import DeviceNode
from dra_core.errors import DeviceAbsent, PreparationFailed


def device_node(
    file: str | os.PathLike[str], container_path: str = "", *, permissions: str = "rw"
) -> DeviceNode:
    """Returns a :class:`DeviceNode` with the type and the numbers that a device file has now.

    ``file`` is the path in the driver's pod, and can be a symbolic link. Containers get the node at
    the same path, unless you set ``container_path``. In a test without root privileges, make
    ``file`` a link to ``/dev/null``.

    Raises DeviceAbsent if the file does not exist, and PreparationFailed if it is no device file.
    """
    path = os.fspath(file)
    try:
        status = Path(path).stat()
    except FileNotFoundError as error:
        raise DeviceAbsent(
            f"device file {path} does not exist; check that the device is present, and that the "
            "driver's pod mounts the host's /dev"
        ) from error
    except OSError as error:
        raise PreparationFailed(f"cannot read device file {path}: {error.strerror}") from error
    is_block = stat.S_ISBLK(status.st_mode)
    if not (is_block or stat.S_ISCHR(status.st_mode)):
        raise PreparationFailed(
            f"{path} is neither a character device nor a block device; use a Mount for other files"
        )
    return DeviceNode(
        container_path or path,
        "b" if is_block else "c",
        os.major(status.st_rdev),
        os.minor(status.st_rdev),
        permissions,
    )

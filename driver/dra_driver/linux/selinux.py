"""Sets the SELinux labels of what a driver creates for pods.

A new file inherits the type of the kubelet's directory, which pods may not open. Container runtimes
relabel a pod's volumes, but not the mounts of a CDI device.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

_ATTRIBUTE: Final = "security.selinux"
#: Label suffixes with types from the container-selinux policy. They have no MCS categories, because
#: pods can share a claim.
_READ_ONLY: Final = b":container_ro_file_t:s0"
_WRITABLE: Final = b":container_file_t:s0"


def label_for_pods(path: str | Path, *, writable: bool = False) -> None:
    """Sets the SELinux label that lets pods read a file or directory that they mount.

    Pass ``writable=True`` if pods write there, and for pipes, sockets and their directories. New
    files in a directory inherit its type; existing files and the target of a link are not changed.

    Label only what the driver creates for pods, never its own state or the host's files. Without
    SELinux, this does nothing. A failure is logged, and raises no error.
    """
    if sys.platform != "linux":
        return
    try:
        current = os.getxattr(path, _ATTRIBUTE, follow_symlinks=False).rstrip(b"\0")
    except OSError:
        return  # no SELinux, or a file system without labels
    if b":" not in current:
        return  # a kernel that has loaded no policy reports "unlabeled"
    wanted = _WRITABLE if writable else _READ_ONLY
    if current.endswith((wanted, _WRITABLE)):
        return
    try:
        os.setxattr(path, _ATTRIBUTE, b"system_u:object_r" + wanted, follow_symlinks=False)
    except OSError as error:
        import structlog  # noqa: PLC0415 - it would slow down each import of the api

        # No warning: other policies, such as Bottlerocket's, forbid this for every file.
        log = structlog.get_logger(__name__)
        log.info("failed to set SELinux label", path=str(path), error=error.strerror)

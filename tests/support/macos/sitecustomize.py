"""With this folder in PYTHONPATH, Python lacks what macOS lacks. The kernel stays that of Linux."""

import errno
import os
import socket
import sys

import dra_core.names

dra_core.names.SOCKET_PATH_MAX = 103

for module, names in {
    os: "O_PATH O_TMPFILE fdatasync pidfd_open pipe2 sched_getaffinity setxattr unshare",
    errno: "EUCLEAN",
    socket: "AF_NETLINK SO_PEERCRED TCP_KEEPIDLE TCP_USER_TIMEOUT",
}.items():
    for name in names.split():
        vars(module).pop(name, None)


def _refuse(path):
    if isinstance(path, str | os.PathLike):
        parts = os.fsdecode(path).split("/")
        if parts[:2] in (["", "proc"], ["", "sys"]) or parts[-1] in ("unshare", "nsenter"):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def _audit(event, arguments):
    if event in ("open", "os.listdir", "os.scandir"):
        _refuse(arguments[0])


def _stat(path, *, _real=os.stat, **options):
    _refuse(path)
    return _real(path, **options)


sys.addaudithook(_audit)
os.stat = _stat

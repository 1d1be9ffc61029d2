"""Installs Debian packages, for the programs that are not built from Go modules.

On other distributions, or without root, it raises an error that names the missing packages.
"""

from __future__ import annotations

import functools
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from . import processes
from .errors import ClusterError, Unavailable
from .progress import Progress

SBIN = "/usr/local/sbin:/usr/sbin:/sbin"
_MIRROR = "http://deb.debian.org/debian"
_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"

# A program or file of each package, which exists if the package is installed.
FOR_CONTROL_PLANE = {"openssl": "openssl"}
_NODE = {
    "runc": "runc",
    "containernetworking-plugins": "/usr/lib/cni/bridge",
    "nftables": "nft",
    "iptables": "iptables",
    "conntrack": "conntrack",
    "iproute2": "ip",
    "util-linux": "nsenter",
    "busybox-static": "busybox",
    "gcc": "gcc",
    "libc6-dev": "/usr/include/stdio.h",
}
FOR_PAGES = {"chromium": "chromium"}
_TOOLS = {
    "debootstrap": "debootstrap",
    "debian-archive-keyring": _KEYRING,
    "buildah": "buildah",
    "curl": "curl",
    "strace": "strace",
}

FOR_NODE = FOR_CONTROL_PLANE | _NODE
FOR_EVERYTHING = FOR_NODE | _TOOLS | FOR_PAGES


def search_path() -> str:
    """``PATH`` with the folders for system programs, which it often lacks for plain users."""
    return f"{os.environ.get('PATH', '/usr/bin:/bin')}:{SBIN}"


def program(name: str) -> str | None:
    """The full path of an installed program."""
    return shutil.which(name, path=search_path())


def run(name: str, *arguments: object) -> str:
    """The output of an installed program; raises :class:`ClusterError` if it fails."""
    return processes.output([program(name) or name, *map(str, arguments)])


def missing(wanted: dict[str, str]) -> list[str]:
    """The packages of ``wanted`` that are not installed."""
    return [package for package, probe in wanted.items() if not _present(package, probe)]


def _present(package: str, probe: str) -> bool:
    if probe.startswith("/"):
        return Path(probe).exists()
    found = program(probe)
    if found and package == "busybox-static":
        # The plain busybox has the same name and needs shared libraries.
        with Path(found).open("rb") as file:
            return b"/ld-" not in file.read(4096)
    return found is not None


def ensure(wanted: dict[str, str], progress: Progress) -> None:
    """Install what is missing of ``wanted``.

    Raises :class:`Unavailable` where that is not possible.
    """
    lacking = missing(wanted)
    if not lacking:
        return
    fix = f"as root: apt-get install {' '.join(lacking)}"
    if not shutil.which("apt-get"):
        raise Unavailable(f"needs {', '.join(lacking)} (names of Debian packages): {fix}")
    if os.geteuid() != 0:
        raise Unavailable(f"needs {', '.join(lacking)} and root to install them: {fix}")
    with progress.step(f"installing {' '.join(lacking)}"):
        _apt_get(["install", *lacking])
    if still := missing(wanted):
        raise Unavailable(f"apt-get installed {', '.join(still)}, yet they are not found")


def unpack(names: Sequence[str], folder: Path, progress: Progress, suite: str = "") -> None:
    """Download the packages ``names`` and unpack them into ``folder`` without installing them.

    They are those of Debian's ``suite``, or else of this machine's sources.
    """
    with progress.step(f"downloading {' '.join(names)}"), TemporaryDirectory() as temporary:
        options = _private_state(suite, Path(temporary)) if suite else []
        _apt_get(["download", *names], temporary, options)
        for package in Path(temporary).glob("*.deb"):
            subprocess.run(["dpkg-deb", "--extract", package, folder], check=True)


def _private_state(suite: str, folder: Path) -> list[str]:
    """The options with which apt knows only ``suite``, and keeps its lists in ``folder``."""
    mirror = os.environ.get("DRAGOMAN_DEBIAN_MIRROR") or _MIRROR
    (folder / "sources.list").write_text(f"deb [signed-by={_KEYRING}] {mirror} {suite} main\n")
    (folder / "lists" / "partial").mkdir(parents=True)
    settings = {
        "Dir::Etc::SourceList": folder / "sources.list",
        "Dir::Etc::SourceParts": os.devnull,
        "Dir::State::Lists": folder / "lists",
        "Dir::State::status": os.devnull,
        "Dir::Cache": folder,
    }
    return [f"--option={name}={value}" for name, value in settings.items()]


def _apt_get(arguments: list[str], folder: str | None = None, options: Sequence[str] = ()) -> None:
    """Tries without "apt-get update" first, which takes 10 s. Raises :class:`Unavailable`."""
    program = ["apt-get", "-y", "-qq", "-o", "Dpkg::Use-Pty=0", "--no-install-recommends"]
    program += options
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    apt = functools.partial(processes.output, cwd=folder, env=environment)
    try:
        apt([*program, *arguments])
    except ClusterError:
        apt([*program, "update"], check=False)
        try:
            apt([*program, *arguments])
        except ClusterError as error:
            raise Unavailable(str(error)) from error

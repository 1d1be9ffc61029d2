"""Builds the container image of driver and operator without Docker and without a registry.

buildah runs the Dockerfile with a Debian base image from debootstrap. The base image, the wheels of
the dependencies and the final image (an OCI archive) are cached, and built again when their inputs
change.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import sys
import tempfile
import tomllib
from collections.abc import Sequence
from pathlib import Path

from dra_image.steps import (
    ROOT,
    Unavailable,
    architecture,
    cache,
    digest,
    remove,
    run,
    say,
    search_path,
)
from dra_image.wheels import LISTS, collect_wheels

IMAGE = "localhost/dragoman:dev"

SUITE, SUITE_PYTHON = "bookworm", "3.11"
_CONTEXT = ("Dockerfile", ".dockerignore", "pyproject.toml", "README.md", "LICENSE", *LISTS)
_INCLUDED = ("python3",)
_TRIMMED = (
    "dev/*",
    # debootstrap copies these from the machine
    "etc/hostname",
    "etc/resolv.conf",
    "usr/share/doc/*/*",
    "usr/share/info/*",
    "usr/share/locale/*",
    "usr/share/man/*",
    "var/cache/*/*",
    "var/lib/apt/lists/*",
    "var/log/*",
)
_KEPT = "copyright"  # licences of what is in the image
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_REVISION = "1"  # changes the names of cached results when this module makes them differently
_KEEP = 3
"""Images that stay in the cache: those of other checkouts may be in use."""


def ensure_image() -> Path:
    """The OCI archive of :data:`IMAGE` for the current source, which is built if it is missing.

    Raises :class:`Unavailable` if this machine cannot build images, and :class:`BuildFailed` with
    the end of the log if the build fails.
    """
    folder = cache() / "images"
    archive = folder / f"dragoman-{_key()}.tar"
    if not archive.exists():
        _check_machine()
        folder.mkdir(parents=True, exist_ok=True)
        with (folder / ".lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                say("image: waiting for another build")
                fcntl.flock(lock, fcntl.LOCK_EX)
            if not archive.exists():
                remove(folder.glob(".build-*"))  # of runs that were killed
                _build(archive)
    archive.touch()
    newest_first = sorted(folder.glob("dragoman-*.tar"), key=lambda file: -file.stat().st_mtime)
    remove(newest_first[_KEEP:])
    return archive


# -- names of results


def _key() -> str:
    """A hash of the inputs of the image."""
    parts: list[bytes | str] = [_REVISION, _base_key()]
    for file in _inputs():
        executable = bool(file.stat().st_mode & 0o100)
        parts += [str(file.relative_to(ROOT)), str(executable), file.read_bytes()]
    return digest(parts)


def _inputs() -> list[Path]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    sources = project["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    found = [ROOT / name for name in _CONTEXT]
    for source in sources:
        found += [p for p in (ROOT / source).rglob("*") if p.is_file() and p.suffix != ".pyc"]
    return sorted(found)


def _base_key() -> str:
    return digest([_REVISION, SUITE, *_INCLUDED, *_TRIMMED, _KEPT, _PATH, architecture()])


def _version() -> str:
    text = (ROOT / "core" / "dra_core" / "__init__.py").read_text()
    found = re.search(r'^__version__ = "([^"]+)"', text, re.MULTILINE)
    return found[1] if found else "unversioned"


# -- building


def _check_machine() -> None:
    if sys.platform != "linux":
        raise Unavailable("needs Linux for building an image without Docker: use docker build")
    if os.geteuid() != 0:
        raise Unavailable("needs root for building an image without Docker: use docker build")
    lacking = [
        name for name in ("buildah", "debootstrap") if not shutil.which(name, path=search_path())
    ]
    if lacking:
        raise Unavailable(f"needs {' and '.join(lacking)}: apt-get install {' '.join(lacking)}")


def _build(archive: Path) -> None:
    with tempfile.TemporaryDirectory(dir=archive.parent, prefix=".build-") as temporary:
        work = Path(temporary)
        base = _base(work)
        context = work / "context"
        for file in _inputs():
            copy = context / file.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)
        collect_wheels(context / "requirements" / "wheels", SUITE_PYTHON, architecture())
        buildah = _Buildah(work)
        buildah(
            *("build", "--file", str(context / "Dockerfile"), "--tag", IMAGE),
            *("--build-arg", f"BASE_IMAGE=oci-archive:{base}"),
            *("--build-arg", f"VERSION={_version()}"),
            str(context),
            what="image: running the Dockerfile",
        )
        made = work / "image.tar"
        buildah.push(IMAGE, made)
        made.replace(archive)
    size = archive.stat().st_size / 1e6
    say(f"image: {IMAGE} is in {archive} ({size:.0f} MB)")


def build_on(base: Path, argument: str, context: Path, name: str, archive: Path) -> None:
    """Build the Dockerfile in ``context`` into the OCI archive ``archive``, as the image ``name``.

    The Dockerfile's build argument ``argument`` refers to the image in the OCI archive ``base``.
    """
    with tempfile.TemporaryDirectory(dir=archive.parent, prefix=".build-") as temporary:
        buildah = _Buildah(Path(temporary))
        flags = [f"--tag={name}", f"--build-arg={argument}=oci-archive:{base}"]
        buildah("build", *flags, str(context), what=f"building {name}")
        buildah.push(name, archive)


def _base(work: Path) -> Path:
    """The OCI archive of the base image; the caller holds the lock."""
    archive = cache() / "images" / f"base-{SUITE}-{_base_key()}.tar"
    if archive.exists():
        return archive
    layer = pack_debian(_INCLUDED, work)
    buildah = _Buildah(work)
    buildah("from", "--name=base", "scratch", what="base: an empty image")
    buildah("add", "--quiet", "base", str(layer), "/", what="base: adding Debian")
    config = ["--env", f"PATH={_PATH}", "--cmd", "/bin/sh"]
    buildah("config", *config, "base", what="base: settings")
    name = f"localhost/dragoman-base:{SUITE}"
    buildah("commit", "--quiet", "--rm", "base", name, what="base: committing")
    buildah.push(name, work / "base.tar")
    (work / "base.tar").replace(archive)
    layer.unlink()
    remove(p for p in archive.parent.glob(f"base-{SUITE}-*.tar") if p != archive)
    return archive


def pack_debian(included: Sequence[str], work: Path, suite: str = SUITE) -> Path:
    """A tar archive in ``work`` with a minimal Debian and the packages ``included``."""
    root, layer = work / "root", work / "root.tar"
    # Its mounts end with its mount namespace.
    debootstrap = ["unshare", "--mount", "debootstrap", "--variant=minbase"]
    where = [suite, str(root), *os.environ.get("DRAGOMAN_DEBIAN_MIRROR", "").split()]
    run(
        [*debootstrap, f"--include={','.join(included)}", *where],
        f"base: Debian {suite} by debootstrap, about a minute",
    )
    for pattern in _TRIMMED:
        remove(path for path in root.glob(pattern) if path.name != _KEPT)
    run(
        ["tar", "--numeric-owner", "--one-file-system", f"--directory={root}", "-cf", layer, "."],
        "base: packing",
    )
    remove([root])
    return layer


class _Buildah:
    """Runs buildah with its storage in ``work`` and without the configuration of the machine."""

    def __init__(self, work: Path) -> None:
        self._temporary = work / "buildah-tmp"
        self._temporary.mkdir(exist_ok=True)
        self._policy = work / "policy.json"
        self._policy.write_text('{"default": [{"type": "insecureAcceptAnything"}]}')
        registries = work / "registries.conf"
        registries.write_text("")
        self._storage = [f"--root={work / 'storage'}", f"--runroot={work / 'run'}"]
        self._environment = {
            "BUILDAH_ISOLATION": "chroot",
            "STORAGE_DRIVER": "vfs",
            "CONTAINERS_REGISTRIES_CONF": str(registries),
            "TMPDIR": str(self._temporary),
            "PATH": search_path(),
        }

    def __call__(self, command: str, *arguments: str, what: str) -> None:
        policy = [f"--signature-policy={self._policy}"] if command in _READ_POLICY else []
        # If it is killed, its mounts end with it, and the clean-up does not delete through them.
        line = ["unshare", "--mount", "buildah", *self._storage, command, *policy, *arguments]
        run(line, what, self._environment)

    def push(self, name: str, archive: Path) -> None:
        """Write the image ``name`` into the OCI archive ``archive``."""
        self("push", "--quiet", name, f"oci-archive:{archive}:{name}", what=f"writing {name}")


_READ_POLICY = {"build", "commit", "from", "push"}

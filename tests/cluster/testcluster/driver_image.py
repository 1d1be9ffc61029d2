"""Builds the container image of driver and operator without Docker and without a registry.

buildah runs the Dockerfile with a Debian base image from debootstrap. The base image, the wheels of
the dependencies and the final image (an OCI archive) are cached, and built again when their inputs
change.

``python -m testcluster.driver_image build`` prints the path of the archive; ``… wheels`` collects
the wheels for ``docker build`` in ``dist/wheels``.
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterable, Sequence
from pathlib import Path

from . import locks, packages, paths
from .build import digest
from .errors import BuildFailed, ClusterError, Unavailable
from .progress import TICK, Progress

IMAGE = "localhost/dragoman:dev"

ROOT = Path(__file__).resolve().parents[3]
SUITE, SUITE_PYTHON = "bookworm", "3.11"
_CONTEXT = ("Dockerfile", ".dockerignore", "requirements/pip.txt", "requirements/image.txt")
_INCLUDED = ("python3",)
_GLIBC = range(17, 37)  # minor versions that Debian bookworm's 2.36 can run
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


def ensure_driver_image() -> Path:
    """The OCI archive of :data:`IMAGE` for the current source, which is built if it is missing.

    Raises :class:`Unavailable` if this machine cannot build images, and :class:`BuildFailed` with
    the end of the log if the build fails.
    """
    progress = Progress()
    folder = paths.cache() / "images"
    archive = folder / f"dragoman-{_key()}.tar"
    if not archive.exists():
        _need_root()
        wanted = {name: packages.FOR_EVERYTHING[name] for name in ("debootstrap", "buildah")}
        packages.ensure(wanted, progress)
        folder.mkdir(parents=True, exist_ok=True)
        with locks.held("driver-image", waiting=lambda: progress.say("image: waiting for a build")):
            if not archive.exists():
                _remove(folder.glob(".build-*"))  # of runs that were killed
                _build(archive, progress)
    archive.touch()
    newest_first = sorted(folder.glob("dragoman-*.tar"), key=lambda file: -file.stat().st_mtime)
    _remove(newest_first[_KEEP:])
    return archive


def collect_wheels(folder: Path, python: str, arch: str, progress: Progress) -> None:
    """Replace the contents of ``folder`` by the wheels of dragoman and its dependencies."""
    collected = _dependencies(python, arch, progress)
    _remove([folder])
    folder.mkdir(parents=True)
    for wheel in collected.iterdir():
        shutil.copy(wheel, folder)
    build = [sys.executable, "-m", "hatchling", "build", "--target=wheel", f"--directory={folder}"]
    _run(build, "wheels: our own", progress)


def default_base() -> tuple[str, str]:
    """The Dockerfile's default base image and its Python version."""
    text = (ROOT / "Dockerfile").read_text()
    found = re.search(r"^ARG BASE_IMAGE=(\S*python:(\d+\.\d+)\S*)", text, re.MULTILINE)
    if not found:
        raise ClusterError("Dockerfile: its default BASE_IMAGE names no Python version")
    return found[1], found[2]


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
    found = [ROOT / name for name in (*_CONTEXT, "pyproject.toml", "README.md", "LICENSE")]
    for source in sources:
        found += [p for p in (ROOT / source).rglob("*") if p.is_file() and p.suffix != ".pyc"]
    return sorted(found)


def _base_key() -> str:
    return digest([_REVISION, SUITE, *_INCLUDED, *_TRIMMED, _KEPT, _PATH, _arch()])


def _arch() -> str:
    return {"arm64": "aarch64", "amd64": "x86_64"}.get(platform.machine(), platform.machine())


def _version() -> str:
    text = (ROOT / "core" / "dra_core" / "__init__.py").read_text()
    found = re.search(r'^__version__ = "([^"]+)"', text, re.MULTILINE)
    return found[1] if found else "unversioned"


# -- building


def _need_root() -> None:
    if sys.platform != "linux":
        raise Unavailable("needs Linux for building an image without Docker: use docker build")
    if os.geteuid() != 0:
        raise Unavailable("needs root for building an image without Docker: use docker build")


def _build(archive: Path, progress: Progress) -> None:
    with tempfile.TemporaryDirectory(dir=archive.parent, prefix=".build-") as temporary:
        work = Path(temporary)
        base = _base(work, progress)
        context = work / "context"
        for name in _CONTEXT:
            (context / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, context / name)
        collect_wheels(context / "dist" / "wheels", SUITE_PYTHON, _arch(), progress)
        buildah = _Buildah(work, progress)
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
    progress.say(f"image: {IMAGE} is in {archive} ({size:.0f} MB)")


def _base(work: Path, progress: Progress) -> Path:
    """The OCI archive of the base image; the caller holds the lock."""
    archive = paths.cache() / "images" / f"base-{SUITE}-{_base_key()}.tar"
    if archive.exists():
        return archive
    layer = pack_debian(_INCLUDED, work, progress)
    buildah = _Buildah(work, progress)
    buildah("from", "--name=base", "scratch", what="base: an empty image")
    buildah("add", "--quiet", "base", str(layer), "/", what="base: adding Debian")
    config = ["--env", f"PATH={_PATH}", "--cmd", "/bin/sh"]
    buildah("config", *config, "base", what="base: settings")
    name = f"localhost/dragoman-base:{SUITE}"
    buildah("commit", "--quiet", "--rm", "base", name, what="base: committing")
    buildah.push(name, work / "base.tar")
    (work / "base.tar").replace(archive)
    layer.unlink()
    _remove(p for p in archive.parent.glob(f"base-{SUITE}-*.tar") if p != archive)
    return archive


def pack_debian(included: Sequence[str], work: Path, progress: Progress) -> Path:
    """A tar archive in ``work`` with a minimal Debian and the packages ``included``."""
    root, layer = work / "root", work / "root.tar"
    # Its mounts end with its mount namespace.
    debootstrap = ["unshare", "--mount", "debootstrap", "--variant=minbase"]
    where = [SUITE, str(root), *os.environ.get("DRAGOMAN_DEBIAN_MIRROR", "").split()]
    _run(
        [*debootstrap, f"--include={','.join(included)}", *where],
        f"base: Debian {SUITE} by debootstrap, about a minute",
        progress,
    )
    for pattern in _TRIMMED:
        _remove(path for path in root.glob(pattern) if path.name != _KEPT)
    _run(
        ["tar", "--numeric-owner", "--one-file-system", f"--directory={root}", "-cf", layer, "."],
        "base: packing",
        progress,
    )
    _remove([root])
    return layer


class _Buildah:
    """Runs buildah with its storage in ``work`` and without the configuration of the machine."""

    def __init__(self, work: Path, progress: Progress) -> None:
        self._progress = progress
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
            "PATH": packages.search_path(),
        }

    def __call__(self, command: str, *arguments: str, what: str) -> None:
        policy = [f"--signature-policy={self._policy}"] if command in _READ_POLICY else []
        line = ["buildah", *self._storage, command, *policy, *arguments]
        _run(line, what, self._progress, self._environment)

    def push(self, name: str, archive: Path) -> None:
        """Write the image ``name`` into the OCI archive ``archive``."""
        self("push", "--quiet", name, f"oci-archive:{archive}:{name}", what=f"writing {name}")


_READ_POLICY = {"build", "commit", "from", "push"}


def _dependencies(python: str, arch: str, progress: Progress) -> Path:
    """The folder with the wheels of requirements/image.txt and pip, downloaded if need be."""
    lists = [ROOT / "requirements" / "image.txt", ROOT / "requirements" / "pip.txt"]
    key = digest([python, arch, *(file.read_bytes() for file in lists)])
    folder = paths.cache() / "wheels" / f"{python}-{arch}-{key}"
    if folder.exists():
        return folder
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent, prefix=".wheels-") as temporary:
        into = Path(temporary) / "wheels"
        into.mkdir()
        _run(
            [
                *(sys.executable, "-m", "pip", "download", "--disable-pip-version-check"),
                *("--progress-bar=off", "--only-binary=:all:", f"--python-version={python}"),
                *(f"--platform=manylinux_2_{minor}_{arch}" for minor in reversed(_GLIBC)),
                *("--require-hashes", f"--dest={into}", *(f"--requirement={f}" for f in lists)),
            ],
            f"wheels: downloading those for Python {python} on {arch}",
            progress,
        )
        try:
            into.rename(folder)
        except OSError:
            if not folder.exists():  # another run was first
                raise
    return folder


def _run(
    command: Sequence[str | Path],
    what: str,
    progress: Progress,
    environment: dict[str, str] | None = None,
) -> None:
    """Run a command in the root of the repository and report its progress every 10 s.

    Raises :class:`BuildFailed` with the end of what it printed.
    """
    progress.say(f"{what} …")
    begun = time.monotonic()
    with tempfile.TemporaryFile() as log:
        process = subprocess.Popen(
            command,
            cwd=ROOT,
            env={**os.environ, **(environment or {"PATH": packages.search_path()})},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            while process.poll() is None:
                try:
                    process.wait(TICK)
                except subprocess.TimeoutExpired:
                    seconds = time.monotonic() - begun
                    last = (_tail(log.fileno(), 1) or ["no output yet"])[0]
                    progress.say(f"{what}: {seconds:.0f} s, {last[:120]}")
        finally:
            _end(process)
        if process.returncode != 0:
            lines = "\n".join(_tail(log.fileno(), 20))
            raise BuildFailed(
                f"{what}: {command[0]} failed with status {process.returncode}:\n{lines}"
            )


def _tail(descriptor: int, lines: int) -> list[str]:
    """The last lines of a file that another process is still writing."""
    size = os.fstat(descriptor).st_size
    text = os.pread(descriptor, 8192, max(0, size - 8192)).decode(errors="replace")
    return [line for line in text.splitlines() if line.strip()][-lines:]


def _end(process: subprocess.Popen[bytes]) -> None:
    """Stop a process and its children if it is still running after an interruption."""
    if process.poll() is not None:
        return
    os.killpg(process.pid, signal.SIGTERM)
    try:
        process.wait(10)
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def _remove(found: Iterable[Path]) -> None:
    for path in list(found):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)


# -- command line


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command; returns the exit status."""
    parser = argparse.ArgumentParser(prog="testcluster.driver_image")
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    one = commands.add_parser("build", help="build the image; print its OCI archive")
    one.set_defaults(run=lambda _: print(ensure_driver_image()))
    one = commands.add_parser("wheels", help="collect wheels for docker build")
    one.add_argument("--python", default=default_base()[1], metavar="X.Y")
    one.add_argument("--arch", default=_arch(), choices=["x86_64", "aarch64"])
    one.set_defaults(run=_wheels)
    given = parser.parse_args(arguments)
    # An exception, so that the builder is stopped and its folder removed.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        given.run(given)
    except ClusterError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


def _wheels(given: argparse.Namespace) -> None:
    folder = ROOT / "dist" / "wheels"
    collect_wheels(folder, given.python, given.arch, Progress())
    print(f"{folder}: {len(list(folder.glob('*.whl')))} wheels")


if __name__ == "__main__":
    sys.exit(main())

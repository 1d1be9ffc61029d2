"""Collects the wheels that the Dockerfile installs, for a builder without a network."""

from __future__ import annotations

import re
import shutil
import sys
import tempfile
from pathlib import Path

from dra_image.steps import ROOT, BuildFailed, cache, digest, remove, run

LISTS = ("requirements/image.txt", "requirements/build.txt", "requirements/pip.txt")
_GLIBC = range(17, 37)  # minor versions that Debian bookworm's 2.36 can run


def collect_wheels(folder: Path, python: str, arch: str) -> None:
    """Replace the contents of ``folder`` by the wheels of :data:`LISTS`."""
    collected = _dependencies(python, arch)
    remove([folder])
    shutil.copytree(collected, folder)


def default_python() -> str:
    """The Python version of the Dockerfile's default base image."""
    text = (ROOT / "Dockerfile").read_text()
    found = re.search(r"^ARG BASE_IMAGE=\S*python:(\d+\.\d+)", text, re.MULTILINE)
    if not found:
        raise BuildFailed("Dockerfile: its default BASE_IMAGE names no Python version")
    return found[1]


def _dependencies(python: str, arch: str) -> Path:
    """The folder with the wheels in the cache, downloaded if need be."""
    lists = [ROOT / name for name in LISTS]
    key = digest([python, arch, *(file.read_bytes() for file in lists)])
    folder = cache() / "wheels" / f"{python}-{arch}-{key}"
    if folder.exists():
        return folder
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent, prefix=".wheels-") as temporary:
        into = Path(temporary) / "wheels"
        into.mkdir()
        run(
            [
                *(sys.executable, "-m", "pip", "download", "--disable-pip-version-check"),
                *("--progress-bar=off", "--only-binary=:all:", f"--python-version={python}"),
                *(f"--platform=manylinux_2_{minor}_{arch}" for minor in reversed(_GLIBC)),
                *("--require-hashes", f"--dest={into}", *(f"--requirement={f}" for f in lists)),
            ],
            f"wheels: downloading those for Python {python} on {arch}",
        )
        try:
            into.rename(folder)
        except OSError:
            if not folder.exists():  # another run was first
                raise
    return folder

"""Gives tests the container image of driver and operator, as ``make image`` builds it."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from . import packages
from .errors import BuildFailed, Unavailable
from .progress import Progress
from .repository import REPOSITORY

IMAGE = "localhost/dragoman:dev"

#: The Python version of the Debian that :func:`pack_debian` packs.
SUITE_PYTHON = "3.11"
_UNAVAILABLE = 3


def ensure_driver_image() -> Path:
    """The OCI archive of :data:`IMAGE` for the current source, which is built if it is missing."""
    return _tool("build")


def pack_debian(included: Sequence[str], work: Path, suite: str = "") -> Path:
    """A tar archive in ``work`` with a minimal Debian and the packages ``included``.

    By default, ``suite`` is that of the container image.
    """
    options = [f"--suite={suite}"] if suite else []
    return _tool("debian", *options, str(work), *included)


def collect_wheels() -> None:
    """Prepares the checkout for a Docker engine that has no network and our Debian as its base."""
    _tool("wheels", f"--python={SUITE_PYTHON}")


def default_base() -> str:
    """The Dockerfile's default base image."""
    dockerfile = (REPOSITORY / "Dockerfile").read_text()
    return re.findall(r"^ARG BASE_IMAGE=(\S+)", dockerfile, re.MULTILINE)[0]


def _tool(*arguments: str) -> Path:
    """Raises :class:`Unavailable` if this machine cannot build images, or :class:`BuildFailed`."""
    wanted = {name: packages.FOR_EVERYTHING[name] for name in ("debootstrap", "buildah")}
    packages.ensure(wanted, Progress())
    with subprocess.Popen(
        [sys.executable, "-m", "dra_image", *arguments],
        env={**os.environ, "PYTHONPATH": str(REPOSITORY / "tools")},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            said = ""
            for line in process.stderr:
                sys.stderr.write(line)
                said += line
            printed = process.stdout.read()
            process.wait()
        finally:
            process.terminate()
    if process.returncode:
        kind = Unavailable if process.returncode == _UNAVAILABLE else BuildFailed
        raise kind(said.partition("error: ")[2].strip() or said)
    return Path(printed.strip())

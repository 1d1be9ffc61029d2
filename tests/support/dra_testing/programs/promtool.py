"""Finds Prometheus, and the tool that tests rules with its engine."""

import pytest

from testcluster import packages
from testcluster.errors import Unavailable
from testcluster.progress import Progress


def find_promtool(folder):
    return find_program("promtool", folder)


def find_program(name, folder):
    """Debian's package is only unpacked into the folder: installed, it would run a server."""
    if found := packages.program(name):
        return found
    if not packages.program("apt-get"):
        pytest.skip(f"needs the program {name}")
    program = folder / "usr/bin" / name
    try:
        packages.unpack(["prometheus"], folder, Progress())
        if not program.exists():  # Debian 13 has a separate package for promtool
            packages.unpack([name], folder, Progress())
    except Unavailable as reason:
        pytest.skip(f"needs the program {name}: {reason}")
    return str(program)

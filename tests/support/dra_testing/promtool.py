"""Finds the tool that tests rules with the engine of Prometheus."""

import pytest

from testcluster import packages
from testcluster.errors import Unavailable
from testcluster.progress import Progress


def find_promtool(folder):
    if found := packages.program("promtool"):
        return found
    if not packages.program("apt-get"):
        pytest.skip("needs promtool of Prometheus")
    try:
        packages.unpack(["prometheus"], folder, Progress())
    except Unavailable as reason:
        pytest.skip(f"needs promtool of Prometheus: {reason}")
    return str(folder / "usr/bin/promtool")

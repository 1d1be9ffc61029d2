"""Finds the tool that tests rules with the engine of Prometheus."""

import pytest

from testcluster import packages
from testcluster.progress import Progress


def find_promtool(folder):
    if found := packages.program("promtool"):
        return found
    if not packages.program("apt-get"):
        pytest.skip("needs promtool of Prometheus")
    packages.unpack(["prometheus"], folder, Progress())
    return str(folder / "usr/bin/promtool")

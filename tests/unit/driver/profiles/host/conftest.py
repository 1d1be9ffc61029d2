"""Fixtures for tests of the profile ``host``."""

import pytest

from dra_testing.host.host_driver import Host
from dra_testing.host.host_tree import HostTree


@pytest.fixture
def host(tmp_path):
    """A machine without devices."""
    return Host(HostTree(tmp_path), tmp_path / "sets.yaml")

"""Fixtures for tests of the driver as a process."""

import pytest

from dra_sandbox import pytest_plugin
from dra_testing.driver.node_folders import VENDOR, DriverHarness


@pytest.fixture
def harness(short_path):
    """The folders of a node whose API server is unreachable."""
    return DriverHarness(short_path)


@pytest.fixture
def vendor(short_path, control_plane):
    """The folders of a node in a control plane, for the vendor's driver."""
    return DriverHarness(short_path, control_plane.kubeconfig, VENDOR)


@pytest.fixture
def sandbox(request):
    with pytest_plugin.running(request) as sandbox:
        yield sandbox

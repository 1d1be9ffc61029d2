"""Fixtures for tests on a real node. A file that needs another cluster defines its own."""

import pytest

from dra_testing.e2e.namespace import Namespace
from testcluster.driver_image import ensure_driver_image
from testcluster.fixtures import running


@pytest.fixture
def cluster(pytestconfig):
    """A new cluster whose node has the image of the driver. Mark the test ``node``."""
    image = ensure_driver_image()
    with running(pytestconfig, node=True) as cluster:
        cluster.node.import_image(image)
        yield cluster


@pytest.fixture
def team(cluster):
    return Namespace(cluster, "team")

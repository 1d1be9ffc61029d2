"""Fixtures for tests of how the driver prepares claims."""

import pytest

from dra_testing.driver.prepared_claims import Node


@pytest.fixture
def node(short_path, control_plane, start_driver):
    """A node for the vendor's driver, which ``node.start()`` starts."""
    made = Node(short_path, control_plane, start_driver)
    yield made
    made.claims.delete_all()

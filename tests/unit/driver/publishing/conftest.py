"""Fixtures for tests of the publisher in memory."""

import pytest

from dra_testing.driver.publisher_in_memory import PublisherInMemory


@pytest.fixture
def harness():
    return PublisherInMemory()

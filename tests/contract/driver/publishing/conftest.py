"""Fixtures for tests of a driver process that publishes slices."""

import pytest

from dra_testing.driver.publisher_process import PublisherProcess


@pytest.fixture
def harness(control_plane, short_path, start_driver):
    made = PublisherProcess(control_plane, short_path, start_driver)
    yield made
    made.close()

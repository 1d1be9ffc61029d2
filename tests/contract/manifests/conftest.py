"""Fixtures for the tests of the manifests."""

import pytest

from dra_testing.programs.promtool import find_promtool


@pytest.fixture(scope="module")
def promtool(tmp_path_factory):
    """The path of Prometheus' tool that checks and tests rules."""
    return find_promtool(tmp_path_factory.mktemp("promtool"))

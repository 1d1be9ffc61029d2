"""Fixtures for tests of the operator. A file that needs another cluster defines its own."""

import contextlib

import pytest

from dra_testing.operator.faulty_operator import FaultyOperator, control_plane


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    """A control plane on which only the operator evicts. Mark the test ``control_plane``."""
    with control_plane(pytestconfig) as made:
        yield made


@pytest.fixture
def harness(cluster, tmp_path):
    """A namespace, a pool, and an operator behind a proxy that injects faults."""
    with contextlib.closing(FaultyOperator(cluster, tmp_path)) as made:
        yield made

"""Fixtures for tests of a user's kopf handlers beside the operator."""

import contextlib

import pytest

from dra_testing.operator.kopf_replica import HandlersHarness, running_cluster


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with running_cluster(pytestconfig) as made:
        yield made


@pytest.fixture
def harness(cluster, tmp_path):
    with contextlib.closing(HandlersHarness(cluster, tmp_path)) as made:
        yield made

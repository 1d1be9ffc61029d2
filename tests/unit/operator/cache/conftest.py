"""Fixtures for tests of the operator's cache."""

from datetime import UTC, datetime

import pytest

from dra_operator.cache.cluster import ClusterCache
from dra_operator.cache.store import Store
from dra_operator.process.metrics import Metrics
from dra_testing.operator.kopf_simulation import running


@pytest.fixture
def store():
    return Store(ClusterCache(lambda: datetime.now(UTC)), Metrics())


@pytest.fixture
def simulation(tmp_path, monkeypatch):
    """kopf with the operator's handlers, on a server of pods."""
    with running(tmp_path, monkeypatch) as made:
        yield made

"""With the manual's wipes, no exclusive tenant reads another's data or loses its own."""

import logging
import os
from collections import Counter

import pytest
import structlog

from dra_testing.operator.tenant_simulation import History, Unprepare
from dra_testing.plugins.soak import cases

FIRST_SEED = int(os.environ["DRAGOMAN_SEED"])
EVENTS = (
    "tenants of 1",
    "tenants of 2",
    "monitors",
    "forced deletions",
    "late calls",
    "slow wipes",
    "claims used again",
)


@pytest.fixture(autouse=True)
def quiet():
    """Logging would take most of the time."""
    config = structlog.get_config()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    yield
    structlog.configure(**config)


@pytest.mark.soak
def test_no_tenant_leaks_or_loses_data():
    count = Counter()
    for seed in range(FIRST_SEED, FIRST_SEED + cases(12, 100)):
        history = History(seed).run()
        assert not history.problems, f"DRAGOMAN_SEED={seed}"
        count += history.count
    assert [event for event in EVENTS if not count[event]] == []


@pytest.mark.parametrize(
    ("unprepare", "problem"), [(Unprepare.WHEREVER_IT_IS, "loss"), (Unprepare.NOT_AT_ALL, "leak")]
)
def test_the_histories_find_the_fault_of_another_recipe(unprepare, problem):
    problems = (text for seed in range(50) for text in History(seed, unprepare).run().problems)
    assert any(text.startswith(problem) for text in problems)

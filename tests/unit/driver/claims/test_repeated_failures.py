"""Which failures of claims count as repeated."""

import pytest

from dra_core.errors import DeviceAbsent, InvalidClaimParameters
from dra_driver.claims.repeated_failures import RepeatedFailures
from dra_driver.process.metrics import Metrics
from dra_testing.programs.metric_values import values

BUG, ABSENT = OSError(), DeviceAbsent("unplugged")
TYPO = InvalidClaimParameters("unknown kind")


@pytest.mark.parametrize(
    ("operation", "attempts", "repeats"),
    [
        ("prepare", [("a", BUG), ("b", None), ("a", BUG), ("a", BUG)], 2),
        ("prepare", [("a", BUG), ("b", BUG), ("a", None), ("a", BUG)], 0),
        ("prepare", [("a", ABSENT), ("a", ABSENT)], 1),
        ("recover", [("a", ABSENT), ("a", ABSENT)], 0),
        ("recover", [("a", BUG), ("a", BUG)], 1),
        ("prepare", [("a", TYPO), ("a", TYPO), ("a", BUG)], 0),
        ("recover", [("a", TYPO), ("a", TYPO)], 1),
        pytest.param("prepare", [(n, BUG) for n in (*range(2000), 1999, 0)], 1, id="bounded"),
    ],
)
def test_a_failure_counts_if_the_same_claim_failed_before(operation, attempts, repeats):
    metrics = Metrics()
    failures = RepeatedFailures(metrics)
    for claim, error in attempts:
        failures.record(operation, claim, error)
    assert values(metrics, "dra_driver_")[f"claim_repeated_failures_total/{operation}"] == repeats

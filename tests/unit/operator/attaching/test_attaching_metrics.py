"""What the operator's metrics say about attachments. Virtual time."""

from dataclasses import replace

import pytest

from dra_operator.api import AttachProgress
from dra_testing.operator.attaching_simulation import DRIVER, SimulationHarness, device, result


@pytest.fixture
def harness():
    return SimulationHarness()


@pytest.mark.parametrize(
    "series",
    [
        f"attachments/{DRIVER}/failed",
        f"attachments_finished_total/{DRIVER}/attached",
        f"attach_seconds_total/{DRIVER}",
        f"detached_total/{DRIVER}",
        f"oldest_pending_seconds/{DRIVER}",
        f"attachment_lists_total/{DRIVER}/failed",
        "temporary_taints_total/tainted",
        "claim_condition_writes_total/failed/written",
    ],
)
def test_a_series_starts_at_zero_so_that_an_alert_sees_its_first_increase(harness, series):
    assert harness.metrics[series] == 0


def test_each_device_counts_in_its_state(harness):
    harness.fabric.broken = {device("broken-0"), device("broken-1")}
    harness.server.allocate("ready", *(result(f"ready-{number}") for number in range(4)))
    harness.server.allocate("failed", result("broken-0"))
    harness.server.allocate("without failure condition", result("broken-1", failures=()))
    ended = harness.server.allocate("ended", result("stuck"))
    harness.run(5)
    harness.fabric.detach = lambda *_: AttachProgress(False)
    harness.server.deallocate(ended)
    harness.fabric.latency = 100
    harness.server.allocate("pending", *(result(f"slow-{number}") for number in range(3)))
    harness.run(5)
    expected = {"detaching": 1, "failed": 2, "pending": 3, "ready": 4}
    found = {state: harness.metrics[f"attachments/{DRIVER}/{state}"] for state in expected}
    assert found == expected


@pytest.mark.parametrize(
    ("has_timestamp", "seconds"),
    [
        pytest.param(True, 50, id="since the allocation"),
        pytest.param(False, 10, id="without its time, since the restart"),
    ],
)
def test_the_age_of_a_pending_device_survives_a_restart_if_its_claim_has_the_time(
    harness, has_timestamp, seconds
):
    harness.fabric.latency = 100
    stored = harness.server.claims[harness.server.allocate("c", result("gpu-0"))]
    if not has_timestamp:
        stored.claim = replace(stored.claim, allocated_at=None)
    harness.clock.seconds += 40
    harness.restart()
    harness.run(10)
    assert harness.metrics[f"oldest_pending_seconds/{DRIVER}"] == seconds


def test_lists_count_by_their_result(harness):
    harness.fabric.faults.append("lose")
    harness.run(40)
    assert harness.metrics[f"attachment_lists_total/{DRIVER}/failed"] == 1
    assert harness.metrics[f"attachment_lists_total/{DRIVER}/listed"] == 2


def test_a_taint_counts_until_its_rule_is_deleted(harness):
    harness.fabric.broken.add(device("gpu-0"))
    harness.server.allocate("c", result("gpu-0"))
    harness.run(5)
    assert harness.metrics["temporary_taints"] == 1
    harness.run(70)
    assert harness.metrics["temporary_taints"] == 0
    assert harness.metrics["temporary_taints_total/tainted"] == 1

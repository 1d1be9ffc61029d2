"""Fixtures for tests of preparing claims."""

import pytest

from dra_driver.claims import (
    call_priority,
    claim_reads,
    device_statuses,
    operations,
    orphans,
    postponed_checks,
    recovery_loop,
)
from dra_service.process.backoff import Backoff
from dra_testing.driver.claims_in_memory import TICK, ClaimsHarness


@pytest.fixture
def driver(tmp_path, monkeypatch):
    """A running driver without claims, whose background work has hardly a pause."""
    monkeypatch.setattr(recovery_loop, "INTERVAL", TICK)
    monkeypatch.setattr(orphans, "INTERVAL", TICK)
    monkeypatch.setattr(postponed_checks, "INTERVAL", TICK)
    monkeypatch.setattr(call_priority, "_POLL_INTERVAL", TICK)
    monkeypatch.setattr(operations, "_POLL_INTERVAL", TICK)
    monkeypatch.setattr(claim_reads, "_READ_TIMEOUT", 0)
    monkeypatch.setattr(device_statuses, "_BACKOFF", Backoff(TICK, TICK))
    harness = ClaimsHarness(tmp_path)
    harness.start()
    yield harness
    harness.stop()

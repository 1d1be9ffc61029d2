"""The gauge from which DeviceDriverFailing learns that discovery or publishing fails."""

from dra_core.errors import ApiForbidden, ApiUnavailable
from dra_driver.publishing.discovery import DiscoveryResult
from dra_testing.driver.publisher_in_memory import PublisherInMemory, pool
from dra_testing.programs.metric_values import values


def failing(harness):
    found = values(harness.metrics, "dra_driver_last_attempt_failed")
    assert "/health" not in found, "this driver has no health()"
    return {operation for operation in ("pools", "publish") if found[f"/{operation}"]}


def test_a_failed_discovery_counts_until_one_succeeds():
    harness = PublisherInMemory()
    harness.handle(DiscoveryResult(error="no library"))
    harness.now += 86400
    harness.step()
    assert failing(harness) == {"pools"}
    harness.publish(pool("a", "x"))
    assert not failing(harness)


def test_a_failed_write_counts_while_its_retry_waits():
    harness = PublisherInMemory()
    harness.api.faults["a"] = [ApiUnavailable("busy", 20.0), None]
    harness.publish(pool("a", "x"))
    harness.step()
    assert failing(harness) == {"publish"}
    harness.now += 20
    harness.step()
    assert not failing(harness)


def test_one_failing_pool_counts_until_the_driver_drops_it():
    harness = PublisherInMemory()
    harness.api.faults["a"] = [ApiForbidden("no")]
    harness.publish(pool("a", "x"), pool("b", "y"))
    assert failing(harness) == {"publish"}
    harness.publish(pool("b", "y"))
    assert not failing(harness)


def test_a_driver_that_cannot_list_its_slices_fails_to_publish(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(PublisherInMemory, "relist", lambda _: None)
        harness = PublisherInMemory()
    harness.step()
    assert failing(harness) == {"publish"}
    harness.relist()
    harness.step()
    assert not failing(harness)


def test_a_standby_fails_only_once_it_takes_over():
    harness = PublisherInMemory()
    harness.api.faults["a"] = [ApiForbidden("no")]
    harness.publish(pool("a", "x"))
    harness.handle(DiscoveryResult(error="the hardware is locked"))
    harness.holds_lock = False
    harness.step()
    assert not failing(harness)
    harness.holds_lock = True
    harness.step()
    assert failing(harness) == {"pools", "publish"}

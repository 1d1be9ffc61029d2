"""publisher: what it waits for before the first slice, and what wakes its thread."""

import contextlib
import threading
import time

import pytest

from dra_core.errors import ApiUnavailable
from dra_core.model.slices import Nodes
from dra_driver.publishing import rate_limits
from dra_driver.publishing.discovery import SLOW, DiscoveryResult
from dra_driver.publishing.slice_client import Relisted
from dra_driver.publishing.slice_store import Scope
from dra_service.process.backoff import JitteredBackoff
from dra_testing.driver.publisher_in_memory import PublisherInMemory, pool
from testcluster.polling import wait_for


@contextlib.contextmanager
def running(publisher):
    thread = threading.Thread(target=publisher.run, daemon=True)
    thread.start()
    yield
    publisher.stop()
    thread.join(10)
    assert not thread.is_alive()


def test_it_waits_for_the_driver_and_the_kubelet_and_says_so():
    harness = PublisherInMemory()
    harness.start(awaits_registration=True)
    publisher = harness.publisher
    assert harness.step() is None
    assert publisher.last_error == "the driver has not reported its devices yet"
    harness.publish(pool("a", "x"))
    assert "once a kubelet has registered the driver" in publisher.last_error
    assert not harness.api.items


def test_a_registration_a_limit_and_a_withdrawal_wake_its_thread():
    harness = PublisherInMemory()
    harness.start(awaits_registration=True)
    publisher = harness.publisher
    with running(publisher):
        publisher.enqueue(DiscoveryResult((pool("a", "x"),)))
        wait_for("it waits for the kubelet", lambda: "kubelet" in publisher.last_error, 5)
        publisher.registered()
        wait_for("a slice", lambda: harness.api.items and not publisher.last_error, 5)
        publisher.limit_to_devices_in_use(True)
        wait_for("no unused device", lambda: not harness.api.items, 5)
        publisher.limit_to_devices_in_use(False)
        wait_for("a slice again", lambda: harness.api.items, 5)
        publisher.withdraw()
        assert publisher.withdrawn.wait(10)
    assert not harness.api.items


def test_before_the_registration_only_pools_that_have_slices_are_updated(harness):
    harness.publish(pool("old", "x"))
    harness.start(awaits_registration=True)
    harness.publish(pool("old", "x", "y"), pool("new", "z"))
    assert harness.api.names("old") == ["x", "y"]
    assert len(harness.api.items) == 1
    assert "once a kubelet has registered the driver" in harness.publisher.last_error


def test_a_pool_for_all_nodes_is_written_only_after_such_slices_are_listed(harness, monkeypatch):
    """Otherwise its generation would start again beside the slices of the last run."""
    harness.publish(pool("n1/fabric", "x", nodes=Nodes.ALL))
    watched = threading.Event()
    monkeypatch.setattr(harness, "relist", lambda: harness.handle(Relisted(Scope.NODE, ())))
    harness.start(scopes=(Scope.NODE,), watch_shared=watched.set)
    harness.publish(pool("n1", "local"), pool("n1/fabric", "x", "y", nodes=Nodes.ALL))
    assert watched.is_set()
    assert len(harness.api.writes) == 1
    harness.handle(Relisted(Scope.SHARED, harness.api.list(Scope.SHARED).items))
    harness.step()
    assert harness.api.names("n1/fabric") == ["x", "y"]


REPORTS = {
    "valid devices": (DiscoveryResult((pool("a", "x"),)), ""),
    "no devices": (DiscoveryResult(), ""),
    "some invalid devices": (DiscoveryResult((pool("a", "x"), pool("b", "Bad_"))), ""),
    "hardware that the publisher has locked": (DiscoveryResult(error="busy"), ""),
    "a failure after invalid devices": (DiscoveryResult((pool("a", "Bad_"),), error="busy"), ""),
    "only invalid devices": (DiscoveryResult((pool("a", "Bad_"),)), "all devices are rejected"),
    "only an invalid pool": (DiscoveryResult(pool_errors={"a": "not valid"}), "not valid"),
}


@pytest.mark.parametrize(("report", "error"), REPORTS.values(), ids=REPORTS)
def test_a_standby_may_replace_the_publisher_unless_all_its_devices_are_invalid(
    harness, report, error
):
    harness.holds_lock = False
    harness.handle(report)
    assert harness.publisher.standby_error.partition(" (")[0] == error


def test_a_standby_waits_only_for_a_while_for_a_discovery_that_hangs(harness):
    harness.holds_lock = False
    assert harness.publisher.standby_error == "the driver has not reported its devices yet"
    harness.now += SLOW
    assert harness.publisher.standby_error == ""


def test_its_thread_retries_a_failed_write_without_a_message(harness, monkeypatch):
    monkeypatch.setattr(rate_limits, "BACKOFF", JitteredBackoff(0.01, 0.01))
    harness.start(clock=time.monotonic)
    harness.api.faults["a"] = [ApiUnavailable("once"), None]
    harness.handle(DiscoveryResult((pool("a", "x"),)))
    with running(harness.publisher):
        wait_for("a slice", lambda: harness.api.items)

"""publisher: what it waits for before the first slice, and what wakes its thread."""

import contextlib
import threading

from dra_driver.publishing.discovery import DiscoveryResult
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


def test_a_registration_and_a_withdrawal_wake_its_thread():
    harness = PublisherInMemory()
    harness.start(awaits_registration=True)
    publisher = harness.publisher
    with running(publisher):
        publisher.enqueue(DiscoveryResult((pool("a", "x"),)))
        wait_for("it waits for the kubelet", lambda: "kubelet" in publisher.last_error, 5)
        publisher.registered()
        wait_for("a slice", lambda: harness.api.items and not publisher.last_error, 5)
        publisher.withdraw()
        assert publisher.withdrawn.wait(10)
    assert not harness.api.items

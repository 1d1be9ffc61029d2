"""Events expire after an hour, so the publisher renews those that explain missing devices."""

import pytest

from dra_driver.publishing.discovery import DiscoveryResult
from dra_testing.driver.publisher_in_memory import NODE, PublisherInMemory, device, pool

INVALID = {"celsius": 1.5}


def count(harness, start):
    return sum(note.startswith(start) for note in harness.notes)


def wait(harness, minutes):
    harness.now += 60 * minutes
    harness.step()


@pytest.mark.parametrize("reason", ["InvalidPool", "DiscoveryFailed", "PoolNameConflict"])
def test_an_event_is_renewed_until_its_cause_is_gone(reason):
    harness = PublisherInMemory()
    if reason == "InvalidPool":
        harness.publish(pool(NODE, "gpu", "gpu"))
    elif reason == "DiscoveryFailed":
        harness.handle(DiscoveryResult(error="no kernel module"))
        harness.step()
    else:
        harness.api.pools_of_nodes = {"taken": "a slice of n2"}
        harness.publish(pool("taken", "gpu"))
    wait(harness, minutes=29)
    assert count(harness, reason) == 1
    wait(harness, minutes=2)
    assert count(harness, reason) == 2

    harness.publish(pool(NODE, "gpu"))
    wait(harness, minutes=60)
    assert count(harness, reason) == 2


def test_new_events_of_one_pool_do_not_delay_the_renewal_for_another():
    harness = PublisherInMemory()
    steady = pool(NODE, device("steady", attributes=INVALID))
    for name in ("first", "second"):
        harness.publish(steady, pool(f"{NODE}/b", device(name, attributes=INVALID)))
        wait(harness, minutes=20)
    assert sum("'steady'" in note for note in harness.notes) == 2

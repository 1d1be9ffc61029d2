"""Which devices the metric ``dra_driver_devices`` counts as present, withdrawn and vanished."""

from dataclasses import replace

import pytest

from dra_core.errors import ApiForbidden
from dra_core.model.devices import DeviceId
from dra_driver import api
from dra_driver.publishing.discovery import DiscoveryResult
from dra_driver.publishing.retention import PublishedFile
from dra_driver.publishing.usage import CHECK_INTERVAL
from dra_testing.driver.publisher_in_memory import DRIVER, NODE, PublisherInMemory, pool
from dra_testing.programs.metric_values import values


@pytest.fixture
def harness(tmp_path):
    harness = PublisherInMemory(PublishedFile(tmp_path / "published.json", DRIVER, NODE))
    harness.publish(pool("a", "used", "idle"))
    harness.prepared = {"used"}
    return harness


def census(harness):
    """Returns the counts that are not zero, by state."""
    metrics = values(harness.metrics, "dra_driver_")
    states = ("present", "withdrawn", "invalid", "vanished")
    counts = {state: metrics[f"devices/{DRIVER}/{NODE}/{state}"] for state in states}
    return {state: count for state, count in counts.items() if count}


def test_a_device_has_vanished_for_as_long_as_a_claim_has_it(harness):
    harness.publish(pool("a", "idle"))
    assert census(harness) == {"present": 1, "vanished": 1}
    harness.start()
    harness.publish(pool("a", "idle"))
    assert census(harness) == {"present": 1, "vanished": 1}
    harness.prepared = set()
    harness.now += CHECK_INTERVAL
    harness.step()
    assert census(harness) == {"present": 1}


def test_a_device_can_vanish_with_its_pool_and_return(harness):
    harness.publish()
    assert census(harness) == {"vanished": 1}
    harness.publish(pool("a", "used", "idle"))
    assert census(harness) == {"present": 2}


@pytest.mark.parametrize("claim_error", [None, ApiForbidden("no")])
def test_an_idle_device_only_lowers_the_count(harness, claim_error):
    harness.claim_error = claim_error
    harness.publish(pool("a", "used"))
    assert census(harness) == {"present": 1}


@pytest.mark.parametrize(
    "device",
    [
        api.Device("used", taints=(api.DeviceTaint(f"{DRIVER}/unhealthy", "NoExecute"),)),
        api.Device("renamed"),
    ],
    ids=["unhealthy", "renamed"],
)
def test_a_device_that_the_driver_still_returns_is_present(harness, device):
    devices = (device, api.Device("idle"))
    harness.publish(replace(pool("a"), devices=devices, current_name={"used": "renamed"}.get))
    assert census(harness) == {"present": 2}


def test_an_invalid_device_is_neither_present_nor_vanished(harness):
    invalid = api.Device("used", {"version": api.Version("535.104.05")})
    harness.publish(replace(pool("a"), devices=(invalid, api.Device("idle"))))
    assert census(harness) == {"present": 1, "invalid": 1}


def test_a_failed_discovery_changes_nothing(harness):
    harness.handle(DiscoveryResult((pool("a", "used", "idle"),), error="discovery failed"))
    harness.step()
    assert census(harness) == {"present": 2}


def test_a_prepared_device_of_another_publisher_has_not_vanished(harness):
    harness.prepared_results = {"uid": [api.AllocationResult("r", DRIVER, "fabric", "far")]}
    harness.step()
    assert census(harness) == {"present": 2}


def test_an_interface_in_its_pod_is_present(harness):
    harness.start(pod_interfaces=lambda: {DeviceId(DRIVER, "a", "used")})
    harness.publish(pool("a", "idle"))
    assert census(harness) == {"present": 2}


def test_a_driver_that_cannot_prepare_claims_has_withdrawn_its_devices(harness):
    harness.publisher.limit_to_devices_in_use(True)
    harness.step()
    assert census(harness) == {"withdrawn": 2}


def test_an_instance_that_stands_by_counts_nothing(harness):
    harness.publish(pool("a", "idle"))
    harness.holds_lock = False
    harness.step()
    assert census(harness) == {}


def test_a_namesake_in_another_pool_does_not_hide_a_vanished_device(harness):
    harness.prepared = set()
    harness.allocated = {DeviceId(DRIVER, "a", "used")}
    harness.publish(pool("a", "idle"), pool("b", "used"))
    assert census(harness) == {"present": 2, "vanished": 1}

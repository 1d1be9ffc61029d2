"""The metrics from which dashboards and alerts learn what the publisher does."""

from dra_core.errors import ApiInvalid, ApiUnavailable
from dra_core.model.slices import Nodes
from dra_driver.publishing.discovery import DiscoveryResult
from dra_testing.driver.publisher_in_memory import DRIVER, PublisherInMemory, device, pool
from dra_testing.programs.metric_values import values


def metrics(harness):
    return values(harness.metrics, "dra_driver_publisher_")


def test_writes_failures_and_discoveries_are_counted(harness):
    harness.publish(pool("a", device("x", binds_to_node=True)), pool("b"))
    harness.api.faults["a"] = [ApiUnavailable("once"), None]
    harness.publish(pool("a", "x", "y"))
    harness.handle(DiscoveryResult(error="no bus"))
    harness.step()
    expected = {
        "writes_total/dry-run": 1,
        "writes_total/create": 2,
        "writes_total/update": 2,
        "writes_total/delete": 1,
        "failures_total": 1,
        "discoveries_total/done": 2,
        "discoveries_total/failed": 1,
        "pool_devices/a": 2,
        "pool_generation/a": 2,
    }
    found = metrics(harness)
    assert {name: found[name] for name in expected} == expected


def test_devices_that_need_a_missing_feature_are_counted_as_withheld(harness):
    harness.api.dropped = {"bindsToNode"}
    harness.publish(pool("a", device("x", binds_to_node=True), "y"))
    assert metrics(harness)["devices_withheld/a"] == 1
    assert metrics(harness)["features_unavailable"] == 1


def test_a_pool_that_is_withheld_as_a_whole_has_no_published_devices(harness):
    harness.publish(pool("a", "x"))
    harness.api.dropped = {"nodeName"}
    harness.publish(pool("a", device("x", node_name="n2"), nodes=Nodes.EACH_DEVICE))
    assert metrics(harness)["pool_devices/a"] == 0
    assert metrics(harness)["devices_withheld/a"] == 1


def test_a_device_in_use_that_cannot_stay_published_is_counted(harness):
    def reject_x(body):
        for index, found in enumerate(body["spec"].get("devices", ())):
            if found["name"] == "x":
                raise ApiInvalid("denied", causes=[(f"spec.devices[{index}]", "denied")])

    harness.publish(pool("a", "x", "y"))
    harness.prepared = {"x"}
    harness.api.check = reject_x
    harness.publish(pool("a", "y"))
    assert metrics(harness)["devices_rejected/a/retention"] == 1


def test_without_a_node_devices_are_counted_with_an_empty_node_label():
    harness = PublisherInMemory(node=None)
    harness.publish(pool("a", "x", nodes=Nodes.ALL))
    found = values(harness.metrics, "dra_driver_")
    states = ("present", "withdrawn", "invalid", "vanished")
    assert [found[f"devices/{DRIVER}//{state}"] for state in states] == [1, 0, 0, 0]

"""A driver that cannot prepare claims publishes only the devices in use, as they are now."""

import pytest

from dra_core.errors import ApiInvalid
from dra_core.model.devices import DeviceId
from dra_core.model.taints import UNREGISTERED_KEY, DeviceTaint
from dra_driver.publishing.discovery import DiscoveryResult
from dra_testing.driver.publisher_in_memory import DRIVER, PublisherInMemory, device, pool

WITHHELD = {UNREGISTERED_KEY: "NoSchedule"}
HOT = DeviceTaint("example.com/hot", "NoExecute")


@pytest.fixture
def harness():
    made = PublisherInMemory()
    made.publish(pool("a", "used", "free"), pool("b", "idle"))
    made.allocated = {DeviceId(DRIVER, "a", "used")}
    made.publisher.limit_to_devices_in_use(True)
    return made


def taints(harness):
    (item,) = harness.api.items.values()
    devices = item["spec"]["devices"]
    return {d["name"]: {t["key"]: t["effect"] for t in d.get("taints", ())} for d in devices}


def test_taints_and_attributes_follow_the_driver(harness):
    harness.publish(pool("a", device("used", taints=(HOT,)), "free", "new"), pool("b", "idle"))
    assert taints(harness) == {"used": {HOT.key: "NoExecute", **WITHHELD}}
    harness.publish(pool("a", device("used", attributes={"firmware": 2}), "free"))
    assert taints(harness) == {"used": WITHHELD}
    assert harness.api.devices("a")[0]["attributes"] == {"firmware": {"int": 2}}
    assert not harness.notes
    harness.publisher.limit_to_devices_in_use(False)
    harness.step()
    assert taints(harness) == {"used": {}, "free": {}}


def test_the_grace_of_a_removed_device_begins_at_its_removal(harness):
    harness.step()
    harness.now += 600
    harness.publish(pool("a", "free", evict_after=lambda _: 60.0))
    assert taints(harness) == {"used": {f"{DRIVER}/removed": "NoSchedule", **WITHHELD}}
    harness.now += 60
    harness.step()
    (used,) = harness.api.devices("a")
    assert [(taint["key"], taint["effect"]) for taint in used["taints"]] == [
        (f"{DRIVER}/removed", "NoExecute"),
        (f"{DRIVER}/removed", "NoSchedule"),
        *WITHHELD.items(),
    ]


@pytest.mark.parametrize(
    "report", [None, DiscoveryResult(error="no bus"), DiscoveryResult(pool_errors={"a": "invalid"})]
)
def test_free_devices_are_withdrawn_without_a_valid_report(harness, report):
    harness.start()
    harness.publisher.limit_to_devices_in_use(True)
    if report:
        harness.publisher.handle(report)
    harness.step()
    assert taints(harness) == {"used": WITHHELD}


def test_a_device_in_use_stays_in_a_cluster_without_taints(harness):
    harness.api.dropped = {"taints"}
    harness.step()
    assert taints(harness) == {"used": {}}


def test_a_device_that_the_server_rejects_does_not_keep_free_ones_published(harness):
    def reject(body):
        for index, found in enumerate(body["spec"].get("devices", ())):
            if "attributes" in found:
                raise ApiInvalid("denied", causes=[(f"spec.devices[{index}]", "denied")])

    harness.api.check = reject
    harness.publish(pool("a", device("used", attributes={"odd": 1}), "free"))
    assert list(taints(harness)) == ["used"]


def test_claims_are_not_listed_again_and_again(harness):
    for _ in range(20):
        harness.step()
        harness.now += 5
    assert harness.claim_lists <= 3

"""Which of a driver's hardware the other drivers of its node publish."""

from types import SimpleNamespace

import pytest

from dra_core.errors import ApiUnavailable
from dra_driver.publishing import other_drivers
from dra_driver.publishing.other_drivers import OtherDrivers
from dra_driver.publishing.usage import CHECK_INTERVAL
from dra_testing.api.recording_client import RecordingClient
from dra_testing.objects import builders

GPU, NIC, DISK = "0000:1a:00.0", "0000:3b:00.0", "0000:5e:00.0"


def slice_of(vendor, address):
    device = builders.device("card", {"pciBusID": address})
    return builders.resource_slice("n1", device, driver=f"{vendor}.example.com", name=vendor)


class Node(RecordingClient):
    """Has the slices of two vendors, and answers requests for ``claims``."""

    def __init__(self):
        super().__init__()
        self.now = 0.0
        self.claims = []
        self.rediscoveries = []
        self.others = OtherDrivers(self, lambda: self.rediscoveries.append(self.now))
        self.others.replace([slice_of("gpu", GPU), slice_of("nic", NIC)])

    def serve(self, request):
        if request.path.endswith("/resourceclaims"):
            return {"items": self.claims}, 200, None
        return (self.claims[0], 200, None) if self.claims else ({}, 404, None)

    def taken(self):
        """The drivers that have each of the three cards."""
        found = self.others.find((GPU, NIC, DISK))
        return {address: [d.driver for d in devices] for address, devices in found.items()}


@pytest.fixture
def node(monkeypatch):
    node = Node()
    monkeypatch.setattr(other_drivers, "time", SimpleNamespace(monotonic=lambda: node.now))
    assert node.taken() == {GPU: ["gpu.example.com"], NIC: ["nic.example.com"]}
    return node


def test_hardware_that_another_driver_begins_to_publish_is_noticed_at_once(node):
    node.others.update(slice_of("disk", DISK), deleted=False)
    assert node.rediscoveries
    assert node.taken()[DISK] == ["disk.example.com"]


def test_hardware_that_another_driver_gives_up_is_free_at_once(node):
    node.others.update(slice_of("nic", NIC), deleted=True)
    assert node.rediscoveries
    assert list(node.taken()) == [GPU]


def test_slices_without_the_hardware_of_this_driver_change_nothing(node):
    counters_only = builders.resource_slice("n1", name="counters")
    del counters_only["spec"]["devices"]
    node.others.update(counters_only, deleted=False)
    node.others.update(slice_of("fpga", "0000:af:00.0"), deleted=False)
    assert not node.rediscoveries
    assert list(node.taken()) == [GPU, NIC]


def test_a_device_of_a_restarting_driver_stays_taken_while_a_claim_has_it(node):
    claim = builders.claim_of("gpu.example.com/n1/card")
    claim["metadata"]["uid"] = "uid"
    node.claims = [claim]
    node.others.replace([])
    for _ in range(2):
        assert node.taken() == {GPU: ["gpu.example.com"]}
        node.now += CHECK_INTERVAL
    node.claims = []
    node.now += CHECK_INTERVAL
    assert node.taken() == {}


def test_a_vanished_device_stays_taken_while_claims_cannot_be_listed(node):
    node.others.update(slice_of("nic", NIC), deleted=True)
    node.refuse(503)
    assert NIC in node.taken()


def test_no_hardware_counts_as_free_before_the_slices_are_listed(monkeypatch):
    monkeypatch.setattr(other_drivers, "_LIST_TIMEOUT", 0.0)
    others = OtherDrivers(RecordingClient(), lambda: None)
    with pytest.raises(ApiUnavailable, match="not listed yet"):
        others.find((GPU,))
    assert others.find(("neither an address nor a UUID",)) == {}

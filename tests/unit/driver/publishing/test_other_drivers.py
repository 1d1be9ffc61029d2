"""Which of a driver's hardware the other drivers of its node publish."""

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from dra_core.errors import ApiUnavailable, StorageError
from dra_driver.linux import files
from dra_driver.publishing import other_drivers
from dra_driver.publishing.other_drivers import OtherDrivers
from dra_driver.publishing.usage import CHECK_INTERVAL
from dra_testing.api.recording_client import RecordingClient
from dra_testing.objects import builders

GPU, NIC, DISK = "0000:1a:00.0", "0000:3b:00.0", "0000:5e:00.0"
HOUR = 3600


def slice_of(vendor, address):
    device = builders.device("card", {"pciBusID": address})
    return builders.resource_slice("n1", device, driver=f"{vendor}.example.com", name=vendor)


class Node(RecordingClient):
    """Has the slices of two vendors, and answers requests for ``claims``."""

    def __init__(self, file):
        super().__init__()
        self.file = file
        self.now = 0.0
        self.claims = []
        self.rediscoveries = []
        self.start(slice_of("gpu", GPU), slice_of("nic", NIC))

    def start(self, *slices):
        self.others = OtherDrivers(self, lambda: self.rediscoveries.append(self.now), self.file)
        self.others.replace(slices)

    def allocate_gpu(self):
        claim = builders.claim_of("gpu.example.com/n1/card")
        claim["metadata"]["uid"] = "uid"
        self.claims = [claim]

    def after(self, seconds):
        """The cards that are taken after the driver has run for so long."""
        self.taken()
        self.now += seconds
        return list(self.taken())

    def serve(self, request):
        if request.path.endswith("/resourceclaims"):
            return {"items": self.claims}, 200, None
        return (self.claims[0], 200, None) if self.claims else ({}, 404, None)

    def taken(self):
        """The drivers that have each of the three cards."""
        found = self.others.find((GPU, NIC, DISK))
        return {address: [d.driver for d in devices] for address, devices in found.items()}


@pytest.fixture
def node(monkeypatch, tmp_path):
    node = Node(tmp_path / "other-drivers.json")
    monkeypatch.setattr(other_drivers, "time", SimpleNamespace(monotonic=lambda: node.now))
    assert node.taken() == {GPU: ["gpu.example.com"], NIC: ["nic.example.com"]}
    return node


def test_hardware_that_another_driver_begins_to_publish_is_noticed_at_once(node):
    node.others.update(slice_of("disk", DISK), deleted=False)
    assert node.rediscoveries
    assert node.taken()[DISK] == ["disk.example.com"]


def test_hardware_that_another_driver_gives_up_is_free_at_once(node):
    node.others.update(slice_of("nic", "0000:af:00.0"), deleted=False)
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
    node.allocate_gpu()
    node.others.replace([])
    node.after(HOUR)
    for _ in range(2):
        assert node.taken() == {GPU: ["gpu.example.com"]}
        node.now += CHECK_INTERVAL
    node.claims = []
    node.now += CHECK_INTERVAL
    assert node.taken() == {}


def test_a_vanished_device_stays_taken_while_claims_cannot_be_listed(node):
    node.others.update(slice_of("nic", NIC), deleted=True)
    node.refuse(503)
    assert NIC in node.after(HOUR)


def test_no_hardware_counts_as_free_before_the_slices_are_listed(monkeypatch):
    monkeypatch.setattr(other_drivers, "_LIST_TIMEOUT", 0.0)
    others = OtherDrivers(RecordingClient(), lambda: None)
    with pytest.raises(ApiUnavailable, match="not listed yet"):
        others.find((GPU,))
    assert others.find(("neither an address nor a UUID",)) == {}


def test_idle_hardware_is_free_an_hour_after_its_slices_went(node):
    node.now += 2 * HOUR
    node.others.update(slice_of("nic", NIC), deleted=True)
    assert node.after(HOUR - 1) == [GPU, NIC]
    assert not node.requests, "the wait lists no claims"
    assert node.after(1) == [GPU]


def test_the_hour_counts_the_running_time_of_all_starts(node):
    node.others.replace([])
    node.after(HOUR / 2)
    node.now += 24 * HOUR
    node.start()
    assert node.after(HOUR / 2 - 1) == [GPU, NIC]
    assert node.after(1) == []
    node.start()
    assert node.taken() == {}


def test_the_hour_begins_again_if_the_driver_was_back(node):
    node.others.replace([])
    node.after(HOUR - 1)
    node.others.replace([slice_of("gpu", GPU)])
    node.taken()
    node.start()
    assert node.after(HOUR - 1) == [GPU]


def test_an_allocated_device_stays_taken_across_restarts_after_the_hour(node):
    node.allocate_gpu()
    node.start()
    node.after(2 * HOUR)
    node.start()
    assert list(node.taken()) == [GPU]


def test_hardware_that_is_found_late_after_a_reboot_is_still_taken(node):
    node.start()
    assert node.others.find(()) == {}
    node.start()
    assert list(node.taken()) == [GPU, NIC]


def test_a_pool_that_lacks_a_slice_has_given_nothing_up(node):
    with_gpu = slice_of("gpu", GPU)
    other = slice_of("gpu", "0000:af:00.0")
    other["metadata"]["name"] = "second"
    for item in (with_gpu, other):
        item["spec"]["pool"]["resourceSliceCount"] = 2
    node.others.replace([with_gpu, other])
    node.others.update(with_gpu, deleted=True)
    assert GPU in node.taken()


def test_a_driver_that_returns_without_the_hardware_ends_the_wait(node):
    node.start()
    node.taken()
    node.others.update(slice_of("gpu", "0000:af:00.0"), deleted=False)
    assert node.rediscoveries
    assert list(node.taken()) == [NIC]


def test_the_end_of_the_wait_needs_no_rescan(node):
    node.start()
    node.after(HOUR - 10)
    for _ in range(20):
        node.now += 1
        node.others.check()
    assert node.rediscoveries == [HOUR]


def test_the_end_of_the_wait_is_told_and_does_not_change(node):
    def until():
        (device,) = node.others.find((GPU,))[GPU].values()
        return device.awaited_until

    node.start()
    assert abs(until() - datetime.now(UTC) - timedelta(hours=1)) < timedelta(minutes=1)
    assert until() == until()


def test_deleting_the_file_skips_the_wait_but_spares_allocated_devices(node):
    node.allocate_gpu()
    node.start()
    node.taken()

    node.file.unlink()
    node.others.check()

    assert node.rediscoveries
    assert list(node.taken()) == [GPU]
    node.start()
    assert list(node.taken()) == [GPU]


def test_a_file_that_cannot_be_written_skips_no_wait(node, monkeypatch):
    node.file.unlink()
    monkeypatch.setattr(files, "write_atomically", Mock(side_effect=StorageError("full")))
    node.taken()
    node.others.replace([])
    assert node.after(HOUR - 1) == [GPU, NIC]


@pytest.mark.parametrize("text", ["", "[]", '{"version": 2}', '{"version": 1, "devices": [7]}'])
def test_a_damaged_file_is_replaced(node, text):
    node.file.write_text(text)
    node.start(slice_of("gpu", GPU))
    node.taken()
    node.start()
    assert list(node.taken()) == [GPU]


def test_a_file_that_was_lost_before_the_wait_skips_nothing(node):
    node.file.unlink()
    node.others.replace([])
    assert node.after(HOUR - 1) == [GPU, NIC]

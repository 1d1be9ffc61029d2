"""The test for a late ``unprepare`` in docs/build/claims.md tells the safe wipe from the others."""

import json
from pathlib import Path

import pytest

from dra_driver import api, testing
from dra_testing.sample_drivers.network_disks import Disks
from dra_testing.sample_drivers.partition_drivers import from_manual


class Array:
    """A storage system. A node has a connection to a disk only while the disk is attached to it."""

    def __init__(self):
        self.node_of = {}
        self.data = {}

    def attach(self, disk, node):
        self.node_of[disk] = node

    def detach(self, disk):
        del self.node_of[disk]
        self.wipe(disk)

    def wipe(self, disk):
        self.data[disk] = ""

    def wipe_through_connection(self, disk, node):
        if self.node_of.get(disk) != node:
            raise ConnectionError(disk)
        self.wipe(disk)

    def write(self, disk, data):
        self.data[disk] = data

    def read(self, disk):
        return self.data[disk]


class AsksTheArray(Disks):
    array: Array

    def prepare(self, claim, results):
        exclusive = [r.device for r in results if not r.admin_access and not r.share_id]
        api.write_file(self.context.plugin_dir / claim.uid, json.dumps(exclusive).encode())
        return super().prepare(claim, results)

    def unprepare(self, claim):
        record = self.context.plugin_dir / claim.uid
        if record.exists():
            for disk in json.loads(record.read_text()):
                self.wipe(disk)
            record.unlink()

    def wipe(self, disk):
        self.array.wipe(disk)


class UsesItsConnection(AsksTheArray):
    def wipe(self, disk):
        try:
            self.array.wipe_through_connection(disk, self.context.node_name)
        except ConnectionError:
            return  # the disk has left the node, and detach has wiped it


class FailsWithoutConnection(AsksTheArray):
    def wipe(self, disk):
        self.array.wipe_through_connection(disk, self.context.node_name)


@pytest.fixture
def array(monkeypatch):
    monkeypatch.setattr(AsksTheArray, "array", Array(), raising=False)
    return AsksTheArray.array


@pytest.fixture
def run_test_of_the_page(array, tmp_path):
    def run(driver):
        name = "test_a_late_unprepare_leaves_the_next_tenant_alone"
        from_manual(name, Path=Path, testing=testing, array=array, DiskDriver=driver)(tmp_path)

    return run


def test_a_wipe_through_the_connection_passes(run_test_of_the_page):
    run_test_of_the_page(UsesItsConnection)


def test_that_wipe_works_while_the_disk_is_attached(array, tmp_path):
    node = testing.Node(UsesItsConnection, tmp_path)
    array.attach("disk-0", "node-1")
    claim = node.claim("disk-0", pool="array")
    node.prepare(claim)
    array.write("disk-0", "secret")
    node.unprepare(claim)
    assert array.read("disk-0") == ""


def test_a_wipe_by_the_array_fails(run_test_of_the_page, array):
    with pytest.raises(AssertionError):
        run_test_of_the_page(AsksTheArray)
    assert array.read("disk-0") == ""


def test_an_error_for_a_disk_that_has_left_fails(run_test_of_the_page):
    with pytest.raises(ConnectionError):
        run_test_of_the_page(FailsWithoutConnection)

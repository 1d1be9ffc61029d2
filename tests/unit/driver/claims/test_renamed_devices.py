"""Whether a claim for a device's former name excludes a claim for its current name."""

import pytest

from dra_core.model.devices import Device, DeviceId
from dra_core.model.slices import Pool
from dra_driver.claims.node_hardware import NodeHardware


@pytest.mark.parametrize(
    ("name", "is_shared", "is_excluded"),
    [("new", False, True), ("new", True, False), ("other", False, False)],
)
def test_a_former_name_excludes_only_its_own_exclusive_device(
    tmp_path, name, is_shared, is_excluded
):
    devices = (Device(name="new", allow_multiple_allocations=is_shared), Device(name="other"))
    hardware = NodeHardware(tmp_path)
    hardware.set_pools([Pool(name="node", devices=devices, current_name={"old": "new"}.get)])
    former = DeviceId("gpu.example.com", "node", "old")
    wanted = DeviceId("gpu.example.com", "node", name)
    assert hardware.is_same(wanted, former) == is_excluded


@pytest.mark.parametrize(
    ("held", "wanted", "is_excluded"),
    [("copy-0", "gpu", True), ("gpu", "copy-0", True), ("copy-0", "copy-1", False)],
)
def test_the_copies_of_a_fallback_exclude_their_device_but_not_each_other(
    tmp_path, held, wanted, is_excluded
):
    copies = [Device(name="copy-0"), Device(name="copy-1")]
    fallbacks = {"DRADeviceBindingConditions": lambda _: copies}
    devices = (Device(name="gpu", binds_to_node=True),)
    hardware = NodeHardware(tmp_path)
    hardware.set_pools([Pool(name="node", devices=devices, fallbacks=fallbacks)])
    first, second = (DeviceId("gpu.example.com", "node", name) for name in (wanted, held))
    assert hardware.is_same(first, second) == is_excluded

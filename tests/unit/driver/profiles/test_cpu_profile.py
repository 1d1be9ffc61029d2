"""Profile cpu: NUMA nodes as shared devices."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from dra_core import wire
from dra_core.errors import PreparationFailed, UnknownDevice
from dra_core.model.claims import AllocationResult
from dra_core.names import DeviceName, DriverName, NodeName, PoolName
from dra_core.quantity import Quantity
from dra_driver import api
from dra_driver.profiles.cpu import CpuProfile
from dra_driver.publishing.rules.pool_validator import PoolValidator


def profile(**options: str) -> CpuProfile:
    known = {option.name: option.default for option in CpuProfile.OPTIONS} | options
    context = api.Context(
        DriverName("cpu.example.com"), NodeName("n1"), Path("/plugin"), lambda: known
    )
    return CpuProfile(context)


def result(device: str, **amounts: str) -> AllocationResult:
    consumed = {k: Quantity.parse(v) for k, v in amounts.items()}
    return AllocationResult(
        "cpu",
        DriverName("cpu.example.com"),
        PoolName("n1"),
        DeviceName(device),
        consumed_capacity=consumed,
    )


def prepared(made: CpuProfile, *results: AllocationResult) -> list[Any]:
    claim = wire.claim_from_json(
        {"metadata": {"name": "c", "namespace": "d", "uid": "u"}, "spec": {"devices": {}}}
    )
    return [edits.env for edits in made.prepare(claim, results)]


@pytest.mark.parametrize(
    ("devices", "mapping"),
    [
        ("numa", {"capacityKey": "cpus", "capacityMultiplier": "100m"}),
        ("cpu", {"deviceMultiplier": "100m"}),
    ],
)
def test_the_multiplier_is_in_the_published_mapping(devices, mapping) -> None:
    (pool,) = profile(topology="1x2", multiplier="100m", devices=devices).pools()
    published = wire.device_to_json(pool.devices[0])
    assert published["nodeAllocatableResources"] == {"cpu": {"mapping": mapping}}


def test_a_device_for_each_node() -> None:
    (pool,) = profile(topology="2x8").pools()
    assert pool.name == "n1"
    assert wire.device_to_json(pool.devices[1]) == {
        "name": "numa-1",
        "attributes": {"resource.kubernetes.io/numaNode": {"int": 1}, "socket": {"int": 1}},
        "capacity": {
            "cpus": {
                "value": "8",
                "requestPolicy": {
                    "default": "1",
                    "validRange": {"min": "1", "max": "8", "step": "1"},
                },
            }
        },
        "allowMultipleAllocations": True,
        "nodeAllocatableResources": {
            "cpu": {"mapping": {"capacityKey": "cpus", "capacityMultiplier": "1"}}
        },
    }


@pytest.mark.parametrize("topology", ["1x1", "2x1", "1x2", "2x8", "8x128"])
def test_its_devices_are_valid(topology: str) -> None:
    (pool,) = profile(topology=topology).pools()
    found = PoolValidator(DriverName("cpu.example.com"), NodeName("n1")).validate(pool)
    assert found.rejected == {}


def test_the_topology_is_that_of_the_machine(tmp_path: Path) -> None:
    online = tmp_path / "devices" / "system" / "cpu" / "online"
    online.parent.mkdir(parents=True)
    online.write_text("0-3\n")
    (pool,) = profile(sysfs=str(tmp_path)).pools()
    (device,) = pool.devices
    assert (device.name, str(device.capacity["cpus"].value)) == ("numa-0", "4")
    assert "socket" not in device.attributes


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [("1", None), ("01", "pci0000:00"), ("001", ("pci0000:00", "pci0000:10"))],
)
def test_the_pcie_roots_are_those_of_the_numa_node(tmp_path, nodes, expected):
    """``nodes`` has the NUMA node of the device below each root."""
    online = tmp_path / "devices" / "system" / "cpu" / "online"
    online.parent.mkdir(parents=True)
    online.write_text("0-3\n")
    (tmp_path / "bus/pci/devices").mkdir(parents=True)
    for number, node in enumerate(nodes):
        folder = tmp_path / f"devices/pci0000:{number}0/0000:{number}0:01.0"
        folder.mkdir(parents=True)
        (folder / "numa_node").write_text(f"{node}\n")
        (tmp_path / "bus/pci/devices" / folder.name).symlink_to(folder)
    (pool,) = profile(sysfs=str(tmp_path), pcie="yes").pools()
    assert pool.devices[0].attributes.get("resource.kubernetes.io/pcieRoot") == expected


@pytest.mark.parametrize(("cpus", "has_range"), [(1, False), (2, True)])
def test_a_claim_can_ask_for_each_whole_number_of_cpus(cpus, has_range):
    (pool,) = profile(topology=f"1x{cpus}").pools()
    policy = wire.device_to_json(pool.devices[0])["capacity"]["cpus"]["requestPolicy"]
    assert ("validRange" in policy, "validValues" in policy) == (has_range, not has_range)


def test_no_cpu_at_all_is_a_failed_discovery(tmp_path: Path) -> None:
    with pytest.raises(PreparationFailed, match="check that sysfs is mounted there"):
        profile(sysfs=str(tmp_path)).pools()


def test_containers_get_the_number_of_cpus() -> None:
    made = profile(topology="2x8")
    found = prepared(made, result("numa-1", cpus="2"), result("numa-0"))
    assert found == [{"DRA_CPUS_NUMA_1": "2"}, {"DRA_CPUS_NUMA_0": "8"}]


@pytest.mark.parametrize("devices", ["numa", "cpu"])
def test_a_claim_is_prepared_whichever_kind_of_device_is_published_by_now(devices) -> None:
    found = prepared(profile(topology="2x2", devices=devices), result("cpu-3"), result("numa-0"))
    assert found == [{"DRA_CPU_3": "1"}, {"DRA_CPUS_NUMA_0": "2"}]


def test_a_simulated_topology_has_a_pcie_root_for_each_numa_node(tmp_path: Path) -> None:
    (pool,) = profile(topology="2x2", pcie="yes", sysfs=str(tmp_path)).pools()
    first, second = (d.attributes["resource.kubernetes.io/pcieRoot"] for d in pool.devices)
    assert first != second


def test_an_unknown_device_is_named() -> None:
    with pytest.raises(UnknownDevice, match=r"no device 'numa-7' \(devices: numa-0"):
        prepared(profile(topology="1x2"), result("numa-7"))


@pytest.mark.parametrize(
    ("option", "value"), [("topology", "2"), ("topology", "0x1"), ("sysfs", "sys")]
)
def test_invalid_options(option: str, value: str) -> None:
    check = {o.name: o.check for o in CpuProfile.OPTIONS}[option]
    with pytest.raises(ValueError, match="expected"):
        check(value)

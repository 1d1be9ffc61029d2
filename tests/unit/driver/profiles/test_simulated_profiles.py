"""The options of the profiles with simulated devices."""

import uuid

import pytest

from dra_core import wire
from dra_driver import api
from dra_driver.profiles.cpu import CpuProfile
from dra_driver.profiles.gpu import GpuProfile
from dra_driver.profiles.net import NetProfile
from dra_driver.publishing.rules.pool_validator import PoolValidator


def make(profile, folder, **options):
    known = {option.name: option.default for option in profile.OPTIONS} | options
    return profile(api.Context(profile.DRIVER_NAME, "n1", folder, lambda: known))


@pytest.mark.parametrize("memory", ["80Gi", "1Gi", "1500Mi", "40G"])
@pytest.mark.parametrize("partitions", ["0", "1", "3", "16"])
def test_all_layouts_of_gpus_are_valid(tmp_path, memory, partitions):
    options = {"shared": "yes", "numa": "3", "ring": "yes", "pod-overhead": "cpu=1m", "count": "2"}
    (pool,) = make(GpuProfile, tmp_path, memory=memory, partitions=partitions, **options).pools()
    assert not PoolValidator("gpu.example.com", "n1").validate(pool).rejected


def test_changed_options_hold_from_the_next_pools_on(tmp_path):
    options = {option.name: option.default for option in GpuProfile.OPTIONS}
    gpus = GpuProfile(api.Context(GpuProfile.DRIVER_NAME, "n1", tmp_path, lambda: options))
    options |= {"count": "1", "failed": "0"}
    (device,) = gpus.pools()[0].devices
    assert device.attributes["uuid"] == f"GPU-{uuid.uuid5(uuid.NAMESPACE_DNS, 'gpu-0.n1')}"
    assert {name: health.state for name, health in gpus.health().items()} == {"gpu-0": "Unhealthy"}


def test_a_misspelt_effect_of_faults_is_refused(tmp_path):
    with pytest.raises(ValueError, match="expected NoSchedule, NoExecute, None, or nothing"):
        make(GpuProfile, tmp_path, **{"fault-effect": "noexecute"})


def test_a_gpu_fails_with_its_partitions(tmp_path):
    gpus = make(GpuProfile, tmp_path, partitions="2", failed="1", count="2")
    health = gpus.health()
    failed = [d.name for d in gpus.pools()[0].devices if health[d.name].state == "Unhealthy"]
    assert failed == ["gpu-1-partition-0", "gpu-1-partition-1", "gpu-1-full"]


def test_cpus_have_the_pcie_roots_of_their_numa_node(tmp_path):
    files = {"online": "0-1", "node0/cpulist": "0", "node1/cpulist": "1"}
    for name, text in files.items():
        api.write_file(tmp_path / "devices/system/node" / name, text.encode())
    (tmp_path / "bus/pci/devices").mkdir(parents=True)
    for bus, node in ("00", b"0"), ("40", b"1"), ("80", b"1"):
        device = tmp_path / f"devices/pci0000:{bus}/0000:{bus}:01.0"
        api.write_file(device / "numa_node", node)
        (tmp_path / "bus/pci/devices" / device.name).symlink_to(device)
    (pool,) = make(CpuProfile, tmp_path, sysfs=str(tmp_path), pcie="yes").pools()
    roots = [device.attributes["resource.kubernetes.io/pcieRoot"] for device in pool.devices]
    assert roots == ["pci0000:00", ("pci0000:40", "pci0000:80")]


@pytest.mark.parametrize(
    ("profile", "device", "capacity", "expected"),
    [
        (
            GpuProfile,
            "gpu-0-partition-1",
            "memory",
            {
                "GPU_DEVICE_GPU_0_PARTITION_1_RESOURCE_CLAIM": "u",
                "GPU_DEVICE_0_PARTITION_1": "gpu-0-partition-1",
                "GPU_DEVICE_0_PARTITION_1_SHARING_STRATEGY": "TimeSlicing",
                "GPU_DEVICE_0_PARTITION_1_TIMESLICE_INTERVAL": "Default",
                "GPU_DEVICE_0_PARTITION_1_MEMORY": "2k",
            },
        ),
        (
            NetProfile,
            "nic-1",
            "egressBandwidth",
            {"NET_DEVICE_NIC_1_RESOURCE_CLAIM": "u", "NET_DEVICE_1_EGRESS_RATE": "2000"},
        ),
        (
            CpuProfile,
            "numa-0",
            "cpu.example.com/cpus",
            {
                "CPU_DEVICE_NUMA_0_RESOURCE_CLAIM": "u",
                "CPU_DEVICE_0": "numa-0",
                "CPU_DEVICE_0_CONSUMED_CPU": "2k",
            },
        ),
    ],
)
def test_the_variables_of_the_example_driver(tmp_path, profile, device, capacity, expected):
    claim = wire.claim_from_json({"metadata": {"name": "c", "uid": "u"}, "spec": {"devices": {}}})
    consumed = {capacity: api.Quantity("2k")}
    result = api.AllocationResult(
        "r", profile.DRIVER_NAME, "n1", device, consumed_capacity=consumed
    )
    made = make(profile, tmp_path, variables="example-driver", topology="1x4", partitions="2")
    (item,) = made.prepare(claim, [result])
    assert getattr(item, "edits", item).env == expected | {
        "KUBERNETES_NODE_NAME": "n1",
        "DRA_RESOURCE_DRIVER_NAME": profile.DRIVER_NAME,
        "DRA_ADMIN_ACCESS": "false",
    }


def shares(profile, tmp_path, device, capacity, *amounts, admin=False):
    claim = wire.claim_from_json({"metadata": {"name": "c", "uid": "u"}, "spec": {"devices": {}}})
    results = [
        api.AllocationResult(
            request,
            profile.DRIVER_NAME,
            "n1",
            device,
            admin_access=admin and request == "b-2",
            share_id=request,
            consumed_capacity={capacity: api.Quantity(amount)},
        )
        for request, amount in zip(("a", "b-2"), amounts, strict=True)
    ]
    return make(profile, tmp_path, topology="1x4").prepare(claim, results)


@pytest.mark.parametrize("admin", [False, True])
@pytest.mark.parametrize(
    ("profile", "device", "capacity", "name"),
    [
        (CpuProfile, "numa-0", "cpus", "DRA_CPUS_NUMA_0"),
        (NetProfile, "nic-0", "egressBandwidth", "NET_DEVICE_0_EGRESS_RATE"),
        (GpuProfile, "gpu-0", "compute", "GPU_DEVICE_0_COMPUTE"),
    ],
)
def test_two_shares_give_their_sum_and_each_its_own(
    tmp_path, *, profile, device, capacity, name, admin
):
    items = shares(profile, tmp_path, device, capacity, "1", "2", admin=admin)
    a, b = ({k: v for k, v in getattr(i, "edits", i).env.items() if name in k} for i in items)
    total = "1" if admin else "3"  # admin access takes nothing
    assert a == {name: total, f"{name}_FOR_A": "1"}
    assert b == {name: total, f"{name}_FOR_B_2": "2"}


def test_two_shares_of_a_card_are_two_interfaces(tmp_path):
    items = shares(NetProfile, tmp_path, "nic-0", "egressBandwidth", "1", "1")
    assert [item.network.interface_name for item in items] == ["net0", "net0-1"]


def test_only_a_seed_changes_the_uuids_of_gpus(tmp_path):
    def first_uuid(driver, seed):
        options = {option.name: option.default for option in GpuProfile.OPTIONS} | seed
        (pool,) = GpuProfile(api.Context(driver, "node-2", tmp_path, lambda: options)).pools()
        return pool.devices[0].attributes["uuid"]

    released = "GPU-4ef6deab-5a62-507e-afe4-d59b31edc50f"
    assert first_uuid("gpu.example.com", {}) == released
    assert first_uuid("other.example.com", {}) == released
    assert first_uuid("other.example.com", {"uuid-seed": "other"}) != released

"""Profile host withholds a disk that the node has mounted, and disturbs no pod that has one."""

import json
import uuid

import pytest

from dra_core.errors import DraError, PreparationFailed
from dra_testing.host.host_driver import Host
from dra_testing.host.host_node import Node
from dra_testing.host.host_tree import USB, HostTree
from dra_testing.programs.command_line import dra

VIRTUAL = "/devices/virtual/block"
STICK = f"{USB}/1-2/1-2:1.0/host0/target0:0:0/0:0:0:0"
NO_DEFAULTS = dict.fromkeys(("fuse", "tun", "kvm", "render"))


def add_controller(tree, slot, number):
    function = f"/devices/pci0000:00/0000:00:{slot}.0"
    tree.device(function, {"vendor": "0x144d", "device": "0xa808", "numa_node": "-1"}, "nvme")
    controller = f"{function}/nvme/nvme{number}"
    tree.node(controller, f"nvme{number}", 240, number, "nvme")
    return controller


def add_disks(tree, system=0, data=1):
    """Two NVMe disks, a USB disk and two loop devices. The system disk is in slot 04."""
    for slot, number in (("04", system), ("05", data)):
        controller = add_controller(tree, slot, number)
        tree.disk(f"{controller}/nvme{number}n1", 259, 8 * number, partitions=2)
        tree.device(f"{controller}/nvme{number}n1", {"wwid": f"eui.{slot}"})
        tree.node(f"{controller}/ng{number}n1", f"ng{number}n1", 241, number, "nvme-generic")
    tree.usb("1-2", "0781:5581", {}, serial="4C530001")
    tree.disk(f"{STICK}/block/sda", 8, 0, partitions=1)
    tree.node(f"{STICK}/scsi_generic/sg0", "sg0", 21, 0, "scsi_generic")
    tree.link("disk/by-id/usb-stick", "sda")
    for number in range(2):
        tree.disk(f"{VIRTUAL}/loop{number}", 7, number)


@pytest.fixture
def tree(tmp_path):
    made = HostTree(tmp_path / "machine")
    add_disks(made)
    return made


def host_with(tree, device_set):
    content = {"sets": NO_DEFAULTS}
    if "groups" in device_set:
        content["devices"] = [{"name": "s", **device_set}]
    else:
        content["sets"] = NO_DEFAULTS | {"s": device_set}
    config = tree.root.with_name("sets.yaml")
    config.write_text(json.dumps(content))
    return Host(tree, config)


def group(*paths, count=1, **settings):
    """A set in the format of generic-device-plugin."""
    return {"groups": [{"count": count, "paths": [{"path": p, **settings} for p in paths]}]}


WITHHELD = {
    "partition": ({"nodes": ["/dev/nvme0n1p1"]}, "nvme0n1p1"),
    "disk of the partition": ({"nodes": ["/dev/nvme0n1"]}, "nvme0n1p1"),
    "partition of a disk that is mounted whole": ({"nodes": ["/dev/nvme0n1p2"]}, "nvme0n1"),
    "shared disk": ({"nodes": ["/dev/nvme0n1"], "shares": 4}, "nvme0n1p1"),
    "NVMe controller": ({"nodes": ["/dev/nvme0"]}, "nvme0n1p1"),
    "generic NVMe file": ({"nodes": ["/dev/ng0n1"]}, "nvme0n1p1"),
    "generic SCSI file": ({"nodes": ["/dev/sg0"]}, "sda1"),
    "PCI function": ({"pci": [{"address": "0000:00:04.0"}]}, "nvme0n1p1"),
    "USB device": ({"usb": [{"vendor": "0781"}]}, "sda1"),
    "raw USB file": ({"usb": [{"vendor": "0781"}], "give": ["usb"]}, "sda1"),
    "link": ({"nodes": ["/dev/disk/by-id/usb-stick"]}, "sda1"),
    "exact paths together": ({"together": ["/dev/loop0", "/dev/loop1"]}, "loop1"),
    "plugin's group": (group("/dev/nvme1n1", "/dev/nvme0n1"), "nvme0n1p1"),
    "wildcard in together": ({"together": ["/dev/nvme[0]n1"]}, "nvme0n1p1"),
    "with": ({"nodes": ["/dev/loop0"], "with": ["/dev/sda"]}, "sda1"),
    "optional": ({"nodes": ["/dev/loop0"], "optional": ["/dev/sda"]}, "sda1"),
    "disk beside a loop pool": ({"together": ["/dev/loop*", "/dev/sd?"], "shares": 4}, "sda1"),
    "directory with nothing else": ({"nodes": ["/dev/disk/by-id"]}, "sda1"),
}


@pytest.mark.parametrize("case", WITHHELD)
def test_a_device_is_withheld_while_its_disk_is_mounted(tree, case):
    device_set, disk = WITHHELD[case]
    host = host_with(tree, device_set)
    (name,) = host.names()

    mount = tree.mount(disk)

    assert host.names() == []
    problem = host.pool().problems[f"device {name}"]
    assert problem.startswith("withheld, because /dev/")
    assert f"mounted from {disk}; unmount it" in problem
    mount.rmdir()
    assert host.names() == [name]


@pytest.mark.parametrize("file_system", ["ext4", "xfs", "f2fs", "btrfs"])
def test_empty_disks_and_spare_partitions_stay(tree, file_system):
    tree.mount("nvme0n1p1", file_system)
    nodes = host_with(tree, {"nodes": ["/dev/nvme*n1p*"]}).nodes()
    assert list(nodes.values()) == [["/dev/nvme0n1p2"], ["/dev/nvme1n1p1"], ["/dev/nvme1n1p2"]]


def test_a_mount_is_found_through_raid_and_lvm(tree):
    tree.disk(f"{VIRTUAL}/md0", 9, 0, partitions=1)
    tree.hold("nvme0n1", "md0")
    for number in range(2):
        tree.disk(f"{VIRTUAL}/dm-{number}", 252, number)
        tree.hold("md0p1", f"dm-{number}")
    tree.mount("dm-0")
    host = host_with(tree, {"nodes": ["/dev/nvme*n1", "/dev/md0", "/dev/dm-*"]})
    assert list(host.nodes().values()) == [["/dev/nvme1n1"], ["/dev/dm-1"]]


def test_the_controller_of_a_multipath_disk_is_withheld(tree):
    controller = add_controller(tree, "06", 2)
    tree.device(f"{controller}/nvme2c2n1", {"hidden": "1"})
    tree.disk("/devices/virtual/nvme-subsystem/nvme-subsys2/nvme2n1", 259, 16, partitions=1)
    host = host_with(tree, {"pci": [{"address": "0000:00:06.0"}]})
    assert host.names() == ["s-0000-00-06-0"]
    tree.mount("nvme2n1p1")
    assert host.names() == []


def test_a_path_that_is_the_system_disk_after_a_reboot_is_withheld(tree):
    tree.mount("nvme0n1p1")
    host = host_with(tree, {"nodes": ["/dev/nvme1n1"]})
    assert len(host.names()) == 1
    tree.boot()
    add_disks(tree, system=1, data=0)
    tree.mount("nvme1n1p1")
    host.start_driver()
    assert host.names() == []


OFFERED_WITH_WARNING = {
    "pool of loop devices": ({"together": ["/dev/loop*"], "shares": 4}, "loop0"),
    "listed loop devices": ({"together": ["/dev/loop0", "/dev/loop1"], "shares": 4}, "loop0"),
    "plugin's loop devices": (group("/dev/loop0", "/dev/loop1", count=4), "loop0"),
}


@pytest.mark.parametrize("case", OFFERED_WITH_WARNING)
def test_a_shared_pool_of_loop_devices_is_offered_with_a_warning(tree, case):
    device_set, disk = OFFERED_WITH_WARNING[case]
    tree.mount(disk)
    host = host_with(tree, device_set)
    (name,) = host.names()
    assert f"mounted from {disk}, so pods can overwrite" in host.pool().problems[f"device {name}"]
    assert host.prepared(name).device_nodes


@pytest.mark.parametrize(
    ("pattern", "offered"),
    [
        pytest.param("/dev/loop*", ["s"], id="in a pool"),
        pytest.param("/dev/loop2*", [], id="the only loop device"),
    ],
)
def test_a_mounted_partition_of_a_loop_device_leaves_its_pool_offered(tree, pattern, offered):
    tree.disk(f"{VIRTUAL}/loop2", 7, 16, partitions=1)
    tree.mount("loop2p1")
    assert host_with(tree, {"together": [pattern], "shares": 4}).names() == offered


@pytest.mark.parametrize("case", [case for case in WITHHELD if "plugin" not in case])
def test_a_set_can_allow_disks_in_use(tree, case):
    device_set, disk = WITHHELD[case]
    host = host_with(tree, device_set | {"allowDisksInUse": True})
    unmounted = host.nodes()
    tree.mount(disk)
    assert host.nodes() == unmounted
    assert not host.pool().problems


SWAPS = "Filename\tType\tSize\tUsed\tPriority\n{}\t{}\t1024\t0\t-2\n"
IN_PROC = {
    "swap": ("swaps", SWAPS.format("/dev/sda1", "partition"), True),
    "swap, seen from a container": ("swaps", SWAPS.format("/sda1", "partition"), True),
    "swap on another disk": ("swaps", SWAPS.format("/dev/sda11", "partition"), False),
    "a swap file of that name": ("swaps", SWAPS.format("/sda1", "file"), False),
    "an external journal": ("fs/jbd2/sda1", "", True),
    "the journal of another disk": ("fs/jbd2/sda11", "", False),
}


@pytest.mark.parametrize("case", IN_PROC)
def test_a_disk_with_swap_or_a_journal_is_withheld(tree, case):
    name, content, is_withheld = IN_PROC[case]
    host = host_with(tree, {"nodes": ["/dev/sda"]})
    (tree.proc / name).write_text(content)
    assert (host.names() == []) is is_withheld


def test_a_read_only_file_is_offered_without_a_warning(tree):
    tree.mount("sda1")
    host = host_with(tree, group("/dev/sda", permissions="r"))
    assert list(host.nodes().values()) == [["/dev/sda"]]
    assert not host.pool().problems


def test_a_disk_that_was_mounted_since_the_last_scan_is_not_prepared(tree):
    host = host_with(tree, {"nodes": ["/dev/loop0"]})
    assert host.names() == ["s"]
    tree.mount("loop0")
    with pytest.raises(PreparationFailed, match="/dev/loop0 leads to a file system that is mount"):
        host.prepared("s")


def test_dra_host_list_says_why_a_disk_is_missing(tree, monkeypatch):
    monkeypatch.setattr("dra_cli.commands.host.Machine", lambda *_: tree.machine)
    tree.mount("nvme0n1p1")
    config = host_with(tree, {"nodes": ["/dev/nvme*n1"]}).config
    result = dra("host", "list", "-f", config, "--plugin-dir", config.parent)
    assert result.status == 0
    assert "/dev/nvme1n1" in result.out
    assert "/dev/nvme0n1" not in result.out
    assert "withheld, because /dev/nvme0n1 leads to a file system" in result.err


def node_with_disks(folder, sets):
    node = Node(folder, sets, capture="")
    add_disks(node.kernel)
    node.see()
    return node


MEANWHILE = {
    "nothing": lambda node: node.see(60),
    "driver restarts": lambda node: node.start_driver(),
}


@pytest.mark.parametrize("meanwhile", MEANWHILE)
def test_a_disk_that_its_own_pod_has_mounted_stays(tmp_path, meanwhile):
    node = node_with_disks(tmp_path, {"s": {"nodes": ["/dev/loop0"], "shares": 2}})
    node.run("a", "s", shareID=str(uuid.uuid4()))
    node.kernel.mount("loop0")

    MEANWHILE[meanwhile](node)

    assert node.taints() == {"s": ""}
    assert not node.pool.problems
    assert not node.controller.preparer.outdated()
    assert node.paths("a") == ["/dev/loop0"]
    assert node.run("b", "s", shareID=str(uuid.uuid4())) == ["/dev/loop0"]


def test_a_pod_may_mount_a_partition_that_it_has_just_made(tmp_path):
    node = node_with_disks(tmp_path, {"s": {"pci": [{"address": "0000:00:05.0"}]}})
    (name,) = node.taints()
    node.run("a", name)
    partition = "/devices/pci0000:00/0000:00:05.0/nvme/nvme1/nvme1n1/nvme1n1p3"
    node.kernel.node(partition, "nvme1n1p3", 259, 11, "block")
    node.kernel.mount("nvme1n1p3")
    node.see()
    assert node.taints() == {name: ""}
    assert "/dev/nvme1n1p3" in node.paths("a")


def test_a_running_claim_whose_numbers_are_not_stored_is_prepared_again(tmp_path):
    node = node_with_disks(tmp_path, {"s": {"nodes": ["/dev/loop0"]}})
    node.run("a", "s")
    node.kernel.mount("loop0")
    next(node.folder.glob("host-claims/*.json")).unlink()
    node.start_driver()
    node.see()
    assert not node.controller.preparer.outdated()
    assert node.taints() == {"s": ""}


def test_a_mount_that_a_pod_leaves_behind_withholds_the_disk(tmp_path):
    node = node_with_disks(tmp_path, {"s": {"nodes": ["/dev/loop0"]}})
    node.run("a", "s")
    node.kernel.mount("loop0")
    node.end("a")
    node.see()
    assert node.taints() == {}


def test_a_pod_that_monitors_the_system_disk_does_not_free_it_for_other_sets(tmp_path):
    sets = {
        "monitor": {"together": ["/dev/nvme[0]n1"], "shares": 2, "allowDisksInUse": True},
        "scratch": {"nodes": ["/dev/nvme0n1"], "shares": 2},
    }
    node = node_with_disks(tmp_path, sets)
    node.kernel.mount("nvme0n1p1")
    node.run("a", "monitor")
    node.see()
    assert node.taints() == {"monitor": ""}


STICK_FILE = "/dev/bus/usb/001/012"
WITH_ALL_OF_USB = {
    "nodes": {"nodes": ["/dev/bus/usb"]},
    "together": {"together": ["/dev/bus/usb", "/dev/loop0"]},
    "with": {"nodes": ["/dev/loop0"], "with": ["/dev/bus/usb"]},
}


def node_with_all_of_usb(folder, key="nodes"):
    node = node_with_disks(folder, {"s": WITH_ALL_OF_USB[key] | {"shares": 4}})
    node.kernel.usb("1-3", "0403:6001", {})
    node.kernel.link("stick", STICK_FILE.removeprefix("/dev/"))
    node.see()
    return node


def share():
    return {"shareID": str(uuid.uuid4())}


@pytest.mark.parametrize("key", WITH_ALL_OF_USB)
def test_a_directory_is_offered_without_the_files_of_a_disk_in_use(tmp_path, key):
    node = node_with_all_of_usb(tmp_path, key)
    everything = node.run("before", "s", **share())
    node.kernel.mount("sda1")

    after = node.run("after", "s", **share())

    assert set(everything) - set(after) == {STICK_FILE}
    assert "/dev/stick" not in node.names("after")
    node.start_driver()
    assert node.taints() == {"s": ""}
    assert node.paths("before") == everything
    assert node.paths("after") == after


def test_a_claim_with_admin_access_gains_no_disk_when_it_is_prepared_again(tmp_path):
    node = node_with_all_of_usb(tmp_path)
    node.kernel.mount("sda1")
    node.run("a", "s", adminAccess=True)
    node.start_driver()
    assert STICK_FILE not in node.paths("a")


def test_a_claim_that_has_the_system_disk_keeps_it_but_frees_it_for_no_other(tmp_path):
    monitor = {"together": ["/dev/nvme[0]n1"], "shares": 2}
    node = node_with_disks(tmp_path, {"s": monitor | {"allowDisksInUse": True}})
    node.kernel.mount("nvme0n1p1")
    node.run("a", "s", **share())

    node.configure({"s": monitor})
    node.start_driver()

    assert node.paths("a") == ["/dev/nvme0n1"]
    assert node.evict_after("s") is None
    assert node.taints() == {}
    with pytest.raises(PreparationFailed, match="mounted from nvme0n1p1"):
        node.run("b", "s", **share())


def test_a_pod_may_mount_a_disk_that_it_has_by_a_wildcard(tmp_path):
    node = node_with_disks(tmp_path, {"s": {"together": ["/dev/nvme[1]n1"], "shares": 2}})
    node.run("a", "s", **share())
    node.kernel.mount("nvme1n1p1")
    node.start_driver()
    assert node.taints() == {"s": ""}
    assert node.run("b", "s", **share()) == ["/dev/nvme1n1"]


PARTITIONS = ["/dev/nvme1n1p1", "/dev/nvme1n1p2"]


@pytest.mark.parametrize(
    ("device_set", "offered"),
    [
        pytest.param({"nodes": ["/dev/nvme1n1*"]}, ["/dev/nvme1n1"], id="exclusive"),
        pytest.param({"nodes": ["/dev/nvme1n1p*"]}, PARTITIONS, id="only partitions"),
        pytest.param({"nodes": ["/dev/nvme1*"]}, ["/dev/nvme1"], id="with the controller"),
        pytest.param(
            {"nodes": ["/dev/nvme1n1*"], "shares": 2}, ["/dev/nvme1n1", *PARTITIONS], id="shared"
        ),
    ],
)
def test_a_disk_and_its_partitions_are_not_both_exclusive_devices(tree, device_set, offered):
    assert list(host_with(tree, device_set).nodes().values()) == [[path] for path in offered]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param("/dev/nvme1n1", "/dev/nvme1n1p1", id="the claim has the disk"),
        pytest.param("/dev/nvme1n1p1", "/dev/nvme1n1", id="the claim has a partition"),
    ],
)
def test_they_stay_apart_when_the_set_changes_under_a_claim(tmp_path, before, after):
    node = node_with_disks(tmp_path, {"s": {"nodes": [before]}})
    node.run("a", *node.taints())
    node.configure({"s": {"nodes": [after]}})
    node.see()
    assert node.taints() == {}

    node.end("a")
    node.see()

    assert node.run("b", *node.taints()) == [after]


DISK, PARTITION, OTHER_PARTITION = "/dev/nvme1n1", "/dev/nvme1n1p1", "/dev/nvme1n1p2"


def loop_with(*paths, key="with"):
    return {"nodes": ["/dev/loop0"], key: list(paths)}


def sets_offered(node):
    return sorted(device.attributes["set"] for device in node.pool.devices)


COMPANION_DISKS = {
    "the disk under with": (loop_with(DISK), {"nodes": [PARTITION]}, ["a"]),
    "the disk under optional": (loop_with(DISK, key="optional"), {"nodes": [PARTITION]}, ["a"]),
    "a partition under with": (loop_with(PARTITION), {"nodes": [DISK]}, ["b"]),
    "a partition under optional": (loop_with(PARTITION, key="optional"), {"nodes": [DISK]}, ["b"]),
    "another partition": (loop_with(OTHER_PARTITION), {"nodes": [PARTITION]}, ["a", "b"]),
    "another disk": (loop_with("/dev/nvme0n1"), {"nodes": [PARTITION]}, ["a", "b"]),
    "a shared device": (loop_with(DISK) | {"shares": 2}, {"nodes": [PARTITION]}, ["a", "b"]),
    "both under with": (
        loop_with(DISK, PARTITION),
        {"nodes": ["/dev/loop1"], "with": [DISK, PARTITION]},
        ["a", "b"],
    ),
}


@pytest.mark.parametrize("case", COMPANION_DISKS)
def test_a_companion_disk_and_its_partitions_exclude_each_other(tmp_path, case):
    first, second, offered = COMPANION_DISKS[case]
    assert sets_offered(node_with_disks(tmp_path, {"a": first, "b": second})) == offered


def test_partitions_that_each_come_with_their_disk_are_one_device(tmp_path):
    node = node_with_disks(tmp_path, {"s": {"nodes": [PARTITION, OTHER_PARTITION], "with": [DISK]}})
    assert sets_offered(node) == ["s"]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param(loop_with(DISK), {"nodes": [PARTITION]}, id="it has a companion disk"),
        pytest.param(loop_with(PARTITION), {"nodes": [DISK]}, id="it has a companion partition"),
        pytest.param({"nodes": [PARTITION]}, loop_with(DISK), id="the disk becomes a companion"),
        pytest.param({"nodes": [DISK]}, loop_with(PARTITION), id="a partition becomes a companion"),
    ],
)
def test_a_companion_disk_stays_apart_when_the_sets_change_under_a_claim(tmp_path, before, after):
    node = node_with_disks(tmp_path, {"a": before})
    node.run("first", *node.taints())
    node.configure({"b": after})
    node.see()
    assert sets_offered(node) == []

    node.end("first")
    node.see()

    assert sets_offered(node) == ["b"]


def test_no_device_gives_the_disk_of_a_partition_in_use_to_another_claim(tmp_path):
    partition = {"a": {"nodes": [PARTITION]}}
    node = node_with_disks(tmp_path, partition)
    node.run("first", *node.taints())
    node.configure(partition | {"b": {"nodes": ["/dev/loop0", "/dev/loop1"], "with": [DISK]}})
    node.see()

    # The framework counts the claim against the device that is offered in place of its own.
    assert list(node.taints()) == ["b-loop0"]
    with pytest.raises(DraError, match="is in use as"):
        node.run("second", "b-loop0")

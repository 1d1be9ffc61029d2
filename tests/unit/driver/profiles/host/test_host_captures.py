"""Profile host: what sets find in the sysfs of a real kernel, and what containers get."""

import json

import pytest

from dra_cli.inputs import device_plugins
from dra_core.errors import PreparationFailed
from dra_testing.host.host_driver import Host
from dra_testing.host.host_kernel import Kernel
from dra_testing.host.host_node import Node

pytestmark = pytest.mark.slow

ZIGBEE, CAMERA, DISK = {"vendor": "10c4"}, {"vendor": "046d"}, "2-3"


@pytest.fixture(scope="module")
def kernel(tmp_path_factory):
    """No test changes it."""
    return Kernel(tmp_path_factory.mktemp("kernel"))


@pytest.fixture
def offering(kernel, tmp_path):
    def start(**sets):
        host = Host(kernel, tmp_path / "sets.yaml")
        host.configure(json.dumps({"sets": dict.fromkeys(("fuse", "tun", "render")) | sets}))
        return host

    return start


@pytest.mark.parametrize(
    ("driver", "ports", "attribute"),
    [
        ("cp210x", ["3-1"], "cp210x"),
        ("ch341", ["3-4"], "ch341"),
        ("usb-storage", ["2-3"], "usb-storage"),
        ("usbhid", ["1-2"], "usbhid"),
        ("uvcvideo", ["3-2"], "uvcvideo"),
        ("cdc_*", ["3-5"], "cdc_acm"),
        ("ch341-uart", ["3-4"], "ch341"),
        ("sd", ["2-3"], "usb-storage"),
        ("hid-generic", ["1-2"], "usbhid"),
    ],
)
def test_usb_devices_are_selected_by_the_drivers_of_interfaces(offering, driver, ports, attribute):
    found = offering(s={"usb": [{"driver": driver}]}).pool().devices
    assert [device.attributes["port"] for device in found] == ports
    assert found[0].attributes["driver"] == attribute


def test_a_rule_of_akri_finds_a_stick_by_its_driver(offering):
    host = offering()
    host.configure(device_plugins.convert("""udevRules: ['DRIVERS=="cp210x"']""", None).text())
    assert host.prepared(host.names()[-1]).env == {"UDEV_DEVNODE": "/dev/ttyUSB4"}


@pytest.mark.parametrize(
    ("found", "path", "address"),
    [
        ({"usb": [ZIGBEE]}, "/dev/ttyUSB4", "3:2"),
        ({"usb": [ZIGBEE], "give": ["tty"]}, "/dev/ttyUSB4", "3:2"),
        ({"nodes": ["/dev/ttyUSB4"]}, "/dev/ttyUSB4", "3:2"),
        ({"usb": [CAMERA]}, "/dev/video0", "3:3"),
        ({"usb": [{"port": DISK}]}, "/dev/sdb", "2:2"),
        ({"usb": [{"vendor": "1a6e"}]}, "/dev/bus/usb/003/004", "3:4"),
    ],
)
def test_variables_name_the_node_of_the_alias_and_the_address(offering, found, path, address):
    host = offering(s=found | {"alias": "/dev/x", "env": {"P": "${path} ${address}"}})
    edits = host.prepared(*host.names())
    assert edits.env == {"P": f"{path} {address}"}
    assert {node.path: node.host_path for node in edits.device_nodes}["/dev/x"] == path


def test_a_usb_disk_is_published_when_its_nodes_have_settled(tmp_path):
    node = Node(tmp_path, {"s": {"usb": [{"port": DISK}]}})
    folder = (tmp_path / "sys/bus/usb/devices" / DISK).resolve()
    (folder / "power").mkdir()
    scsi, aside = next(folder.glob("*/host*")), tmp_path / "aside"

    def offered(seconds):
        (folder / "power/connected_duration").write_text(f"{seconds}000\n")
        node.see(1)
        return list(node.taints())

    scsi.rename(aside)
    offered(0)
    node.start_driver()
    assert offered(1) == offered(8) == []
    with pytest.raises(PreparationFailed, match="was just plugged in"):
        node.run("a", "s-2-3")
    listed = node.kernel.machine.usb_devices

    def just_too_early():
        found = listed()
        aside.rename(scsi)
        node.kernel.machine.usb_devices = listed
        return found

    node.kernel.machine.usb_devices = just_too_early
    assert (offered(8), offered(9), offered(10)) == ([], [], ["s-2-3"])
    assert "/dev/sdb" in node.run("a", "s-2-3")

    scsi.rename(aside)
    assert offered(11) == ["s-2-3"], "a program may take the device from its driver"
    node.start_driver()
    assert (offered(14), offered(15)) == ([], ["s-2-3"]), "the disk may never come"


@pytest.mark.parametrize("found", [{"pci": [{"device": "10d3"}]}, {"nodes": ["/dev/vfio/[0-9]*"]}])
def test_a_vfio_group_is_withheld_while_a_function_has_another_driver(tmp_path, found):
    node = Node(tmp_path, {"s": found})
    assert "s-0000-04-01-0" not in node.taints()
    problem = node.pool.problems["device s-0000-04-01-0"]
    assert "0000:04:01.1 is in the same IOMMU group and has the driver e1000e" in problem
    node.kernel.boot("after-reboot")
    node.see()
    assert "s-0000-04-01-0" in node.taints()
    assert not node.pool.problems


@pytest.mark.parametrize(
    ("first", "second", "noted"),
    [
        ({"usb": [ZIGBEE], "give": ["tty"]}, {"usb": [ZIGBEE], "give": ["usb"]}, True),
        ({"nodes": ["/dev/sdb"]}, {"nodes": ["/dev/sg1"], "shares": 2}, True),
        ({"nodes": ["/dev/nvme0n1"]}, {"nodes": ["/dev/ng0n1"], "shares": 2}, True),
        ({"nodes": ["/dev/sdb"]}, {"nodes": ["/dev/sg0"]}, False),
        ({"nodes": ["/dev/ttyUSB0"]}, {"nodes": ["/dev/bus/usb/001/002"]}, False),
        ({"nodes": ["/dev/ttyUSB4"]}, {"nodes": ["/dev/gpiochip0"]}, False),
    ],
)
def test_two_devices_that_lead_to_one_piece_of_hardware_are_noted(offering, first, second, noted):
    pool = offering(a=first, b=second).pool()
    assert len(pool.devices) == 2
    assert ["(set b) lead to the same" in text for text in pool.problems.values()] == [True] * noted


def test_the_folder_of_sound_cards_is_unplugged_although_the_timer_remains(tmp_path):
    node = Node(tmp_path, {"audio": {"nodes": ["/dev/snd"]}})
    assert "/dev/snd/timer" in node.run("a", "audio")
    node.kernel.remove("1-4")
    node.see()
    assert (node.taints(), node.health("audio"), node.evict_after("audio")) == ({}, "Unhealthy", 30)


@pytest.mark.parametrize(
    ("pattern", "path", "given"),
    [
        ({"vendor": "8086"}, "/dev/sda", False),
        ({"vendor": "8086"}, "/dev/sg0", False),
        ({"address": "0000:00:*"}, "/dev/nvme0", False),
        ({"vendor": "8086", "device": "2922"}, "/dev/sda", True),
        ({"driver": "nvme"}, "/dev/nvme0n1", True),
        ({"vendor": "1af4"}, "/dev/dri/card0", True),
        ({"vendor": "1af4"}, "/dev/fb0", False),
        ({"vendor": "1af4", "device": "1050"}, "/dev/fb0", False),
    ],
)
def test_pci_gives_no_console_and_only_disks_that_it_names(offering, pattern, path, given):
    nodes = offering(s={"pci": [pattern]}).nodes()
    assert any(path in paths for paths in nodes.values()) == given


def test_a_folder_of_links_is_one_device_with_their_targets(offering):
    host = offering(s={"nodes": ["/dev/serial/by-id"]})
    assert host.names() == ["s"]
    given = {node.path: node.host_path for node in host.prepared("s").device_nodes}
    link = "usb-QEMU_QEMU_USB_SERIAL_RELAY002-if00-port0"
    assert given[f"/dev/serial/by-id/{link}"] == given["/dev/ttyUSB1"] == "/dev/ttyUSB1"
    host.configure(
        "devices: [{name: s, groups: [{paths: [{path: /dev/serial/by-id, mountPath: /ids}]}]}]"
    )
    assert "s" in host.names()
    given = {node.path: node.host_path for node in host.prepared("s").device_nodes}
    assert given[f"/ids/{link}"] == "/dev/ttyUSB1"


@pytest.mark.parametrize("give", [{"give": ["sound"]}, {}])
def test_a_sound_card_comes_with_the_timer_that_others_may_have_too(offering, give):
    card = {"usb": [{"driver": "snd-usb-audio"}], **give}
    nodes = offering(a=card, b={"nodes": ["/dev/fuse"], "with": ["/dev/snd/timer"]}).nodes()
    assert ["/dev/snd/timer" in paths for paths in nodes.values()] == [True, True]

"""The names under which a container has its nodes; on a capture of a real kernel and udev."""

import pytest

from dra_testing.host.host_node import Node

BY_ID = "/dev/serial/by-id/usb-10c4_Sonoff_Zigbee_3.0_USB_Dongle_Plus_e2b7a0c1d4-if00-port0"
BY_PATH = "/dev/serial/by-path/platform-vhci_hcd.0-usb-0:1:1.0-port0"
TTY = "/dev/ttyUSB4"
STICK = {"usb": [{"vendor": "10c4"}], "give": ["tty"]}
GPU = {"pci": [{"address": "0000:00:02.0"}]}
DRI = "/dev/dri/by-path/pci-0000:00:02.0"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    return Node(tmp_path_factory.mktemp("links"), {})


def names_for(node, device_set):
    node.configure({"s": device_set})
    node.see()
    node.run("a", *node.taints())
    names = node.names("a")
    node.end("a")
    return names


@pytest.mark.parametrize("device_set", [STICK, {"nodes": [TTY]}, {"nodes": [BY_ID]}])
def test_a_stick_has_its_own_links_and_no_others(node, device_set):
    assert names_for(node, device_set) == dict.fromkeys((TTY, BY_ID, BY_PATH), TTY)


def test_a_folder_comes_with_its_links(node):
    names = names_for(node, {"nodes": ["/dev/dri"]})
    assert names[f"{DRI}-render"] == "/dev/dri/renderD128"
    assert names[f"{DRI}-card"] == "/dev/dri/card0"


def test_links_give_way_to_an_alias(node):
    assert names_for(node, STICK | {"alias": "/dev/serial"}).keys() == {TTY, "/dev/serial"}


@pytest.mark.parametrize(
    ("alias", "target"),
    [("renderD128", "renderD128"), ("renderD130", "renderD128"), ("card1", "card0")],
)
def test_the_alias_of_a_gpu_is_the_kind_of_node_that_it_names(node, alias, target):
    names = names_for(node, GPU | {"alias": f"/dev/dri/{alias}"})
    assert names[f"/dev/dri/{alias}"] == f"/dev/dri/{target}"
    assert set(names.values()) == {"/dev/dri/card0", "/dev/dri/renderD128"}


def test_a_late_link_is_added_unless_any_user_could_have_made_it(tmp_path):
    node = Node(tmp_path, {"s": STICK})
    node.run("a", *node.taints())
    for name in ("zigbee", "shm/mine", "serial/.#temporary", "odd\udcff"):
        node.kernel.link(name, "ttyUSB4")
    (node.kernel.dev / "absolute").symlink_to(TTY)
    node.see()
    assert node.names("a").keys() == {TTY, BY_ID, BY_PATH, "/dev/zigbee", "/dev/absolute"}

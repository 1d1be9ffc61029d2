"""Profile host on boards, whose devices are neither on USB nor on PCI. Their sysfs is made up."""

import json
import re

import pytest

from dra_driver.publishing.retention import PublishedFile
from dra_testing.host.host_driver import DRIVER, NODE, Host
from dra_testing.host.host_kernel import GPU, NPU
from dra_testing.host.host_node import Node
from dra_testing.host.host_tree import CAPTURES, HostTree
from testcluster.repository import REPOSITORY

FIRST, SECOND = "/dev/dri/renderD128", "/dev/dri/renderD129"
RENDER = {"sets": {"s": {"nodes": ["/dev/dri/renderD*"]}, "render": None}}
STORED = json.loads((CAPTURES / "stored-by-f5fa9a2.json").read_text())


def board(folder, content):
    node = Node(folder, {}, capture="")
    node.kernel.virtual("zero")
    node.kernel.plug(GPU, NPU)
    (folder / "sets.yaml").write_text(json.dumps(content))
    node.see()
    return node


def swap(node):
    node.kernel.remove(GPU, NPU)
    node.kernel.plug(NPU, GPU)


def drivers(node):
    return {device.name: device.attributes["driver"] for device in node.pool.devices}


def group(*paths):
    return {"devices": [{"name": "s", "groups": [{"paths": list(paths)}]}]}


@pytest.mark.parametrize(
    "content",
    [
        RENDER,
        {"sets": {"s": {"nodes": ["/dev/dri/by-path/*"]}}},
        group({"path": "/dev/dri/renderD*"}, {"path": "/dev/zero", "limit": 2}),
    ],
)
def test_a_claim_follows_its_gpu_through_a_reboot(tmp_path, content):
    node = board(tmp_path, content)
    before = drivers(node)
    assert FIRST in node.run("a", "s-renderd128")
    swap(node)
    node.reboot()
    assert node.paths("a")[0] == SECOND
    assert drivers(node) == before
    assert set(node.taints().values()) == {""}


@pytest.mark.parametrize(
    "content",
    [
        {"sets": {"s": {"nodes": [FIRST]}}},
        {"sets": {"s": {"together": ["/dev/zero", FIRST]}}},
        group({"path": "/dev/zero"}, {"path": FIRST}),
        group({"path": FIRST, "mountPath": "/dev/gpu"}, {"path": SECOND}),
        group({"path": FIRST, "permissions": "r"}, {"path": SECOND}),
        group({"path": "/dev/zero", "optional": True}, {"path": FIRST, "optional": True}),
    ],
)
def test_a_fixed_path_gives_a_claim_no_other_hardware(tmp_path, content):
    node = board(tmp_path, content)
    node.run("a", "s")
    swap(node)
    node.reboot()
    assert (node.paths("a"), node.evict_after("s")) == (None, 30)


def test_a_swap_under_a_running_pod_evicts_it(tmp_path):
    node = board(tmp_path, RENDER)
    node.run("a", "s-renderd128")
    swap(node)
    node.start_driver()
    node.see(30)
    assert node.taints()["s-renderd128"] == "NoExecute"
    assert NPU in node.profile.health()["s-renderd128"].message


@pytest.mark.parametrize(
    ("name", "first", "second"),
    [
        ("ttyAMA{n}", "soc/fe201000.serial/tty", "soc/fe201400.serial/tty"),
        ("i2c-{n}", "soc/fe804000.i2c/i2c-{n}/i2c-dev", "soc/fe205000.i2c/i2c-{n}/i2c-dev"),
        ("iio:device{n}", "fe804000.i2c/i2c-{n}/{n}-0048", "fe804000.i2c/i2c-{n}/{n}-0049"),
        ("v4l-subdev{n}", "fe801000.csi/video4linux", "fe800000.csi/video4linux"),
        ("video{n}", "codec.{n}.auto/video4linux", "isp.{n}.auto/video4linux"),
    ],
)
def test_no_number_that_the_kernel_counts_is_part_of_an_identity(tmp_path, name, first, second):
    host = Host(HostTree(tmp_path), tmp_path / "sets.yaml")
    host.configure("sets: {s: {nodes: ['/dev/*']}}")

    def boot(*folders):
        host.tree.boot()
        for n, folder in enumerate(folders):
            host.tree.node(f"/devices/platform/{folder}/{name}".format(n=n), name.format(n=n), 9, n)
        host.start_driver()
        return host.names()

    assert boot(first, second) == boot(second, first)[::-1]


UART = "fe201000.serial"
UART_PORT = f"{UART}/{UART}:0/{UART}:0.0"


def boot_with_uart(node, folder, number=0):
    node.kernel.boot("")
    node.kernel.virtual("zero")
    name = f"ttyAMA{number}"
    node.kernel.node(f"/devices/platform/soc/{folder}/tty/{name}", name, 204, 64 + number)
    node.reboot()


def history(node):
    return json.loads((node.folder / "host-devices.json").read_text())


@pytest.mark.parametrize(("before", "after"), [(UART, UART_PORT), (UART_PORT, UART)])
@pytest.mark.parametrize(
    "content",
    [
        {"sets": {"s": {"nodes": ["/dev/ttyAMA0"]}}},
        {"sets": {"s": {"together": ["/dev/zero", "/dev/ttyAMA0"]}}},
        group({"path": "/dev/zero"}, {"path": "/dev/ttyAMA0"}),
    ],
)
def test_a_serial_port_is_the_same_on_another_kernel(tmp_path, content, before, after):
    node = board(tmp_path, content)
    boot_with_uart(node, before)
    paths = node.run("a", "s")
    boot_with_uart(node, after)
    assert node.taints() == {"s": ""}
    assert node.paths("a") == paths


@pytest.mark.parametrize(("folder", "number"), [(UART_PORT, 0), (UART_PORT, 1), (UART, 0)])
def test_a_port_that_0_2_0_has_renamed_keeps_its_last_name(tmp_path, folder, number):
    node = board(tmp_path, {"sets": {"s": {"nodes": ["/dev/ttyAMA*"]}}})
    boot_with_uart(node, UART)
    first = history(node)["devices"]["s-ttyama0"]
    boot_with_uart(node, UART_PORT)
    both = {"s-ttyama0": first, "s-renamed": history(node)["devices"]["s-ttyama0"]}
    (node.folder / "host-devices.json").write_text(json.dumps(history(node) | {"devices": both}))
    boot_with_uart(node, folder, number)
    assert node.taints() == {"s-renamed": ""}


@pytest.mark.parametrize("others", [[], [{"path": "/dev/zero"}]])
def test_the_nodes_of_a_group_may_change_places(tmp_path, others):
    node = board(tmp_path, group(*others, {"path": FIRST}, {"path": SECOND}))
    paths = node.run("a", "s")
    swap(node)
    node.reboot()
    assert node.taints()["s"] == ""
    assert node.paths("a") == paths


def test_usb_sticks_of_a_group_may_change_places(tmp_path):
    node = Node(tmp_path, {"s": {"nodes": ["/dev/ttyUSB[01]"]}})
    ports = [device.attributes["port"] for device in node.pool.devices]
    content = group({"path": "/dev/ttyUSB0"}, {"path": "/dev/ttyUSB1"})
    (tmp_path / "sets.yaml").write_text(json.dumps(content))
    node.see()
    before = node.taints()
    (name,) = [name for name in before if name.startswith("s-")]
    paths = node.run("a", name)
    node.kernel.remove(*ports)
    node.kernel.plug(*reversed(ports))
    node.reboot()
    assert node.taints() == before
    assert node.paths("a") == paths


def store_as_released(node, stored):
    (node.folder / "host-devices.json").write_text(json.dumps(stored["history"]))
    (holding,) = node.folder.glob("host-claims/*.json")
    holding.write_text(json.dumps(stored["claim"]))
    PublishedFile(node.folder / "published.json", DRIVER, NODE).write([node.pool])


@pytest.mark.parametrize("stored", STORED)
def test_the_upgrade_renames_nothing_and_evicts_nobody(tmp_path, stored):
    node = board(tmp_path, stored["sets"])
    paths = node.run("a", stored["names"][0])
    store_as_released(node, stored)
    for _ in range(2):
        node.start_driver()
        assert node.taints() == dict.fromkeys(stored["names"], "")
        assert node.paths("a") == paths
    written = json.loads((node.folder / "host-devices.json").read_text())["devices"]
    for name, old in stored["history"]["devices"].items():
        assert old["identity"].items() <= written[name]["identity"].items()
    (holding,) = node.folder.glob("host-claims/*.json")
    owners = {tuple(item["owner"]) for item in json.loads(holding.read_text())["given"]}
    assert owners == {tuple(item["owner"]) for item in stored["claim"]["given"]}


@pytest.mark.parametrize(("present", "paths"), [((NPU, GPU), [SECOND]), ((NPU,), None)])
def test_an_upgrade_with_the_reboot_goes_by_the_published_drivers(tmp_path, present, paths):
    node = board(tmp_path, RENDER)
    node.run("a", "s-renderd128")
    store_as_released(node, STORED[0])
    node.kernel.remove(GPU, NPU)
    node.kernel.plug(*present)
    node.reboot()
    assert node.paths("a") == paths
    assert drivers(node)["s-renderd129"] == "RKNPU"


def use_recipe(node, title):
    page = (REPOSITORY / "docs/use/host-recipes.md").read_text()
    text = re.search(rf"## {title}\n.*?```yaml\n(.*?)```", page, re.DOTALL)[1]
    (node.kernel.root / "sets.yaml").write_text(text)
    node.see()
    assert not node.pool.problems


@pytest.mark.parametrize("driver", ["i915", "xe"])
def test_the_recipe_for_intel_leaves_out_other_gpus(tmp_path, driver):
    node = Node(tmp_path, {}, capture="")
    node.kernel.gpu(0, "1af4", "virtio-pci")
    node.kernel.gpu(1, "8086", driver)
    use_recipe(node, "Replace Intel's GPU plugin")
    (name,) = (name for name in node.taints() if name.startswith("i915"))
    assert sorted(node.run("a", name)) == ["/dev/dri/card1", "/dev/dri/renderD129"]


def test_the_recipe_for_rockchip(tmp_path):
    node = board(tmp_path, RENDER)
    node.kernel.virtual("mpp_service", "rga", "dma_heap/system")
    use_recipe(node, "Rockchip board")
    assert node.run("a", "npu") == [SECOND]
    assert {"/dev/mpp_service", "/dev/rga", "/dev/dma_heap/system"} <= {*node.run("b", "vpu")}
    assert "mounts" not in node.edits("b")


def test_the_recipe_for_a_pi_camera(tmp_path):
    node = board(tmp_path, RENDER)
    names = ("media0", "video0", "v4l-subdev0", "dma_heap/linux,cma")
    node.kernel.virtual(*names)
    use_recipe(node, "Raspberry Pi camera")
    assert node.run("a", "picamera") == [f"/dev/{name}" for name in names]
    (mount,) = node.edits("a")["mounts"]
    assert mount["hostPath"] == mount["containerPath"] == "/run/udev/data"
    assert "ro" in mount["options"]

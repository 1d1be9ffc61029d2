"""A GPU that a set selects with ``pci`` gives only its nodes for graphics and computing."""

import contextlib
import json
import re
from unittest import mock

import pytest
import yaml

from dra_testing.host.host_node import Node
from testcluster.repository import REPOSITORY

RECIPES = REPOSITORY / "docs/use/host-recipes.md"
FIRST, SECOND = "gpu-0000-00-01-0", "gpu-0000-00-02-0"
INTEL = {"pci": [{"vendor": "8086", "driver": "i915"}]}
#: The subsystem of each further node that a real GPU can have.
OTHER_NODES = {
    "cec": "cec",
    "drm_dp_aux": "drm_dp_aux_dev",
    "fb": "graphics",
    "i2c-": "i2c-dev",
    "mei": "mei",
    "mtd": "mtd",
}


def node_with_gpus(folder, device_set, vendor="8086", driver="i915"):
    node = Node(folder, {"gpu": device_set}, capture="")
    node.kernel.virtual("kfd")
    for index in range(2):
        node.kernel.gpu(index, vendor, driver)
        function = f"/devices/pci0000:00/0000:00:0{index + 1}.0"
        for major, (stem, kind) in enumerate(OTHER_NODES.items(), 230):
            name = f"{stem}{index}"
            node.kernel.node(f"{function}/{kind}/{name}", name, major, index, kind)
    node.see()
    return node


def recipe(name):
    blocks = re.findall(r"```yaml\n(sets:.*?)```", RECIPES.read_text(), re.DOTALL)
    sets = [yaml.safe_load(block)["sets"] for block in blocks]
    return next(item[name] for item in sets if name in item)


@contextlib.contextmanager
def all_nodes():
    """Releases up to 0.10.0 gave all nodes of a GPU but its framebuffer."""
    kinds = ("drm", *(kind for kind in OTHER_NODES.values() if kind != "graphics"))
    with mock.patch("dra_driver.profiles.host.devices._GPU_KINDS", kinds):
        yield


@pytest.mark.parametrize(
    ("device_set", "vendor", "driver", "companions"),
    [
        pytest.param(recipe("i915"), "8086", "xe", [], id="recipe for Intel"),
        pytest.param(recipe("rocm"), "1002", "amdgpu", ["/dev/kfd"], id="recipe for ROCm"),
        pytest.param({"pci": [{"vendor": "8086"}]}, "8086", "i915", [], id="vendor alone"),
    ],
)
def test_a_pod_gets_the_card_and_render_nodes(tmp_path, device_set, vendor, driver, companions):
    node = node_with_gpus(tmp_path, device_set, vendor, driver)
    assert node.run("a", FIRST) == ["/dev/dri/card0", "/dev/dri/renderD128", *companions]


def test_a_gpu_keeps_its_accel_node(tmp_path):
    node = node_with_gpus(tmp_path, INTEL)
    folder = "/devices/pci0000:00/0000:00:01.0/accel/accel0"
    node.kernel.node(folder, "accel/accel0", 261, 0, "accel")
    node.see()
    assert node.run("a", FIRST) == ["/dev/accel/accel0", "/dev/dri/card0", "/dev/dri/renderD128"]


def test_a_function_without_a_drm_node_keeps_all_its_nodes(tmp_path):
    node = node_with_gpus(tmp_path, INTEL)
    for name in ("dri/card0", "dri/renderD128"):
        node.kernel.unplug(name)
    node.see()
    assert {"/dev/i2c-0", "/dev/mei0"} <= set(node.run("a", FIRST))


def test_an_exact_path_under_optional_goes_to_every_device_of_the_set(tmp_path):
    node = node_with_gpus(tmp_path, INTEL | {"optional": ["/dev/cec0"]})
    assert node.run("a", FIRST) == ["/dev/dri/card0", "/dev/dri/renderD128", "/dev/cec0"]
    assert node.run("b", SECOND) == ["/dev/dri/card1", "/dev/dri/renderD129", "/dev/cec0"]


@pytest.mark.parametrize("shares", [1, 5])
@pytest.mark.parametrize("added", [{}, {"optional": ["/dev/cec0"]}], ids=["same set", "optional"])
def test_an_upgrade_disturbs_no_pod(tmp_path, shares, added):
    with all_nodes():
        node = node_with_gpus(tmp_path, INTEL | {"shares": shares})
        assert "/dev/i2c-0" in node.run("a", FIRST)
        node.run("b", SECOND)

    node.configure({"gpu": INTEL | {"shares": shares} | added})
    node.start_driver()
    node.see(60)
    assert node.taints() == {FIRST: "", SECOND: ""}
    assert not node.pool.problems
    assert not node.controller.preparer.outdated()
    assert "/dev/i2c-0" not in node.paths("a")


@pytest.mark.parametrize(
    ("gpu_shares", "cec_count"), [(5, 1), (1, 5)], ids=["shared GPU", "shared CEC"]
)
def test_an_upgrade_keeps_a_set_in_the_plugins_format_that_overlapped_the_gpu(
    tmp_path, gpu_shares, cec_count
):
    cec = "cec-0000-00-01-0"
    with all_nodes():
        node = node_with_gpus(tmp_path, INTEL | {"shares": gpu_shares})
        file = node.kernel.root / "sets.yaml"
        group = {"count": cec_count, "paths": [{"path": "/dev/cec0"}]}
        content = json.loads(file.read_text()) | {"devices": [{"name": "cec", "groups": [group]}]}
        file.write_text(json.dumps(content))
        node.see()
        assert "/dev/cec0" in node.run("a", FIRST)
        assert node.run("b", cec) == ["/dev/cec0"]

    node.start_driver()

    assert node.taints() == {FIRST: "", SECOND: "", cec: ""}
    assert not node.pool.problems

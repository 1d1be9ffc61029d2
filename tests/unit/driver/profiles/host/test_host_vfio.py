"""A card under VFIO tells a virtual machine its address, where KubeVirt looks for it."""

import re
from pathlib import Path

import pytest
import yaml

from dra_driver.profiles.host import containers
from dra_testing.driver import kubevirt
from dra_testing.host.host_node import Node
from testcluster.repository import REPOSITORY

#: In the capture ``after-reboot``, group 11 has one function. Group 12 has two, and two bridges.
SINGLE, FIRST, SECOND = "0000:02:00.0", "0000:04:01.0", "0000:04:01.1"
CONTROL = "/dev/vfio/vfio"
RECIPES = (REPOSITORY / "docs/use/host-recipes.md").read_text()


def start(folder, device_set):
    return Node(folder, {"s": device_set}, "after-reboot")


def run(node):
    """Prepares the claim ``vm`` for the only device, and returns the mounts that it gets."""
    node.see()
    (device,) = node.taints()
    node.run("vm", device)
    return kubevirt.mounts_of(node.edits("vm"))


def address(mounts):
    return kubevirt.pci_address(mounts, "resourceclaims/vm", "r")


def bind(node, function, driver):
    link = node.kernel.sys / "bus/pci/devices" / function / "driver"
    link.unlink(missing_ok=True)
    link.symlink_to(node.kernel.sys / "bus/pci/drivers" / driver)


def add_device_file(node, folder):
    """Adds the file that newer kernels have for the function or mediated device in ``folder``."""
    node.kernel.node(f"{folder}/vfio-dev/vfio9", "vfio/devices/vfio9", 240, 0, "vfio-dev")


SETS = {
    "a card": ({"pci": [{"address": SINGLE}]}, SINGLE),
    "two functions": ({"pci": [{"device": "10d3"}]}, FIRST),
    "only the second function": ({"pci": [{"address": SECOND}]}, SECOND),
    "the file of a group": ({"nodes": ["/dev/vfio/12"], "with": [CONTROL]}, FIRST),
    "files together": ({"together": [CONTROL, "/dev/vfio/11"]}, SINGLE),
}


@pytest.mark.parametrize("case", SETS)
def test_kubevirt_finds_the_address(tmp_path, case):
    device_set, expected = SETS[case]
    assert address(run(start(tmp_path, device_set))) == expected


def test_a_variant_of_vfio_pci_counts(tmp_path):
    node = start(tmp_path, {"pci": [{"address": SINGLE}]})
    bind(node, SINGLE, "nvgrace_gpu_vfio_pci")
    assert address(run(node)) == SINGLE


def test_a_function_that_is_not_bound_to_vfio_is_passed_over(tmp_path):
    node = start(tmp_path, {"nodes": ["/dev/vfio/12"]})
    bind(node, FIRST, "pci-stub")
    assert address(run(node)) == SECOND


def test_the_file_of_a_function_has_the_address_too(tmp_path):
    node = start(tmp_path, {"nodes": ["/dev/vfio/devices/vfio9"]})
    add_device_file(node, f"/devices/pci0000:00/0000:00:07.0/{SINGLE}")
    assert address(run(node)) == SINGLE


def test_a_mediated_device_does_not_pass_for_its_card(tmp_path):
    node = start(tmp_path, {"nodes": ["/dev/vfio/devices/vfio9"]})
    folder = "/devices/pci0000:00/0000:00:02.0/4b20d080-1b54-4048-85b3-a6a62d165c01"
    node.kernel.device(folder, {}, "nvidia-vgpu-vfio")
    add_device_file(node, folder)
    assert run(node) == {}


WITHOUT_ADDRESS = {
    "a card with a host driver": {"pci": [{"address": "0000:00:02.0"}]},
    "the control file": {"nodes": [CONTROL]},
    "several groups": {"nodes": ["/dev/vfio"]},
}


@pytest.mark.parametrize("case", WITHOUT_ADDRESS)
def test_other_devices_get_no_mount(tmp_path, case):
    assert run(start(tmp_path, WITHOUT_ADDRESS[case])) == {}


def test_a_claim_that_was_prepared_without_the_file_keeps_its_card(tmp_path, monkeypatch):
    node = start(tmp_path, {"pci": [{"address": SINGLE}]})
    with monkeypatch.context() as earlier:
        earlier.setattr(containers, "metadata", lambda _: None)
        assert run(node) == {}
    device_files = node.edits("vm")["deviceNodes"]

    node.start_driver()

    assert node.edits("vm")["deviceNodes"] == device_files
    assert set(node.taints().values()) == {""}
    assert address(kubevirt.mounts_of(node.edits("vm"))) == SINGLE


def test_the_mounted_file_outlasts_a_restart_and_goes_with_its_claim(tmp_path):
    node = start(tmp_path, {"pci": [{"address": SINGLE}]})
    (file,) = map(Path, run(node).values())
    mounted = tmp_path / "mounted"
    mounted.hardlink_to(file)
    node.start_driver()
    assert mounted.samefile(file)
    node.end("vm")
    assert not file.exists()


def recipe(word):
    """Returns the objects of the page's block that has this word."""
    (block,) = [b for b in re.findall(r"```yaml\n(.*?)```", RECIPES, re.DOTALL) if word in b]
    return list(yaml.safe_load_all(block))


def test_the_virtual_machine_of_the_recipe_names_the_request_of_its_claim():
    template, machine = recipe("kind: VirtualMachine")
    (request,) = template["spec"]["spec"]["devices"]["requests"]
    spec = machine["spec"]["template"]["spec"]
    (claim,) = spec["resourceClaims"]
    (gpu,) = spec["domain"]["devices"]["gpus"]
    assert claim["resourceClaimTemplateName"] == template["metadata"]["name"]
    assert gpu["claimName"] == claim["name"]
    assert gpu["requestName"] == request["name"]


def test_the_recipe_with_a_resource_name_gives_the_variable_of_kubevirt(tmp_path):
    (values,) = recipe("resourceName: nvidia.com/TU104GL_Tesla_T4")
    node = start(tmp_path, values["sets"]["t4"] | {"pci": [{"address": SINGLE}]})
    run(node)
    assert node.edits("vm")["env"] == [f"PCI_RESOURCE_NVIDIA_COM_TU104GL_TESLA_T4={SINGLE}"]

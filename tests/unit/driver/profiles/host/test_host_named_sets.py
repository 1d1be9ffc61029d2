"""Only the sets that the file names apply, and only nodes with their devices get a slice."""

import re

import pytest
import yaml

from dra_driver.process.event_recorder import EventRecorder
from dra_driver.profiles.host import sets
from dra_driver.publishing.discovery import DesiredPools, DiscoveryResult
from dra_testing.host.host_driver import DRIVER, NODE
from dra_testing.objects import builders
from dra_testing.programs.command_line import dra
from testcluster.repository import REPOSITORY

STICK = 'stick: {usb: [{vendor: "10c4"}]}'
RENDER = "render-0000-00-01-0"


@pytest.fixture
def machine(host):
    """A machine with the devices of all four built-in sets."""
    host.tree.virtual("fuse", "net/tun", "kvm")
    host.tree.gpu(0, "1002", "amdgpu")
    return host


def has_slice(host):
    desired = DesiredPools(DRIVER, NODE, EventRecorder(lambda *_: None, lambda: None))
    desired.update(DiscoveryResult(tuple(host.profile.pools())), 37)
    return NODE in desired.pools


def plug_stick(host):
    host.tree.usb("1-1", "10c4:ea60", {"ttyUSB0": "tty"})


OFFERS = {
    "empty file": ("", []),
    "no sets": ("sets: {}", []),
    "one built-in set": ("sets: {tun: {enabled: true}}", ["tun"]),
    "as in Helm values": ("sets: {tun: {}}", ["tun"]),
    "empty value": ("sets: {tun: , kvm: {enabled: true}}", ["kvm"]),
    "disabled": ("sets: {tun: {enabled: false}, kvm: {enabled: true}}", ["kvm"]),
    "own set": ("sets: {mine: {nodes: [/dev/fuse]}}", ["mine"]),
    "typo in a set for the GPU": ("sets: {gpu: {node: [/dev/dri/renderD128]}}", []),
    "incomplete built-in set": ("sets: {kvm: {enabled: true, shares: 2}}", []),
    "quoted switch": ('sets: {kvm: {enabled: "true"}}', []),
}


@pytest.mark.parametrize(("text", "names"), OFFERS.values(), ids=OFFERS)
def test_only_named_sets_are_offered(machine, text, names):
    machine.configure(text)
    assert machine.names() == names


def test_deleting_the_file_turns_no_set_on(machine):
    machine.configure("sets: {fuse: {enabled: true}, kvm: {enabled: false}}")
    assert machine.names() == ["fuse"]
    machine.config.unlink()
    assert machine.names() == []


def test_an_entry_of_the_device_plugin_replaces_the_built_in_set_of_its_name():
    entry = "devices: [{name: fuse, groups: [{count: 3, paths: [{path: /dev/fuse}]}]}]"
    (fuse,) = sets.parse(f"sets: {{fuse: {{enabled: true}}}}\n{entry}").sets
    assert fuse.shares == 3


def test_the_manual_has_the_built_in_definitions():
    page = (REPOSITORY / "docs/reference/host-rules.md").read_text()
    text = re.search(r"(?s)## Built-in sets.*?```yaml\n(.*?)```", page)[1]
    documented = [repr(device_set) for device_set in sets.parse(text).sets]
    built_in = [repr(device_set).replace("in=True", "in=False") for device_set in sets.built_in()]
    assert documented == built_in


def test_without_a_file_the_command_shows_what_the_built_in_sets_would_find(tmp_path):
    (tmp_path / "fuse").symlink_to("/dev/null")
    result = dra("host", "list", "--dev", tmp_path, "--plugin-dir", tmp_path)
    assert result.status == 0
    assert "kvm: nothing matches /dev/kvm" in result.err
    assert "only if its file names it" in result.err


def test_render_yields_to_another_driver_unless_its_event_is_followed(machine):
    machine.configure("sets: {render: {enabled: true}}")
    assert machine.names() == [RENDER]
    address = {"resource.kubernetes.io/pciBusID": {"string": "0000:00:01.0"}}
    theirs = builders.resource_slice(NODE, {"name": "gpu-0", "attributes": address})
    machine.others.replace([theirs])
    assert machine.names() == []

    event = machine.pool().problems["hardware of set render"]
    definition = re.search("or set (.*) to let two pods", event)[1]
    machine.configure(yaml.safe_dump({"sets": yaml.safe_load(definition)}))

    (device,) = machine.pool().devices
    assert device.name == RENDER
    assert device.capacity["shares"].value.value() == 8


def test_a_node_gets_its_slice_with_its_first_device_and_keeps_it(machine):
    machine.configure(f"sets: {{{STICK}}}")
    assert not has_slice(machine)
    plug_stick(machine)
    assert has_slice(machine)
    machine.tree.pull("1-1")
    assert has_slice(machine)
    machine.start_driver()
    assert has_slice(machine)


LATER_FILES = {
    "a typo in the set": ('sets: {stick: {ubs: [{vendor: "10c4"}]}}', True),
    "an unreadable file": ("sets: {stick", True),
    "the set is disabled": ('sets: {stick: {enabled: false, usb: [{vendor: "10c4"}]}}', False),
    "only a set without devices": ("sets: {other: {nodes: [/dev/absent]}}", False),
}


@pytest.mark.parametrize(("text", "stays"), LATER_FILES.values(), ids=LATER_FILES)
def test_the_slice_goes_only_with_the_set(machine, text, stays):
    plug_stick(machine)
    machine.configure(f"sets: {{{STICK}}}")
    assert has_slice(machine)
    machine.configure(text)
    assert has_slice(machine) is stays

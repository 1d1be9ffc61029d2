"""Profile host: configuration, published devices, and what containers get."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
import yaml

from dra_core import wire
from dra_core.errors import PreparationFailed
from dra_core.model.devices import Device
from dra_core.names import DeviceName
from dra_driver import api
from dra_driver.profiles.host import sets
from dra_driver.publishing.rules import features
from dra_driver.publishing.rules.pool_validator import PoolValidator
from dra_testing.host.host_driver import DRIVER, NODE, Host
from dra_testing.host.host_node import Node
from dra_testing.host.host_tree import HostTree

MISC = "/devices/virtual/misc"
FUSE_AND_KVM = "fuse: {enabled: true}, kvm: {enabled: true}"


@pytest.fixture
def host(tmp_path: Path) -> Host:
    tree = HostTree(tmp_path)
    tree.node(f"{MISC}/fuse", "fuse", 10, 229)
    tree.node(f"{MISC}/kvm", "kvm", 10, 232)
    tree.node("/devices/virtual/block/sda", "sda", 8, 0, "block")
    config = tmp_path / "sets.yaml"
    config.write_text(
        f"sets: {{{FUSE_AND_KVM}, tun: {{enabled: true}}, render: {{enabled: true}}}}"
    )
    return Host(tree, config)


def test_built_in_sets_offer_what_the_host_has_and_no_disks(host: Host) -> None:
    assert host.names() == ["fuse", "kvm"]
    fuse, kvm = map(wire.device_to_json, host.pool().devices)
    unknown = ("vendor", "product", "serial", "port", "model", "driver")
    empty = {name: {"string": ""} for name in unknown}
    assert fuse == {
        "name": "fuse",
        "attributes": {"set": {"string": "fuse"}, **empty},
        "allowMultipleAllocations": True,
    }
    policy = {"default": "1", "validRange": {"min": "1", "max": "100", "step": "1"}}
    assert kvm["capacity"] == {"shares": {"value": "100", "requestPolicy": policy}}


def test_a_container_gets_the_node_by_its_path_for_any_user(host: Host) -> None:
    (node,) = host.prepared("fuse").device_nodes
    assert (node.path, node.host_path, node.file_mode) == ("/dev/fuse", "/dev/fuse", 0o666)


def test_without_shared_devices_a_cluster_gets_copies(host: Host) -> None:
    pool = features.adapt(host.pool(), {features.SHARING}).pool
    assert pool is not None
    names = [device.name for device in pool.devices]
    assert len(names) == 110 + 100
    assert not any(device.allow_multiple_allocations for device in pool.devices)
    assert not PoolValidator(DRIVER, NODE).validate(pool).rejected
    assert host.prepared(names[-1]) == host.prepared("kvm")


def test_a_new_configuration_applies_without_a_restart(host: Host) -> None:
    host.config.write_text("sets: {kvm: {enabled: true}, disk: {nodes: [/dev/sda], shares: 2}}")
    assert host.names() == ["kvm", "disk"]
    host.config.write_text("sets: {fuse")
    (pool,) = host.profile.pools()
    assert [device.name for device in pool.devices] == ["kvm", "disk"]
    assert "not valid YAML" in pool.problems["device sets"]


@pytest.mark.parametrize(
    ("value", "problem"),
    [
        ("{nodes: /dev/x}", "nodes: '/dev/x' must be a list; write [/dev/x]"),
        ("{nodes: [dev/x]}", "nodes: 'dev/x' must be a path below /dev/"),
        ("{nodes: [/dev/../etc]}", "nodes: '/dev/../etc' must be a path below /dev/"),
        ("{node: [/dev/x]}", "key 'node' is not known; use one of nodes, optional, usb"),
        ("{shares: 2}", "a device set needs 'nodes', 'usb' or 'cdi'"),
        ("{nodes: [/dev/x], shares: 0}", "shares: 0 must be a number from 1 to 10000"),
        ("{usb: [{vendor: 1209}]}", "usb: vendor: 1209 must be four hexadecimal digits in quotes"),
        ("{usb: [{vendor: '1209'}], give: [disk]}", "give: 'disk' is not known; use tty, usb"),
        ("{usb: [{vendor: '403'}]}", "usb: vendor: '403' must be four hexadecimal digits"),
        ("{usb: [{vendor: '1209'}], give: [[tty]]}", "give: ['tty'] is not known; use tty, usb"),
        ("{nodes: [2026-13-45]}", "nodes: '2026-13-45' must be a path below /dev/"),
        ("{nodes: [/dev/x], env: {A-B: c}}", "env: 'A-B' is not a valid variable name"),
        ("{nodes: [/dev/x], alias: zigbee}", "alias: 'zigbee' must be a path below /dev/"),
        ("{nodes: [/dev/x], unplugged: {evictAfter: 5}}", "unplugged: evictAfter: 5 must be a"),
        ("{cdi: gpu}", "cdi: 'gpu' must be a CDI device name or pattern, such as nvidia.com/gpu=*"),
        ("{cdi: k8s.x.com/claim=*}", "cdi: 'k8s.x.com/claim=*' belongs to another DRA driver"),
        ("{cdi: x.com/a=*, alias: /dev/x}", "cdi cannot be used with alias"),
        ("[/dev/x]", "['/dev/x'] must be a mapping with the keys nodes"),
    ],
)
def test_an_error_names_set_key_value_and_fix(host: Host, value: str, problem: str) -> None:
    host.config.write_text(f"sets: {{{FUSE_AND_KVM}, wrong: {value}, disk: {{nodes: [/dev/sda]}}}}")
    pool = host.pool()
    assert pool.problems["set wrong"].startswith(problem)
    assert [device.name for device in pool.devices] == ["fuse", "kvm", "disk"]


def test_numbers_with_leading_zeros_are_read_as_written() -> None:
    """To YAML, 0403 is the octal number 259."""
    *_, stick = sets.parse("sets: {stick: {usb: [{vendor: 0403, serial: 0001}]}}").sets
    assert stick.usb[0].matches("0403", "6001", "0001", "1-1")


def test_a_device_of_two_sets_is_reported_unless_both_share_it(host: Host) -> None:
    host.config.write_text(
        "sets: {disks: {nodes: [/dev/sd*]}, root: {nodes: [/dev/sda], shares: 2},"
        f" mounts: {{nodes: [/dev/fuse], shares: 2}}, {FUSE_AND_KVM}}}"
    )
    assert host.pool().problems == {
        "set disks": "/dev/sda is also in set root, so disks-sda is withheld; "
        "remove it from one of the sets"
    }
    assert host.names() == ["fuse", "kvm", "root", "mounts"]


def test_an_exclusive_device_that_a_device_plugin_offers_is_withheld(host: Host) -> None:
    host.config.write_text(f"sets: {{{FUSE_AND_KVM}, disk: {{nodes: [/dev/sda]}}}}")
    host.capacity = {"squat.ai/disk": "1", "devic.es/fuse": "10"}
    pool = host.pool()
    assert [device.name for device in pool.devices] == ["fuse", "kvm"]
    assert "a device plugin on this node still offers squat.ai/disk" in pool.problems["set disk"]
    assert pool.evict_after(_device("disk", "disk")) is None, "it is still plugged in"
    host.capacity = {"squat.ai/disk": "0"}
    assert host.names() == ["fuse", "kvm", "disk"]


def test_pods_stay_on_a_device_that_only_the_configuration_has_removed(host: Host) -> None:
    host.config.write_text(f"sets: {{{FUSE_AND_KVM}, disk: {{nodes: [/dev/sda]}}}}")
    assert "disk" in host.names()
    host.config.write_text(f"sets: {{{FUSE_AND_KVM}, disk: {{nodes: [/dev/sdb]}}}}")
    assert host.pool().evict_after(_device("disk", "disk")) is None
    host.tree.unplug("kvm")
    assert host.pool().evict_after(_device("kvm", "kvm")) == 30.0


def test_a_gpu_on_a_board_without_a_pcie_root_has_the_other_attributes(host: Host) -> None:
    for number, root in enumerate(("pci0000:00", "platform/axi/1000110000.pcie/pci0001:00")):
        gpu = f"/devices/{root}/000{number}:01:00.0"
        host.tree.device(gpu, {"vendor": "0x1002", "device": "0x67df", "numa_node": "0"})
        host.tree.node(f"{gpu}/drm/r{number}", f"dri/renderD{128 + number}", 226, 128 + number)
    first, second = host.pool().devices[2:]
    assert [first.name, second.name] == ["render-0000-01-00-0", "render-0001-01-00-0"]
    assert first.attributes["resource.kubernetes.io/pcieRoot"] == "pci0000:00"
    assert {name: value for name, value in second.attributes.items() if "/" in name} == {
        "resource.kubernetes.io/pciBusID": "0001:01:00.0",
        "resource.kubernetes.io/numaNode": 0,
    }


@pytest.mark.parametrize("grace", ["5m", "4m60s", "0.05h120000ms"])
def test_pods_of_an_unplugged_device_are_evicted_after_its_grace_time(
    host: Host, grace: str
) -> None:
    stick = f"nodes: [/dev/ttyX], unplugged: {{evictAfter: {grace}}}"
    host.config.write_text(f"sets: {{stick: {{{stick}}}}}")
    assert host.pool().evict_after(_device("stick", "stick")) is None, "it was never seen"
    host.tree.node(f"{MISC}/ttyX", "ttyX", 4, 1)
    assert "stick" in host.names()
    host.tree.unplug("ttyX")
    host.start_driver()
    pool = host.pool()
    assert pool.evict_after(_device("stick", "stick")) == 300.0
    assert pool.evict_after(_device("stick-share-2", "stick")) == 300.0
    assert pool.evict_after(_device("old", "old")) is None, "its set was removed, not the device"
    with pytest.raises(PreparationFailed, match="'stick' is not plugged in"):
        host.prepared("stick")


def _device(name: str, origin: str) -> Device:
    return Device(DeviceName(name), {"set": origin})


def test_claims_are_prepared_again_when_a_device_returns_under_another_number(host: Host) -> None:
    host.names()
    renewals = host.renewals
    host.names()
    assert host.renewals == renewals
    before = host.prepared("kvm").device_nodes
    host.tree.unplug("kvm")
    assert host.names() == ["fuse"]
    assert host.renewals == renewals + 1, "its path must leave the CDI file"
    host.tree.node(f"{MISC}/kvm", "kvm", 10, 77)
    assert host.names() == ["fuse", "kvm"]
    assert host.renewals == renewals + 2
    assert host.prepared("kvm").device_nodes != before


UUIDS = [f"GPU-5a1c000{number}-1111-2222-3333-444444444444" for number in range(2)]


def gpu_spec(*names: Sequence[str]) -> dict[str, Any]:
    """What ``nvidia-ctk cdi generate`` writes; ``names`` are those of each GPU."""

    def devices(names: Sequence[str], *numbers: int) -> list[dict[str, Any]]:
        kinds = ("nvidia", "dri/renderD12")
        paths = [f"/dev/{kind}{n + 8 * (kind != 'nvidia')}" for n in numbers for kind in kinds]
        nodes = [{"path": path, "hostPath": f"/run/driver{path}"} for path in paths]
        return [{"name": name, "containerEdits": {"deviceNodes": nodes}} for name in names]

    together = ["all", "pair"] if len(names) > 1 else ["all"]
    gpus = [device for number, given in enumerate(names) for device in devices(given, number)]
    return {
        "cdiVersion": "0.5.0",
        "kind": "nvidia.com/gpu",
        "devices": [*gpus, *devices(together, *range(len(names)))],
        "containerEdits": {"deviceNodes": [{"path": "/dev/nvidiactl"}]},
    }


@pytest.fixture
def gpus(host: Host) -> Host:
    """A machine with two GPUs and a set for CDI devices, but no CDI spec."""
    for number in range(2):
        gpu = f"/devices/pci0000:00/0000:0{number}:00.0"
        host.tree.device(gpu, {"vendor": "0x10de", "device": "0x2204", "numa_node": "0"})
        host.tree.node(f"{gpu}/drm/r{number}", f"dri/renderD12{number + 8}", 226, 128 + number)
        host.tree.node(f"/devices/virtual/nvidia{number}", f"nvidia{number}", 195, number)
    host.config.write_text('sets: {render: {enabled: true}, gpu: {cdi: "nvidia.com/gpu=*"}}')
    host.cdi.mkdir()
    return host


def test_each_gpu_of_a_cdi_spec_is_offered_once_while_the_spec_exists(gpus: Host) -> None:
    render = ["render-0000-00-00-0", "render-0000-01-00-0"]
    assert gpus.names() == render
    spec = gpus.cdi / "nvidia.yaml"
    spec.write_text(yaml.safe_dump(gpu_spec(["0", UUIDS[0]], ["1", UUIDS[1]])))
    names = [f"gpu-{uuid.removeprefix('GPU-')}" for uuid in UUIDS]
    assert gpus.names() == names
    attributes = gpus.pool().devices[1].attributes
    assert (attributes["serial"], attributes["product"]) == (UUIDS[1], "2204")
    assert attributes["resource.kubernetes.io/pciBusID"] == "0000:01:00.0"
    edits = gpus.prepared(names[1])
    assert edits == api.ContainerEdits(cdi_devices=(f"nvidia.com/gpu={UUIDS[1]}",))

    spec.unlink()
    assert gpus.names() == render
    assert gpus.pool().evict_after(_device(names[0], "gpu")) == 30.0
    with pytest.raises(PreparationFailed, match="is not plugged in"):
        gpus.prepared(names[0])


@pytest.mark.parametrize(
    ("wanted", "names", "cdi"),
    [
        ("*", ["gpu-0000-00-00-0", "gpu-0000-01-00-0"], "0"),
        ("1", ["gpu-0000-01-00-0"], "1"),
        ("all", ["gpu-0000-00-00-0"], "all"),
    ],
)
def test_gpus_without_a_uuid_are_named_by_their_place(
    gpus: Host, wanted: str, names: list[str], cdi: str
) -> None:
    """All GPUs together are a device only for a set that says so."""
    gpus.config.write_text(f'sets: {{gpu: {{cdi: "nvidia.com/gpu={wanted}"}}}}')
    (gpus.cdi / "nvidia.json").write_text(json.dumps(gpu_spec(["0"], ["1"])))
    assert gpus.names() == names
    assert gpus.prepared(names[0]).cdi_devices == (f"nvidia.com/gpu={cdi}",)


def test_a_single_gpu_is_prepared_before_the_first_discovery(gpus: Host) -> None:
    """Its device nodes are also those of ``all``."""
    (gpus.cdi / "nvidia.json").write_text(json.dumps(gpu_spec(["0"])))
    gpus.start_driver()
    assert gpus.prepared("gpu-0000-00-00-0").cdi_devices == ("nvidia.com/gpu=0",)


def test_the_same_spec_in_two_folders_describes_the_same_gpus(gpus: Host) -> None:
    (gpus.cdi / "nvidia.json").write_text(json.dumps(gpu_spec(["0"])))
    later = gpus.cdi.with_name("cdi-of-runtime")
    later.mkdir()
    (later / "nvidia.yaml").write_text(yaml.safe_dump(gpu_spec(["0", UUIDS[0]])))
    assert gpus.names()[-1:] == [f"gpu-{UUIDS[0].removeprefix('GPU-')}"]


def test_gpus_of_two_specs_in_a_folder_are_withheld_as_runtimes_refuse_them(gpus: Host) -> None:
    for name in ("a.json", "b.json"):
        (gpus.cdi / name).write_text(json.dumps(gpu_spec(["0"])))
    pool = gpus.pool()
    assert not [device.name for device in pool.devices if device.name.startswith("gpu")]
    problem = pool.problems[f"CDI spec {gpus.cdi / 'b.json'}"]
    assert problem.startswith(f"has the same devices as {gpus.cdi / 'a.json'}")


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("a.yaml", "kind: {"),
        ("a.json", "[]"),
        ("a.json", "{"),
        ("a.yaml", "{kind: nvidia.com/gpu, devices: [{name: [0]}]}"),
        ("a.json", '{"kind": "nvidia.com/gpu", "devices": [{"name": "0", "containerEdits": 1}]}'),
    ],
)
def test_a_damaged_cdi_spec_is_reported_and_affects_no_other(
    gpus: Host, name: str, content: str
) -> None:
    (gpus.cdi / "nvidia.json").write_text(json.dumps(gpu_spec(["0"])))
    (gpus.cdi / name).write_text(content)
    pool = gpus.pool()
    assert "gpu-0000-00-00-0" in [device.name for device in pool.devices]
    problem = pool.problems[f"CDI spec {gpus.cdi / name}"]
    assert problem.startswith("not valid: ")
    assert problem.endswith("; generate the file again, or remove it")


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        pytest.param("example.com/npu", "0", id="a number as the name"),
        pytest.param("example.com/npu", "1.10", id="a float as the name"),
        pytest.param("example.com/npu", "no", id="a boolean as the name"),
        pytest.param("example.com/npu.v2", "a", id="a dot in the class"),
    ],
)
def test_a_handwritten_cdi_spec_is_read_as_a_runtime_does(tmp_path, kind: str, name: str) -> None:
    node = Node(tmp_path, {"s": {"cdi": f"{kind}=*"}})
    node.specs.mkdir()
    device = f"{{name: {name}, containerEdits: {{env: [A=1]}}}}"
    (node.specs / "a.yaml").write_text(f"{{cdiVersion: 0.6.0, kind: {kind}, devices: [{device}]}}")
    node.see()
    (offered,) = node.taints()

    node.run("a", offered)

    (prepared,) = node.controller.preparer.ensure_prepared(node.claims["a"])
    assert f"{kind}={name}" in prepared.cdi_devices


def test_gpus_that_a_device_plugin_offers_are_withheld(gpus: Host) -> None:
    (gpus.cdi / "nvidia.json").write_text(json.dumps(gpu_spec(["0"])))
    gpus.capacity = {"nvidia.com/gpu": "1"}
    pool = gpus.pool()
    assert "a device plugin on this node still offers nvidia.com/gpu" in pool.problems["set gpu"]
    assert "gpu-0000-00-00-0" not in [device.name for device in pool.devices]


#: Groups of generic-device-plugin, and for each device the nodes on the host by their path in a
#: container. The plugin gives the same, except that we keep a node's own path, too.
GROUPS: dict[str, tuple[str, list[dict[str, str]]]] = {
    "a device for each group": (
        "{paths: [{path: /dev/kvm}]}, {paths: [{path: /dev/sda}]}, {paths: [{path: /dev/no}]}",
        [{"kvm": "kvm"}, {"sda": "sda"}],
    ),
    "a mountPath for each path": (
        (
            "{paths: [{path: /dev/snd/controlC1, mountPath: /dev/snd/controlC0},"
            " {path: /dev/snd/pcmC1D0c, mountPath: /dev/snd/pcmC0D0c}]}"
        ),
        [
            {f"snd/controlC{n}": "snd/controlC1" for n in (0, 1)}
            | {f"snd/pcmC{n}D0c": "snd/pcmC1D0c" for n in (0, 1)}
        ],
    ),
    "into a folder": (
        "{paths: [{path: /dev/sd*, mountPath: /dev/disks/}]}",
        [{"sda": "sda", "disks/sda": "sda"}],
    ),
    "a folder under its own name": (
        "{paths: [{path: /dev/net, mountPath: /dev/net}]}",
        [{"net/tun": "net/tun"}],
    ),
    "matches in pairs": (
        "{paths: [{path: /dev/snd/control*}, {path: /dev/snd/pcm*}]}",
        [{p: p for p in (f"snd/controlC{n}", f"snd/pcmC{n}D0c")} for n in (0, 1)],
    ),
    "one node for several devices": (
        "{paths: [{path: /dev/kvm, limit: 5}, {path: /dev/snd/pcm*}]}",
        [{p: p for p in ("kvm", f"snd/pcmC{n}D0c")} for n in (0, 1)],
    ),
    "a missing path": ("{paths: [{path: /dev/kvm}, {path: /dev/no}]}", []),
    "a missing optional path": (
        "{paths: [{path: /dev/no, optional: true}, {path: /dev/kvm}]}",
        [{"kvm": "kvm"}],
    ),
}


@pytest.mark.parametrize("case", GROUPS)
def test_a_group_of_generic_device_plugin_gives_the_same_nodes(host: Host, case: str) -> None:
    groups, expected = GROUPS[case]
    names = ("snd/controlC0", "snd/pcmC0D0c", "snd/controlC1", "snd/pcmC1D0c", "net/tun")
    for minor, name in enumerate(names):
        host.tree.node(f"{MISC}/{name}", name, 116, minor)
    host.config.write_text(f"devices: [{{name: mine, groups: [{groups}]}}]")
    given = [host.prepared(name).device_nodes for name in host.names() if name.startswith("mine")]
    assert [{n.path[5:]: n.host_path[5:] for n in nodes} for nodes in given] == expected


def test_permissions_of_generic_device_plugin_are_not_extended(host: Host) -> None:
    group = "{paths: [{path: /dev/sda, permissions: r, mountPath: /dev/disk}]}"
    host.config.write_text(f"devices: [{{name: disk, groups: [{group}]}}]")
    assert "disk" in host.names()
    assert [node.permissions for node in host.prepared("disk").device_nodes] == ["r", "r"]


PLUGIN = """
domain: squat.ai
log-level: info
devices:
- {name: kvm, groups: [{count: 7, paths: [{path: /dev/kvm}]}]}
- {name: ch340, groups: [{usb: [{vendor: 0x1A86, product: 7523}, {vendor: 0403, product: "1"}]}]}
- {name: files, groups: [{paths: [{path: /etc/hosts, type: Mount}]}]}
- {name: nothing}
- {name: text, groups: [/dev/kvm]}
- {name: empty, groups: [{paths: []}]}
- {name: typo, groups: [{paths: [{path: /dev/kvm, permissions: rwx}]}]}
"""


def test_the_configuration_of_generic_device_plugin_is_read() -> None:
    read = sets.parse(PLUGIN)
    assert read.domain == "squat.ai"
    kvm, ch340 = (s for s in read.sets if s.name not in ("fuse", "tun", "render"))
    assert (kvm.shares, ch340.shares) == (7, 1)
    assert [(usb.vendor, usb.product) for usb in ch340.usb] == [("1a86", "7523"), ("0403", "0001")]
    assert "use a hostPath volume instead" in read.problems["set files"]
    assert "permissions: 'rwx' must be" in read.problems["set typo"]
    for name in ("nothing", "text", "empty"):
        assert "with 'paths' or 'usb' in each item" in read.problems[f"set {name}"]

"""Profile host: mistakes offer nothing, no two pods get one device, and each kind of set."""

import json
import re

import pytest

from dra_core.errors import DraError, InvalidValue, PreparationFailed
from dra_core.model.claims import ClaimReference
from dra_driver.profiles.host import sets
from dra_testing.programs.command_line import dra
from testcluster.repository import REPOSITORY


def plugin(group):
    return f"devices: [{{name: z, groups: [{group}]}}]"


def paths(*edits):
    return [(node.path, node.host_path) for item in edits for node in item.device_nodes]


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (plugin('{usb: [{vendorId: "10c4", productId: "ea60"}]}'), "key 'vendorId' is not known"),
        (plugin('{usb: [{Vendor: "10c4", Product: "ea60"}]}'), "key 'Vendor' is not known"),
        (plugin('{usb: [{vendor: "10c4"}, {device: ea60}]}'), "key 'product' is missing"),
        (plugin("{usb: [{}]}"), "key 'vendor' is missing"),
        (plugin("{cuont: 2, paths: [{path: /dev/ttyUSB0}]}"), "key 'cuont' is not known"),
        (plugin("{count: -1, paths: [{path: /dev/ttyUSB0}]}"), "count: '-1' must be a number"),
        (plugin("{paths: [{mountPath: /dev/x}]}"), "key 'path' is missing"),
        (plugin("{paths: [{path: /dev/ttyUSB0, mountpth: }]}"), "key 'mountpth' is not known"),
        (plugin("{paths: [{path: /dev/ttyUSB0, optional: 'no'}]}"), "must be true or false"),
        (plugin("{paths: [{path: /dev/x}], usb: [{vendor: 1, product: 1}]}"), "has both"),
        ("sets: {z: {usb: [{}]}}", "would select every device"),
        ("sets: {z: {pci: [{}]}}", "would select every device"),
        ("sets: {z: {usb: [{vendor: '10c4'}], give: []}}", "gives no node"),
        ("sets: {z: {nodes: [/dev/]}}", "must be a path below /dev/"),
        ("sets: {z: }", "turns off one of fuse"),
        ("sets: {z: {nodes: [/dev/ttyUSB0], resourceName: stick}}", "must be an extended resource"),
        (
            "sets: {tun: {enabled: true}, z: {nodes: [/dev/ttyUSB0], resourceName: devic.es/tun}}",
            "that of set tun",
        ),
    ],
)
def test_a_mistake_offers_nothing_and_is_named(host, text, problem):
    host.tree.usb("1-1", "10c4:ea60", {"ttyUSB0": "tty"})
    host.tree.usb("1-2", "046d:c31c", {"input/event0": "input"})
    host.configure(text)
    pool = host.pool()
    assert not pool.devices
    assert problem in pool.problems["set z"]


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("devices: []\ndevices: []", "key 'devices' in line 2 repeats that in line 1"),
        ("sets:\n  a: {nodes: [/dev/a]}\n  a: {nodes: [/dev/b]}", "key 'a' in line 3 repeats"),
        ("sets:\n  kvm:\n  stick: {nodes: [/dev/ttyUSB0]", "not valid YAML"),
        ("sets: []", "must map names"),
        ("domain: Squat.AI", "must be a DNS name"),
        ("sets: {}\n---\nsets: {kvm: }", "several YAML documents"),
    ],
)
def test_nothing_is_offered_until_the_file_can_be_read(host, text, problem):
    host.tree.virtual("kvm", "fuse")
    host.configure(text)
    host.start_driver()
    pool = host.pool()
    assert not pool.devices
    assert re.search(f"{problem}.*no set is in use", pool.problems["device sets"])
    with pytest.raises(PreparationFailed, match="cannot be read"):
        host.prepared("kvm")
    host.configure("sets: {fuse: {enabled: true}, kvm: }")
    assert host.names() == ["fuse"]


def test_a_restart_with_a_broken_file_leaves_the_published_devices_alone(host):
    device = {"name": "a", "attributes": {"set": {"string": "a"}}}
    content = {"slices": [{"spec": {"devices": [device]}}]}
    host.config.with_name("published.json").write_text(json.dumps(content))
    host.configure("sets: {")
    host.start_driver()
    with pytest.raises(InvalidValue, match="not valid YAML"):
        host.pool()


def test_what_the_plugin_accepts_is_accepted(host):
    host.tree.virtual("ttyUSB0", "ttyUSB1", "fuse")
    host.configure("""
        devices:
          - |
            name: serial
            groups:
              - paths: [{path: " /dev/ttyUSB[^0]", mountPath: /run/serial}]
          - {name: sonoff-zigbee-dongle-plus-e, groups: [{paths: [{path: /dev/ttyUSB0}]}]}
          - {name: fuse, groups: [{count: 65535, paths: [{path: /dev/fuse}]}]}
    """)
    pool = host.pool()
    assert (host.names(), pool.problems) == (
        ["serial-ttyusb1", "sonoff-zigbee-dongle-plus-e", "fuse"],
        {},
    )
    assert pool.devices[2].capacity["shares"].value.value() == 65535


def test_a_set_that_finds_nothing_says_so(tmp_path):
    file = tmp_path / "sets.yaml"
    file.write_text("sets: {zigbee: {nodes: [/dev/ttyUBS0]}, b: {usb: [{vendor: 'fffe'}]}}")
    done = dra("host", "list", "-f", str(file))
    assert done.status == 0
    assert done.err.splitlines() == [
        "zigbee: nothing matches /dev/ttyUBS0",
        "b: nothing matches usb vendor=fffe",
    ]


# --- overlaps ---


def test_a_built_in_set_gives_way_for_any_node_of_a_device(host):
    host.tree.virtual("dri/card0", "dri/renderD128")
    render = "sets: {render: {enabled: true}}\n"
    host.configure(render)
    assert host.names() == ["render-renderd128"]
    host.configure(render + "devices: [{name: dri, groups: [{paths: [{path: /dev/dri}]}]}]")
    pool = host.pool()
    assert host.names() == ["dri"]
    assert "/dev/dri/renderD128 is also in set dri" in pool.problems["set render"]
    assert pool.current_name("render-renderd128") == "dri", "it waits for the pods of the other"
    assert paths(host.prepared("render-renderd128")) == [("/dev/dri/renderD128",) * 2]


@pytest.mark.parametrize("give", ["give: [tty]", "shares: 1"])
def test_a_stick_that_a_set_finds_twice_is_one_device(host, give):
    host.tree.usb("1-1", "10c4:ea60", {"ttyUSB0": "tty"}, serial="abc123")
    host.configure(f'sets: {{s: {{nodes: [/dev/ttyUSB0], usb: [{{vendor: "10c4"}}], {give}}}}}')
    assert (host.names(), host.pool().problems) == (["s-abc123"], {})


@pytest.mark.parametrize(
    "second",
    ["{together: [/dev/b, /dev/link]}", "{nodes: [/dev/b], optional: [/dev/a], shares: 2}"],
)
def test_a_node_of_an_exclusive_device_is_given_to_no_other_set(host, second):
    host.tree.virtual("a", "b")
    host.tree.link("link", "a")
    host.configure(f"sets: {{first: {{nodes: [/dev/a]}}, second: {second}}}")
    assert host.names() == ["first"]
    assert host.pool().problems["set second"].startswith("/dev/a is also in set first")


def test_groups_of_one_name_share_only_nodes_that_serve_all_devices(host):
    host.tree.virtual("kfd", "a", "b", "c")
    for common, count in (("kfd", 2), ("c", 1)):
        groups = (f"{{paths: [{{path: /dev/{n}}}, {{path: /dev/{common}}}]}}" for n in "ab")
        host.configure(plugin(", ".join(groups)))
        assert len(host.names()) == count
    assert "/dev/c is also in device" in host.pool().problems["set z"]


def test_the_overlap_in_the_example_of_the_plugin_is_only_reported(host):
    host.tree.virtual("snd/controlC0", "snd/pcmC0D0c")
    host.configure("""
        devices:
          - {name: audio, groups: [{count: 10, paths: [{path: /dev/snd}]}]}
          - {name: capture, groups: [{paths: [{path: /dev/snd/controlC0}]}]}
    """)
    assert host.names() == ["audio", "capture"]
    assert "two pods can get it" in host.pool().problems["set capture"]


# --- paths in containers ---


def test_a_mount_path_wins_over_a_host_name_also_across_claims(host):
    host.tree.virtual("ttyACM0", "ttyACM1")
    host.tree.link("serial/by-id/usb-A", "ttyACM1")
    host.tree.link("serial/by-id/usb-B", "ttyACM0")
    host.configure("""
        devices:
          - {name: a, groups: [{paths: [{path: /dev/serial/by-id/usb-A, mountPath: /dev/ttyACM0}]}]}
          - {name: b, groups: [{paths: [{path: /dev/serial/by-id/usb-B, mountPath: /dev/zwave}]}]}
    """)
    assert not host.pool().problems
    given = paths(host.prepared("a"), host.prepared("b"))
    assert len(given) == len(dict(given))
    assert (dict(given)["/dev/ttyACM0"], dict(given)["/dev/zwave"]) == (
        "/dev/ttyACM1",
        "/dev/ttyACM0",
    )


def test_a_node_whose_only_name_is_an_alias_of_another_moves_aside(host):
    host.tree.virtual("a", "b")
    host.configure("sets: {a: {nodes: [/dev/a]}, b: {nodes: [/dev/b], alias: /dev/a}}")
    assert "is /dev/a in set a and /dev/b in set b" in host.pool().problems["path /dev/a"]
    given = dict(paths(*host.claimed(("x", "a"), ("y", "b"))))
    assert given == {"/dev/a-2": "/dev/a", "/dev/a": "/dev/b", "/dev/b": "/dev/b"}
    assert "/dev/a of a is at /dev/a-2" in host.pool().problems["claim d/c"]
    host.profile.unprepare(ClaimReference("d", "c", "u"))
    assert "claim d/c" not in host.pool().problems


@pytest.mark.parametrize(
    ("requests", "second", "variable"),
    [
        (("r", "r"), "/dev/x-2", "/dev/a,/dev/b"),
        (("container-0-request-0", "container-1-request-0"), "/dev/x", "/dev/b"),
    ],
)
def test_two_devices_of_a_set_share_an_alias_only_in_two_containers(
    host, requests, second, variable
):
    host.tree.virtual("a", "b")
    host.configure("sets: {s: {nodes: [/dev/a, /dev/b], alias: /dev/x, env: {P: '${path}'}}}")
    one, two = host.claimed(*zip(requests, host.names(), strict=True))
    assert (paths(one)[1], paths(two)[1]) == (("/dev/x", "/dev/a"), (second, "/dev/b"))
    assert two.env == {"P": variable}


def test_the_alias_of_a_camera_is_its_video_node(host):
    kinds = {"input/event5": "input", "media0": "media", "snd/controlC1": "sound"}
    host.tree.usb("1-1", "046d:082d", kinds | dict.fromkeys(("video0", "video1"), "video4linux"))
    host.configure('sets: {cam: {usb: [{vendor: "046d"}], alias: /dev/camera}}')
    assert dict(paths(host.prepared(*host.names())))["/dev/camera"] == "/dev/video0"


# --- kinds of sets ---


def test_nodes_together_are_one_device_that_needs_them_all(host):
    host.tree.virtual("gpiochip0", "spidev0.0", "spidev0.1")
    host.configure('sets: {board: {together: [/dev/gpiochip0, /dev/i2c-1, "/dev/spidev*"]}}')
    assert host.names() == []
    host.tree.virtual("i2c-1")
    nodes = ["/dev/gpiochip0", "/dev/i2c-1", "/dev/spidev0.0", "/dev/spidev0.1"]
    assert host.nodes() == {"board": nodes}


def test_each_device_comes_with_a_node_that_all_need(host):
    host.tree.virtual("gpu0", "gpu1")
    host.configure('sets: {g: {nodes: ["/dev/gpu*"], with: [/dev/control]}}')
    assert host.names() == []
    host.tree.virtual("control")
    assert host.nodes() == {f"g-gpu{n}": [f"/dev/gpu{n}", "/dev/control"] for n in (0, 1)}
    assert not host.pool().problems


def test_usb_devices_with_equal_ids_are_told_apart_by_their_text(host):
    host.tree.usb("1-1", "10c4:ea60", {"ttyUSB0": "tty"}, product="CP2102 USB to UART")
    host.tree.usb("1-2", "10c4:ea60", {"ttyUSB1": "tty"}, product="Sonoff Zigbee 3.0 USB Dongle")
    host.configure('sets: {z: {usb: [{vendor: "10c4", model: "*zigbee*"}], give: [tty]}}')
    assert host.nodes() == {"z-1-2": ["/dev/ttyUSB1"]}


def test_pci_functions_give_their_nodes_or_their_vfio_group(host):
    host.tree.virtual("vfio/vfio", "vfio/7", "vfio/8")
    cards = {"01:00.0": "7", "01:00.1": "7", "02:00.0": "8", "03:00.0": ""}
    for address, group in cards.items():
        folder = f"devices/pci0000:00/0000:{address}"
        ids = {"vendor": "0x10de", "device": "0x1eb8", "numa_node": "0"}
        host.tree.device(folder, ids, "vfio-pci" if group else "nouveau")
        (host.tree.sys / folder / "iommu_group").symlink_to(
            f"../../kernel/iommu_groups/{group or 9}"
        )
    host.tree.node(f"{folder}/drm/card0", "dri/card0", 226, 0, "drm")
    host.configure("sets: {g: {pci: [{vendor: 10de, device: 1eb8}], env: {A: '${address}'}}}")
    assert host.nodes() == {
        "g-0000-01-00-0": ["/dev/vfio/7", "/dev/vfio/vfio"],
        "g-0000-02-00-0": ["/dev/vfio/8", "/dev/vfio/vfio"],
        "g-0000-03-00-0": ["/dev/dri/card0"],
    }
    assert host.prepared("g-0000-01-00-0").env == {"A": "0000:01:00.0,0000:01:00.1"}


def test_the_recipes_are_valid():
    page = (REPOSITORY / "docs/use/host-recipes.md").read_text()
    recipes = [sets.parse(text) for text in re.findall(r"```yaml\n(sets:.*?)```", page, re.DOTALL)]
    assert len(recipes) >= 7
    assert not [found.problems for found in recipes if found.problems]


# --- beside a device plugin ---


@pytest.fixture
def moving(host):
    host.tree.virtual("ttyACM0", "fuse")
    stick = "{nodes: [/dev/ttyACM0], resourceName: smarter-devices/ttyACM0}"
    host.configure(f"sets: {{fuse: {{enabled: true}}, z: {stick}}}")
    host.capacity = {"smarter-devices/ttyACM0": "0", "devic.es/fuse": "0"}
    return host


def test_a_device_is_withheld_while_a_pod_has_it_from_a_removed_plugin(moving):
    moving.users = {"smarter-devices/ttyACM0": ["home/zigbee"], "devic.es/fuse": ["ci/build"]}
    problems = moving.pool().problems
    assert moving.names() == ["fuse"]
    assert problems["set z"].startswith("withheld, because pod home/zigbee still has")
    assert problems["set fuse"].startswith("pod ci/build still has devic.es/fuse")
    with pytest.raises(PreparationFailed, match="another pod still has") as raised:
        moving.prepared("z")
    assert "zigbee" not in str(raised.value), "the kubelet shows it in another namespace"
    moving.users = {}
    assert (moving.names(), moving.pool().problems) == (["fuse", "z"], {})


def test_a_silent_kubelet_frees_no_device_and_withdraws_none(moving):
    for users, names in ((None, ["fuse"]), ({}, ["fuse", "z"])):
        if users is not None:
            moving.users = users
            moving.pool()
        moving.users = DraError("the kubelet does not answer")
        assert moving.names() == names


def test_a_driver_without_the_kubelets_socket_says_what_it_cannot_know(moving):
    moving.users = None
    assert "pod-resources" in moving.pool().problems["resource smarter-devices/ttyACM0"]


def test_a_container_cannot_get_two_shares_of_a_device_and_the_docs_say_so(host):
    host.tree.virtual("fuse")
    host.configure("devices: [{name: fuse, groups: [{count: 10, paths: [{path: /dev/fuse}]}]}]")
    assert host.names() == ["fuse"]
    assert "`devic.es/fuse: 2`" in (REPOSITORY / "docs/use/device-plugins.md").read_text()


@pytest.mark.parametrize(
    ("name", "value", "nodes", "problem"),
    [
        ("kvm", "{enabled: false}", [], ""),
        ("kvm", "{enabled: true}", ["/dev/kvm"], ""),
        ("kvm", "{enabled: true, nodes: [/dev/a]}", ["/dev/a"], ""),
        ("kvm", "{enabled: 'false'}", [], "must be true or false"),
        ("own", "{enabled: false}", [], ""),
        ("own", "{enabled: false, nodes: [/dev/a]}", [], ""),
        ("own", "{enabled: true, nodes: [/dev/a]}", ["/dev/a"], ""),
        ("own", "{enabled: true}", [], "needs 'nodes'"),
    ],
)
def test_a_set_is_switched_as_in_the_values_of_the_chart(name, value, nodes, problem):
    found = sets.parse(f"sets:\n  {name}: {value}")
    assert [node for item in found.sets if item.name == name for node in item.nodes] == nodes
    assert bool(found.problems) == bool(problem)
    assert problem in found.problems.get(f"set {name}", "")

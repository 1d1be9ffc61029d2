"""``dra host convert``: the printed sets find the devices, under the resource names of before."""

import textwrap

import pytest
import yaml

from dra_testing.host.host_driver import Host
from dra_testing.host.host_tree import HostTree
from dra_testing.programs.command_line import dra
from testcluster.repository import TEST_DATA

_, *PLUGINS = (TEST_DATA / "driver/generic-device-plugin.yaml").read_text().split("---  # ")


@pytest.fixture
def host(tmp_path):
    tree = HostTree(tmp_path)
    tree.usb("1-1", "10c4:ea60", {"ttyUSB0": "tty"}, serial="abc123")
    tree.usb("1-2", "046d:c31c", {"input/event0": "input"})
    tree.virtual("fuse", "net/tun", "ttyACM7", "video0", "snd/controlC0", "snd/pcmC0D0c")
    return Host(tree, tmp_path / "sets.yaml")


@pytest.fixture
def convert(host, tmp_path):
    def run(text, *options):
        """Returns the status, the remarks, and the nodes that each resource gives."""
        (file := tmp_path / "input.yaml").write_text(textwrap.dedent(text))
        status, printed, remarks = dra("host", "convert", file, *options)
        host.configure(printed)
        done = dra("host", "classes", "-f", str(host.config))
        assert done.status == 0
        classes = [item["spec"] for item in yaml.safe_load_all(done.out)]
        nodes = host.nodes()
        published = host.pool().devices
        return (
            status,
            remarks,
            {
                spec["extendedResourceName"]: [
                    nodes[device.name]
                    for device in published
                    if f".set == '{device.attributes['set']}'"
                    in spec["selectors"][0]["cel"]["expression"]
                ]
                for spec in classes
            },
        )

    return run


@pytest.mark.slow(keep=2)
@pytest.mark.parametrize("text", PLUGINS, ids=lambda text: text.partition("\n")[0])
def test_a_file_of_the_plugin_gives_what_it_gives_unconverted(host, convert, text):
    text = text.partition("\n")[2]
    host.configure(text)
    before = sorted(host.nodes().values())
    status, _, found = convert(text)
    content = yaml.safe_load(text)
    for device in content.get("devices") or content["device"]:
        assert f"{content.get('domain', 'squat.ai')}/{device['name']}" in found
    assert (status, sorted(host.nodes().values())) == (0, before)


def test_the_arguments_of_a_daemon_set(convert):
    status, remarks, found = convert("""
        kind: DaemonSet
        spec:
          template:
            spec:
              containers:
                - args:
                    - --domain
                    - example.com
                    - --device
                    - |
                      name: capture
                      groups:
                        - paths: [{path: /dev/snd/controlC0}, {path: /dev/snd/pcmC0D0c}]
                    - '--device={"name": "zigbee", "count": 2, "groups": [{"usb": [{"Vendor": "10C4", "Product": "EA60"}]}]}'
                    - '--device={"name": "all", "groups": [{"usb": [{"vendorId": "10c4"}]}]}'
                    - '--device={"name": "files", "groups": [{"paths": [{"path": "/etc/x", "type": "Mount"}]}]}'
    """)  # noqa: E501
    assert found["example.com/capture"] == [["/dev/snd/controlC0", "/dev/snd/pcmC0D0c"]]
    assert found["example.com/zigbee"] == [["/dev/bus/usb/001/002"]]
    assert "example.com/all" not in found
    assert status == 1
    for text in (
        "zigbee: the key 'count' is dropped",
        "all: not carried over",
        "/etc/x is no device",
    ):
        assert text in remarks


def test_a_config_map_has_the_domain_of_its_daemon_set(convert):
    _, _, found = convert("""
        kind: ConfigMap
        data:
          config.yaml: |
            devices:
              - {name: tun, groups: [{count: 1000, paths: [{path: /dev/net/tun}]}]}
        ---
        kind: DaemonSet
        spec: {template: {spec: {containers: [{args: [--config=/c.yaml, --domain=example.com]}]}}}
    """)
    assert found["example.com/tun"] == [["/dev/net/tun"]]


@pytest.mark.parametrize(
    "wrap",
    [
        lambda device: {"data": {"config.json": f'{{"devices": [{device}]}}'}},
        lambda device: {"command": ["sh", "-c", f"set -e\nexec /plugin --device '{device}'\n"]},
        lambda device: {"values": {"config": {"data": f"devices:\n- {device}"}}},
        lambda device: [device],
    ],
    ids=["json", "script", "values", "list"],
)
def test_a_device_is_found_in_any_wrapping(convert, wrap):
    device = '{"name": "cam", "groups": [{"paths": [{"path": "/dev/video0"}]}]}'
    status, _, found = convert(yaml.safe_dump(wrap(device)))
    assert (status, found["devic.es/cam"], found["squat.ai/cam"]) == (0, *[[["/dev/video0"]]] * 2)


def named(name, *paths):
    return {"name": name, "groups": [{"paths": [{"path": path} for path in paths]}]}


@pytest.mark.parametrize(
    ("arguments", "domain"),
    [([], "devic.es"), (["--domain=smarter-devices"], "smarter-devices")],
    ids=["no domain", "a domain"],
)
def test_a_name_that_no_set_can_have_stays_the_name_of_the_resource(convert, arguments, domain):
    devices = [
        named("net_tun", "/dev/net/tun"),
        named("ttyUSB0", "/dev/ttyUSB0"),
        named("cam.0", "/dev/video0"),
        named("net-tun", "/dev/fuse"),
    ]
    status, _, found = convert(yaml.safe_dump({"args": arguments, "devices": devices}))
    assert status == 0
    assert found[f"{domain}/net_tun"] == [["/dev/net/tun"]]
    assert found[f"{domain}/ttyUSB0"] == [["/dev/ttyUSB0"]]
    assert found[f"{domain}/cam.0"] == [["/dev/video0"]]
    assert found[f"{domain}/net-tun"] == [["/dev/fuse"]]


@pytest.mark.parametrize(
    ("device", "advice"),
    [
        (
            named("snd_in", "/dev/snd/controlC0", "/dev/snd/pcmC0D0c"),
            "resourceName: devic.es/snd_in",
        ),
        (named("my tun", "/dev/net/tun"), "must be an extended resource"),
    ],
    ids=["no set equals its group", "Kubernetes refuses the name"],
)
def test_a_name_that_cannot_be_kept_is_reported(convert, device, advice):
    status, remarks, found = convert(yaml.safe_dump({"devices": [device]}))
    assert status == 1
    assert f"devic.es/{device['name']}: not carried over" in remarks
    assert advice in remarks
    assert found == {}


SMARTER = """
    kind: ConfigMap
    data:
      conf.yaml: |
        - {devicematch: ^fuse$, nummaxdevices: 20}
        - {devicematch: ^net/tun$, nummaxdevices: 1}
        - {devicematch: ^snd$, nummaxdevices: 20}
        - {devicematch: "^tty(USB|ACM)[0-9]*$", nummaxdevices: 1}
"""


def test_smarter_device_manager_has_a_resource_for_each_file(host, convert):
    status, remarks, found = convert(SMARTER)
    assert status == 0
    assert found["smarter-devices/fuse"] == [["/dev/fuse"]]
    assert found["smarter-devices/net_tun"] == [["/dev/net/tun"]]
    assert found["smarter-devices/ttyUSB0"] == [["/dev/ttyUSB0"]]
    assert len(found["smarter-devices/snd"][0]) == 2
    assert "assumed ttyUSB0, ttyUSB1" in remarks
    assert "smarter-devices/ttyACM7" not in found
    pod = "    ---\n    limits: {smarter-devices/ttyACM7: 1}"
    for _, _, found in (convert(SMARTER, "--dev", str(host.tree.dev)), convert(SMARTER + pod)):
        assert found["smarter-devices/ttyACM7"] == [["/dev/ttyACM7"]]


@pytest.mark.parametrize(
    ("rule", "nodes"),
    [
        ('KERNEL=="video[0-9]*"', [["/dev/video0"]]),
        ('SUBSYSTEM=="sound", KERNEL=="pcmC*"', [["/dev/snd/pcmC0D0c"]]),
        ('SUBSYSTEM=="tty", ATTRS{idVendor}=="1a86|10c4", MODE="0666"', [["/dev/ttyUSB0"]]),
        (
            'ATTRS{idVendor}=="10c4", ATTRS{idProduct}=="ea60"',
            [["/dev/ttyUSB0", "/dev/bus/usb/001/002"]],
        ),
        ('ATTR{idVendor}=="10c4"', [["/dev/bus/usb/001/002"]]),
        ('KERNEL=="video*", ENV{ID_V4L_CAPABILITIES}==":capture:"', None),
        ('SUBSYSTEM=="tty", ATTRS{idVendor}!="10c4"', None),
        ('SUBSYSTEM=="usb"', None),
    ],
)
def test_a_rule_of_akri_is_carried_over_whole_or_not_at_all(convert, rule, nodes):
    details = yaml.safe_dump({"groupRecursive": True, "udevRules": [rule]})
    spec = {"capacity": 2, "discoveryHandler": {"name": "udev", "discoveryDetails": details}}
    header = {"apiVersion": "akri.sh/v0", "kind": "Configuration", "metadata": {"name": "my.thing"}}
    status, remarks, found = convert(yaml.safe_dump(header | {"spec": spec}))
    assert found.get("akri.sh/my.thing") == nodes
    assert "akri.sh/akri-udev" not in found
    assert (status, "not carried over" in remarks) == (int(not nodes), not nodes)


def test_the_permitted_host_devices_of_kubevirt(host, convert):
    host.tree.virtual("vfio/vfio", "vfio/7")
    folder = "devices/pci0000:00/0000:01:00.0"
    host.tree.device(folder, {"vendor": "0x10de", "device": "0x1eb8", "numa_node": "0"}, "vfio-pci")
    (host.tree.sys / folder / "iommu_group").symlink_to("../../kernel/iommu_groups/7")
    status, remarks, found = convert("""
        kind: KubeVirt
        spec:
          configuration:
            permittedHostDevices:
              pciHostDevices:
                - {pciVendorSelector: "10DE:1EB8", resourceName: nvidia.com/TU104GL_Tesla_T4}
                - {pciVendorSelector: "8086:6F54", resourceName: intel.com/qat, externalResourceProvider: true}
              mediatedDevices: [{mdevNameSelector: GRID T4-1Q, resourceName: nvidia.com/GRID_T4-1Q}]
              usb: [{resourceName: kubevirt.io/sky-connect, selectors: [{vendor: "10c4", product: "ea60"}]}]
    """)  # noqa: E501
    assert found["nvidia.com/TU104GL_Tesla_T4"] == [["/dev/vfio/7", "/dev/vfio/vfio"]]
    assert [host.prepared(name).env for name in host.names()[-2:]] == [
        {"PCI_RESOURCE_NVIDIA_COM_TU104GL_TESLA_T4": "0000:01:00.0"},
        {"USB_RESOURCE_KUBEVIRT_IO_SKY-CONNECT": "1:2"},
    ]
    assert status == 1
    assert "intel.com/qat: not carried over" in remarks
    assert "nvidia.com/GRID_T4-1Q: not carried over" in remarks
    assert "IOMMU group" not in remarks


def test_a_gpu_and_its_audio_as_two_resources_of_kubevirt_get_a_warning(convert):
    status, remarks, _ = convert("""
        pciHostDevices:
          - {pciVendorSelector: "10DE:2230", resourceName: nvidia.com/A6000}
          - {pciVendorSelector: "10DE:1AEF", resourceName: nvidia.com/AUDIO}
    """)
    assert status == 0
    assert "nvidia.com/A6000, nvidia.com/AUDIO: functions of one IOMMU group" in remarks
    assert "a GPU and its audio, cannot be in two sets" in remarks


@pytest.mark.parametrize("text", ["", "kind: Pod", "a: {", "a: &a [*a]"])
def test_a_file_without_a_configuration_is_an_error(tmp_path, text):
    (file := tmp_path / "input.yaml").write_text(text)
    done = dra("host", "convert", str(file))
    assert done.status == 2
    assert not done.out


def plugin_with(kind="DaemonSet", **spec):
    device = '{"name": "camera", "groups": [{"paths": [{"path": "/dev/video0"}]}]}'
    container = {"image": "squat/generic-device-plugin", "args": ["--device", device]}
    template = {"spec": {"containers": [container], **spec}}
    return yaml.safe_dump({"kind": kind, "spec": {"template": template}})


def node_affinity(key, part="matchExpressions"):
    terms = {"nodeSelectorTerms": [{part: [{"key": key, "operator": "In", "values": ["linux"]}]}]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}


LIMITS = {
    "nodeSelector kubernetes.io/hostname=a": plugin_with(
        nodeSelector={"kubernetes.io/hostname": "a"}
    ),
    "nodeName a": plugin_with("Deployment", nodeName="a"),
    "affinity for usb": plugin_with(affinity=node_affinity("usb")),
    "affinity for metadata.name": plugin_with(
        affinity=node_affinity("metadata.name", "matchFields")
    ),
    "nodeSelector a=b": "{nodeSelector: {a: b}, conf: [{devicematch: ^video0$, nummaxdevices: 1}]}",
}


@pytest.mark.parametrize("limit", LIMITS)
def test_a_limit_to_some_nodes_is_not_dropped_in_silence(convert, limit):
    status, remarks, _ = convert(LIMITS[limit])
    assert status == 1
    assert f"{limit}: not carried over: the set would apply on every node" in remarks
    assert "driver.nodeSelector limits all sets at once" in remarks
    assert "see docs/use/host-recipes.md#offer-a-set-on-some-nodes-only" in remarks


def test_intels_plugin_is_pointed_to_its_recipe(tmp_path):
    file = tmp_path / "plugin.yaml"
    file.write_text("{kind: GpuDevicePlugin, spec: {sharedDevNum: 5}}")
    done = dra("host", "convert", str(file))
    assert done.status == 2
    assert "Intel's GPU plugin, see docs/use/host-recipes.md" in done.err


def test_the_system_and_the_selector_of_a_user_are_no_limit(convert):
    system = "kubernetes.io/os"
    plugin = plugin_with(nodeSelector={system: "linux"}, affinity=node_affinity(system))
    user = "{kind: Pod, spec: {nodeSelector: {a: b}, containers: [{image: app}]}}"
    assert convert(f"{plugin}---\n{user}")[0] == 0

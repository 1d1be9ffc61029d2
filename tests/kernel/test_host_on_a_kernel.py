"""Profile host on Debian's kernel and udev in QEMU: `make test-kernel`.

The tests are one scenario on one machine. No runtime runs in the guest: a container is the device
nodes that were made from a claim's CDI file at its start, and tests read from these nodes.
"""

import base64
import json
import os
import tempfile
from pathlib import Path

import pytest

from dra_testing.api import embedded_api
from dra_testing.driver.kubelet import Claim
from dra_testing.guest.gadgets import GADGETS
from dra_testing.guest.image import Image
from dra_testing.guest.qemu import ADAPTERS, DEVICES, Guest
from dra_testing.host.host_tree import CAPTURES
from dra_testing.objects import builders
from testcluster import kubeconfig
from testcluster.polling import wait_for

DRIVER, NODE = "host.dragoman.internal", "guest"
CLAIMS = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
CARDS = {"card1": "0000:01:00.0", "card2": "0000:02:00.0"}
PAIR = ("0000:04:01.0", "0000:04:01.1")
SOON = {"unplugged": {"evictAfter": "1s"}}
SETS = {
    **dict.fromkeys(("fuse", "tun", "kvm", "render")),
    "line": {
        "usb": [{"driver": "ftdi_sio", "serial": serial} for serial in ("METER*", "RELAY*", "A5*")],
        "give": ["tty"],
        "alias": "/dev/line",
        **SOON,
    },
    "disk": {"usb": [{"driver": "usb-storage"}], "alias": "/dev/stick", **SOON},
    "audio": {"nodes": ["/dev/snd"], **SOON},
    "card": {"pci": [{"vendor": "1b36", "driver": "vfio-pci"}], "alias": "/dev/card", **SOON},
    "pair": {"pci": [{"vendor": "8086", "driver": "vfio-pci"}], "alias": "/dev/card"},
}
REMOVED = ["removed:NoExecute", "removed:NoSchedule"]
REUSED = ["number-reused:NoExecute", "number-reused:NoSchedule"]


def until(what, condition):
    return wait_for(what, condition, 300.0, interval=0.5)


class Node:
    def __init__(self, folder, api):
        self.api, self.folder, self.claims = api, folder, {}
        self.api_port = int(api.url.rpartition(":")[2])
        self.guest = Guest(folder, Image(folder), self.api_port)
        self.call = self.guest.call
        kubeconfig.write(folder / "kubeconfig", api.url)
        (folder / "sets.yaml").write_text(json.dumps({"sets": SETS}))
        api.ok("POST", "/api/v1/nodes", {"metadata": {"name": NODE}})

    def boot(self, *cards):
        self.guest.boot(*cards)
        self.call("forward", self.api_port)
        self.call("shell", "modprobe vfio_iommu_type1 allow_unsafe_interrupts=1")
        self.call("shell", "modprobe --all vfio-pci usb-storage")
        self.bind(*(CARDS[card] for card in cards), PAIR[0])

    def start_driver(self):
        files = f"--kubeconfig={self.folder}/kubeconfig", f"--option=sets={self.folder}/sets.yaml"
        self.call("start_driver", f"--node-name={NODE}", *files)
        until("the driver has published", lambda: "slices synchronized" in self.log())

    def log(self):
        return self.call("shell", "cat /run/driver.log")

    def bind(self, *addresses):
        for address in addresses:
            script = f"""
                cd /sys/bus/pci/devices/{address}
                echo vfio-pci > driver_override
                [ ! -e driver ] || echo {address} > driver/unbind
                echo {address} > /sys/bus/pci/drivers_probe
            """
            self.call("shell", script)

    def has(self, name):
        """Whether the kernel has a device, with its last node."""
        if name in CARDS:
            pattern = f"/sys/bus/pci/devices/{CARDS[name]}"
        else:
            last = {"usb-serial": "ttyUSB*/tty", "usb-storage": "host*/*/*/block/*"}
            inner = last.get(DEVICES[name]["driver"], "sound/*/control*")
            pattern = f"/sys/bus/usb/devices/[12]-{DEVICES[name]['port']}:1.0/{inner}"
        return bool(self.call("shell", f"ls -d {pattern} || true"))

    def plug(self, *names):
        for name in names:
            self.guest.plug(name)
            until(f"the kernel has {name}", lambda name=name: self.has(name))

    def unplug(self, *names):
        for name in names:
            self.guest.unplug(name)
            until(f"{name} is gone", lambda name=name: not self.has(name))

    def capture(self, name):
        if os.environ.get("DRAGOMAN_CAPTURE"):
            self.call("shell", "sleep 5")  # udev makes its links
            (CAPTURES / f"{name}.tar.gz").write_bytes(base64.b64decode(self.call("archive")))

    def taints(self):
        """The published devices, each with its taints."""
        slices = self.api.ok("GET", "/apis/resource.k8s.io/v1/resourceslices")["items"]
        return {
            d["name"]: [f"{t['key'].partition('/')[2]}:{t['effect']}" for t in d.get("taints", ())]
            for item in slices
            for d in item["spec"].get("devices", ())
        }

    def publishes(self, device, taints=()):
        until(f"{device} has {taints}", lambda: set(taints) <= set(self.taints()[device]))
        if not taints:
            until(f"{device} has no taint", lambda: not self.taints()[device])

    def reports(self, text):
        until(f"an Event says {text!r}", lambda: text in str(self.api.ok("GET", "/api/v1/events")))

    def run(self, name, device):
        """Allocates a device to a claim, prepares it, and starts a container of the same name."""
        self.publishes(device)
        claim = self.api.ok("POST", CLAIMS, builders.claim(name, builders.request("r")))
        claim["status"] = builders.allocated(builders.result(DRIVER, NODE, device))
        self.api.ok("PUT", f"{CLAIMS}/{name}/status", claim)
        self.claims[name] = Claim("default", name, claim["metadata"]["uid"])
        assert self.call("kubelet", "prepare", self.claims[name]) == ""
        return self.restart(name)

    def restart(self, name):
        """Returns the paths in the container, or None if it cannot start."""
        return self.call("start_container", self.claims[name].uid, name)

    def end(self, *names):
        for name in names:
            assert self.call("kubelet", "unprepare", self.claims.pop(name)) == ""
            self.api.ok("DELETE", f"{CLAIMS}/{name}")

    def line(self, name):
        return self.call("read_serial", name, "/dev/line")

    def disk(self, name):
        return self.call("read_disk", name, "/dev/stick")

    def card(self, name):
        return self.call("read_vfio", name, "/dev/card")


@pytest.fixture(scope="module")
def running():
    with tempfile.TemporaryDirectory(prefix="guest") as folder, embedded_api.serve() as api:
        made = Node(Path(folder), api)
        try:
            made.boot(*CARDS)
            if os.environ.get("DRAGOMAN_CAPTURE"):
                capture_all(made)
            made.start_driver()
            yield made
        finally:
            made.guest.switch_off()


@pytest.fixture
def node(running):
    yield running
    print(running.log())  # noqa: T201 - pytest shows it after a failure


def capture_all(node):
    names = [*(name for name in ADAPTERS if name != "stranger"), "photos", "speaker"]
    node.plug(*names)
    node.call("shell", "modprobe vhci-hcd")
    for number, name in enumerate(GADGETS, 1):
        node.call("plug_gadget", name)
        interface = f"ls /sys/bus/usb/devices/3-{number}:1.0; sleep 3"
        until(f"the kernel has {name}", lambda script=interface: node.call("shell", script))
    node.capture("all")
    for name in GADGETS:
        node.call("unplug_gadget", name)
    node.unplug(*names)


@pytest.mark.parametrize(
    "lines",
    [
        {"meter": "line-meter001", "relay": "line-relay002"},
        {"twin1": "line-a50285bi", "twin2": "line-1-1-4"},
    ],
    ids=["serial numbers", "twins"],
)
def test_adapters_that_return_in_the_other_order_evict_their_pods(node, lines):
    first, second = lines
    for name, device in lines.items():
        node.plug(name)
        node.run(name, device)
        assert node.line(name) == name
    node.unplug(first, second)
    node.plug(second, first)
    assert node.line(first) == second, "a running container keeps its number"
    for name, device in lines.items():
        node.publishes(device, REUSED)
        node.reports(f"device {device} of claim default/{name}: the number of /dev/ttyUSB")
        until("a new container is right", lambda n=name: node.restart(n) and node.line(n) == n)
    node.end(first)
    until("what the second pod can open is withheld", lambda: lines[first] not in node.taints())
    assert node.taints()[lines[second]] == REUSED
    node.end(second)
    node.publishes(lines[first])
    node.publishes(lines[second])
    node.unplug(first, second)


def test_a_container_has_the_links_that_udev_makes_for_its_adapter_alone(node):
    by_id = "/dev/serial/by-id/usb-QEMU_QEMU_USB_SERIAL_METER001-if00-port0"
    by_path = "/dev/serial/by-path/pci-0000:00:03.0-usb-0:1.1:1.0-port0"
    by_path_with_version = by_path.replace("-usb-", "-usbv2-")
    node.plug("relay", "meter")
    until("udev has seen the other", lambda: node.call("shell", "ls /dev/serial/by-id/*RELAY*"))
    node.run("meter", "line-meter001")
    expected = {"/dev/ttyUSB1", "/dev/line", by_id, by_path, by_path_with_version}
    until("it has its names", lambda: set(node.restart("meter")) == expected)
    assert node.call("read_serial", "meter", by_id) == "meter"
    node.end("meter")
    node.unplug("relay", "meter")
    until("the driver has noticed", lambda: "line-meter001" not in node.taints())


def test_no_container_starts_while_a_stranger_has_the_path_of_its_adapter(node):
    node.plug("meter")
    assert "/dev/ttyUSB0" in node.run("meter", "line-meter001")
    node.unplug("meter")
    node.plug("stranger")
    node.publishes("line-meter001", REMOVED)
    until("no container starts", lambda: node.restart("meter") is None)
    node.plug("meter")
    assert "/dev/ttyUSB1" in until("a container starts", lambda: node.restart("meter"))
    assert node.line("meter") == "meter"
    node.end("meter")
    node.unplug("stranger")


def test_a_pod_stays_if_its_adapter_is_rebound_and_its_old_number_is_dead(node):
    assert "/dev/ttyUSB1" in node.run("meter", "line-meter001")
    folder = "/sys/bus/usb/drivers/ftdi_sio"
    node.call("shell", f"echo 1-1.1:1.0 > {folder}/unbind; echo 1-1.1:1.0 > {folder}/bind")
    until("the new path", lambda: "/dev/ttyUSB0" in (node.restart("meter") or ()))
    assert node.line("meter") == "meter"
    node.publishes("line-meter001")
    node.end("meter")
    node.unplug("meter")


def test_a_disk_is_published_with_its_block_node_and_followed_to_another_letter(node):
    disks = {"photos": "disk-stick123", "backup": "disk-stick456"}
    node.call("shell", "echo 8 > /sys/module/usb_storage/parameters/delay_use")
    for name, device in disks.items():
        node.guest.plug(name)
        node.publishes(device)
        assert node.has(name)
        node.run(name, device)
        assert node.disk(name) == name
        node.call("shell", "echo 1 > /sys/module/usb_storage/parameters/delay_use")
    node.unplug(*disks)
    node.plug(*reversed(disks))
    for name, device in disks.items():
        node.publishes(device, REUSED)
        until("a new container is right", lambda n=name: node.restart(n) and node.disk(n) == n)
    node.end(*disks)
    node.unplug(*disks)


def test_the_folder_of_sound_cards_is_unplugged_with_its_last_card(node):
    node.plug("speaker")
    node.run("music", "audio")
    until("it has the card", lambda: "/dev/snd/controlC0" in node.restart("music"))
    assert "QEMU USB Audio" in node.call("read_sound_card", "music", "/dev/snd/controlC0")
    node.unplug("speaker")
    node.publishes("audio", REMOVED)
    until("no container starts", lambda: node.restart("music") is None)
    node.end("music")


def test_a_group_is_offered_once_all_its_functions_are_bound(node):
    node.reports(f"{PAIR[1]} is in the same IOMMU group and has the driver e1000e")
    assert "pair-0000-04-01-0" not in node.taints()
    node.bind(PAIR[1])
    node.run("pair", "pair-0000-04-01-0")
    assert node.card("pair") == list(PAIR)
    node.end("pair")


def test_cards_that_swap_their_groups_while_the_machine_runs_evict_their_pods(node):
    devices = {name: f"card-0000-0{name[-1]}-00-0" for name in CARDS}
    for name, device in devices.items():
        node.run(name, device)
        assert node.card(name) == [CARDS[name]]
    node.unplug(*CARDS)
    for name in reversed(CARDS):
        node.plug(name)
        node.bind(CARDS[name])
    for name, device in devices.items():
        node.publishes(device, REUSED)
        until("it has its card", lambda n=name: node.restart(n) and node.card(n) == [CARDS[n]])
    node.end(*CARDS)
    node.unplug(*CARDS)
    for name, address in CARDS.items():
        node.plug(name)
        node.bind(address)


def test_after_a_reboot_the_card_that_inherits_a_group_has_one_claim(node):
    first = node.run("card1", "card-0000-01-00-0")
    node.run("card2", "card-0000-02-00-0")
    node.plug("meter", "relay")
    for name, device in {"meter": "line-meter001", "relay": "line-relay002"}.items():
        node.run(name, device)
    node.call("shell", "sync")
    node.guest.switch_off()
    node.boot("card2")
    node.bind(PAIR[1])
    node.capture("after-reboot")
    node.plug("relay", "meter")
    node.start_driver()
    assert until("the second pod starts", lambda: node.restart("card2")) == first
    assert node.card("card2") == [CARDS["card2"]]
    assert "not plugged in" in node.call("kubelet", "prepare", node.claims["card1"])
    assert node.restart("card1") is None
    node.publishes("card-0000-01-00-0", REMOVED)
    for name in ("meter", "relay"):
        until("a container starts", lambda name=name: node.restart(name))
        assert node.line(name) == name
    assert [name for name, taints in node.taints().items() if taints] == ["card-0000-01-00-0"]

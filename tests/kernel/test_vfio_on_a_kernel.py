"""The driver of ``examples/vfio`` on Debian's kernel in QEMU: `make test-kernel`.

The tests are one scenario on one machine, which boots three times. No runtime runs in the guest:
a container is the device nodes that were made from a claim's CDI file at its start.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from dra_testing.api import embedded_api
from dra_testing.driver.kubelet import Claim
from dra_testing.guest import inner_qemu, vfio_example
from dra_testing.guest.image import Image
from dra_testing.guest.qemu import Guest
from dra_testing.objects import builders
from testcluster import kubeconfig
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

DRIVER, NODE = "vfio.example.com", "guest"
CLAIMS = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
#: The address of each device. The pair is two functions behind a bridge, and cannot be unplugged.
CARDS = {"nic": "0000:01:00.0", "rng": "0000:02:00.0", "pair": "0000:04:01.0"}
SECOND_OF_PAIR = "0000:04:01.1"
#: In the last boot, two cards of two functions each have the slots of the first two.
GPUS = {
    "gpu": "0000:01:00.0",
    "gpu-audio": "0000:01:00.1",
    "display": "0000:02:00.0",
    "display-rng": "0000:02:00.1",
}
ADDRESSES = CARDS | GPUS
HOST_BRIDGE = "0000:00:00.0"
HOST_DRIVERS = {
    "nic": "e1000e",
    "rng": "virtio-pci",
    "pair": "e1000e",
    "gpu": "virtio-pci",
    "gpu-audio": "snd_hda_intel",
}
IDS = {"nic": "8086:10d3", "rng": "1af4:1044", "pair": "8086:10d3", "gpu": "1af4:1050"}
WITHHELD = {
    "0000:00:04.0": "0000:00:04.0 is a storage controller",
    "0000:00:03.0": "0000:00:03.0 cannot be reset",
    "0000:00:1f.3": "0000:00:1f.0 is in the IOMMU group",
    "0000:03:00.0": "0000:03:00.0 is a bridge",
}
REMOVED = {"removed:NoExecute", "removed:NoSchedule"}


def until(what, condition):
    return wait_for(what, condition, 300.0, interval=0.5)


def device(card):
    return "pci-" + ADDRESSES[card].replace(":", "-").replace(".", "-")


class Node:
    """A claim and its container have the name of their card."""

    def __init__(self, folder, api):
        self.api, self.folder, self.claims = api, folder, {}
        self.api_port = int(api.url.rpartition(":")[2])
        self.guest = Guest(folder, Image(folder), self.api_port)
        self.call = self.guest.call
        kubeconfig.write(folder / "kubeconfig", api.url)
        api.ok("POST", "/api/v1/nodes", {"metadata": {"name": NODE}})
        # The guest cannot store what Python compiles.
        compiles = f"import {vfio_example.__name__} as example; example.import_driver()"
        environment = {"PYTHONPATH": REPOSITORY / "tests/support"}
        subprocess.run([sys.executable, "-c", compiles], env=environment, check=True)

    def boot(self, *cards):
        self.guest.boot(*cards)
        self.call("forward", self.api_port)
        # The emulated IOMMU does not remap interrupts. Never allow this on a real node.
        self.shell("modprobe vfio_iommu_type1 allow_unsafe_interrupts=1")
        self.shell("modprobe vfio-pci")

    def start_driver(self, *named):
        addresses = ",".join(named or [*CARDS.values(), SECOND_OF_PAIR, *WITHHELD])
        self.call(
            "start_module",
            vfio_example.__name__,
            f"--node-name={NODE}",
            f"--kubeconfig={self.folder}/kubeconfig",
            f"--option=addresses={addresses}",
            "--rescan-interval=3600",  # so only uevents and the driver itself cause a scan
        )
        until("the driver has published", lambda: "slices synchronized" in self.log())

    def shell(self, script):
        return self.call("shell", script)

    def log(self):
        return self.shell("cat /run/driver.log")

    def kernel_driver(self, address):
        link = self.shell(f"readlink /sys/bus/pci/devices/{address}/driver || true")
        return Path(link).name

    def is_with_host(self, card):
        address = ADDRESSES[card]
        assert self.kernel_driver(address) == HOST_DRIVERS[card]
        assert self.shell(f"cat /sys/bus/pci/devices/{address}/driver_override") == "(null)"
        return True

    def devices(self):
        slices = self.api.ok("GET", "/apis/resource.k8s.io/v1/resourceslices")["items"]
        return {d["name"]: d for item in slices for d in item["spec"].get("devices", ())}

    def taints(self, card):
        """Returns None if the card is not published."""
        if found := self.devices().get(device(card)):
            return {f"{t['key'].partition('/')[2]}:{t['effect']}" for t in found.get("taints", ())}
        return None

    def publishes(self, card, taints=frozenset()):
        until(f"{card} has the taints {taints}", lambda: self.taints(card) == taints)

    def reports(self, text):
        until(f"an Event says {text!r}", lambda: text in str(self.api.ok("GET", "/api/v1/events")))

    def allocate(self, card, *more):
        results = []
        for wanted in (card, *more):
            self.publishes(wanted)
            results.append(builders.result(DRIVER, NODE, device(wanted)))
        request = builders.request("r", count=len(results))
        claim = self.api.ok("POST", CLAIMS, builders.claim(card, request))
        claim["status"] = builders.allocated(*results)
        self.api.ok("PUT", f"{CLAIMS}/{card}/status", claim)
        self.claims[card] = Claim("default", card, claim["metadata"]["uid"])

    def kubelet(self, method, card):
        return self.call("kubelet", method, self.claims[card], DRIVER)

    def start_container(self, card):
        """Returns the path of the group in the container, or None if that cannot start."""
        paths = self.call("start_container", self.claims[card].uid, card, DRIVER)
        return paths and paths[-1]

    def run(self, card):
        self.allocate(card)
        assert self.kubelet("prepare", card) == ""
        return self.start_container(card)

    def ids(self, card, group):
        return self.call("read_pci_ids", card, group, CARDS[card])

    def run_machine(self, card, owner=inner_qemu.USER, lockable_mib=64):
        """Returns the IDs of the card as a virtual machine sees it, or else QEMU's error."""
        return self.call("run_machine", self.claims[card], DRIVER, owner, lockable_mib)

    def end(self, card):
        assert self.kubelet("unprepare", card) == ""
        self.api.ok("DELETE", f"{CLAIMS}/{card}")

    def kill_before_bind(self, method, card):
        """Returns once the next instance of the driver serves."""
        starts = self.log().count("serving")
        self.shell(f"touch {vfio_example.KILL}")
        with pytest.raises(AssertionError, match="UNAVAILABLE"):
            self.kubelet(method, card)
        until("the driver is back", lambda: self.log().count("serving") > starts)


@pytest.fixture(scope="module")
def running():
    with tempfile.TemporaryDirectory(prefix="guest") as folder, embedded_api.serve() as api:
        made = Node(Path(folder), api)
        try:
            made.boot("nic", "rng")
            made.start_driver()
            yield made
        finally:
            made.guest.switch_off()


@pytest.fixture
def node(running):
    yield running
    print(running.log())  # noqa: T201 - pytest shows it after a failure


@pytest.fixture(scope="module")
def with_gpus(running):
    """Boots the machine again, so the tests that use this come last."""
    running.guest.switch_off()
    running.boot(*GPUS)
    running.start_driver(*GPUS.values(), HOST_BRIDGE)


def test_it_offers_the_named_cards_that_the_host_can_spare(node):
    assert set(node.devices()) == set(map(device, CARDS))
    attributes = node.devices()[device("rng")]["attributes"]
    assert attributes["resource.kubernetes.io/pciBusID"] == {"string": CARDS["rng"]}
    assert attributes["resource.kubernetes.io/pcieRoot"] == {"string": "pci0000:00"}
    for reason in WITHHELD.values():
        node.reports(reason)


@pytest.mark.parametrize("card", CARDS)
def test_a_container_reads_the_card_and_the_host_gets_it_back(node, card):
    group = node.run(card)
    assert node.ids(card, group) == IDS[card]
    assert node.taints(card) == set()
    node.end(card)
    assert node.is_with_host(card)
    assert node.kernel_driver(SECOND_OF_PAIR) == "e1000e"


@pytest.mark.parametrize("card", CARDS)
def test_a_virtual_machine_shows_the_card_and_the_host_gets_it_back(node, card):
    node.run(card)
    assert node.run_machine(card) == IDS[card]
    node.end(card)
    assert node.is_with_host(card)


def test_a_virtual_machine_must_own_the_files_and_lock_its_memory(node):
    node.run("nic")
    assert "Permission denied" in node.run_machine("nic", owner=0)
    assert "Cannot allocate memory" in node.run_machine("nic", lockable_mib=8)
    assert node.run_machine("nic") == IDS["nic"]
    node.end("nic")


def test_a_card_whose_interface_came_up_after_the_scan_stays_with_the_host(node):
    interface = node.shell(f"ls /sys/bus/pci/devices/{CARDS['nic']}/net")
    node.allocate("nic")
    node.shell(f"ip link set {interface} up")
    assert f"has the interface {interface}, which is up" in node.kubelet("prepare", "nic")
    assert node.is_with_host("nic")
    node.shell(f"ip link set {interface} down")
    node.end("nic")
    node.shell(f"echo change > /sys/bus/pci/devices/{CARDS['nic']}/uevent")


def test_the_driver_is_killed_before_it_binds_vfio(node):
    node.allocate("nic")
    node.kill_before_bind("prepare", "nic")
    until("the host has the card again", lambda: node.is_with_host("nic"))
    assert node.kubelet("prepare", "nic") == ""
    assert node.ids("nic", node.start_container("nic")) == IDS["nic"]


def test_the_driver_is_killed_before_it_binds_the_driver_of_the_host(node):
    node.kill_before_bind("unprepare", "nic")
    assert node.kernel_driver(CARDS["nic"]) == ""
    node.end("nic")
    assert node.is_with_host("nic")


def test_a_card_that_a_process_holds_returns_once_that_ends(node):
    node.call("start_holder", "nic", node.run("nic"), CARDS["nic"])
    assert "a process still has /dev/vfio/" in node.kubelet("unprepare", "nic")
    assert node.kernel_driver(CARDS["nic"]) == "vfio-pci"
    node.publishes("nic", {"unprepare-failed:NoSchedule"})
    assert node.ids("rng", node.run("rng")) == IDS["rng"]
    node.end("rng")

    node.call("end_holder")

    node.end("nic")
    assert node.is_with_host("nic")
    node.publishes("nic")


def test_a_card_that_an_admin_rebinds_under_a_claim_is_reset_for_the_next(node):
    address = CARDS["nic"]
    node.run("nic")
    node.shell(f"echo > /sys/bus/pci/devices/{address}/driver_override")
    node.shell(f"echo {address} > /sys/bus/pci/drivers/vfio-pci/unbind")
    node.shell(f"echo {address} > /sys/bus/pci/drivers/e1000e/bind")
    node.publishes("nic", REMOVED)
    node.reports(f"{address} was unbound from vfio-pci")
    node.shell(f": > {vfio_example.RESETS}")

    node.end("nic")
    assert node.is_with_host("nic")
    assert node.shell(f"cat {vfio_example.RESETS}") == ""

    group = node.run("nic")
    assert node.shell(f"cat {vfio_example.RESETS}") == address
    assert node.ids("nic", group) == IDS["nic"]
    node.end("nic")


def test_a_claim_keeps_both_cards_while_a_process_holds_one(node):
    node.allocate("nic", "rng")
    assert node.kubelet("prepare", "nic") == ""
    node.call("start_holder", "nic", node.start_container("nic"), CARDS["rng"])
    assert "a process still has /dev/vfio/" in node.kubelet("unprepare", "nic")
    assert node.kernel_driver(CARDS["nic"]) == "vfio-pci"

    node.call("end_holder")

    node.end("nic")
    assert node.is_with_host("nic")
    assert node.is_with_host("rng")


def test_no_card_gets_the_number_of_one_that_is_unplugged_under_a_claim(node):
    node.run("rng")
    node.guest.unplug("rng")
    node.publishes("rng", REMOVED)
    node.reports(f"{CARDS['rng']} was unplugged")
    until("no container starts", lambda: node.start_container("rng") is None)
    node.allocate("nic")
    assert f"the pod that lost {CARDS['rng']}" in node.kubelet("prepare", "nic")
    assert node.is_with_host("nic")

    node.end("rng")

    assert node.kubelet("prepare", "nic") == ""
    node.end("nic")
    node.publishes("rng", None)
    node.guest.plug("rng")
    node.publishes("rng")


def test_a_card_is_unplugged_while_a_process_holds_it(node):
    node.call("start_holder", "rng", node.run("rng"), CARDS["rng"])
    node.guest.unplug("rng")
    node.publishes("rng", REMOVED)
    assert "a process still has /dev/vfio/" in node.kubelet("unprepare", "rng")
    assert node.ids("nic", node.run("nic")) == IDS["nic"]
    node.end("nic")

    node.call("end_holder")

    node.reports(f"{CARDS['rng']} is not plugged in")
    until("it is gone", lambda: CARDS["rng"] not in node.shell("ls /sys/bus/pci/devices"))
    node.end("rng")
    node.guest.plug("rng")
    node.publishes("rng")


def test_after_a_reboot_a_claim_gets_its_card_under_the_new_number(node):
    node.run("nic")
    node.run("pair")
    group = node.run("rng")
    node.guest.switch_off()
    node.api.ok("DELETE", f"{CLAIMS}/pair")
    node.boot("rng")
    assert node.is_with_host("rng")

    node.start_driver()

    assert node.kubelet("prepare", "rng") == ""
    new_group = node.start_container("rng")
    assert new_group != group
    assert node.ids("rng", new_group) == IDS["rng"]
    assert node.taints("rng") == set()
    assert "was unplugged" in node.kubelet("prepare", "nic")
    node.publishes("nic", {"removed:NoSchedule"})
    until("the deleted claim is released", lambda: "stale claim released" in node.log())
    assert node.is_with_host("pair")
    node.end("nic")
    node.end("rng")
    assert node.is_with_host("rng")


@pytest.mark.usefixtures("with_gpus")
def test_the_kernel_offers_a_bus_reset_only_to_a_first_function_and_refuses_it(node):
    """The example's made-up kernel does the same."""
    folders = {name: f"/sys/bus/pci/devices/{address}" for name, address in GPUS.items()}
    methods = {
        name: node.shell(f"cat {folder}/reset_method 2>/dev/null || echo no file")
        for name, folder in folders.items()
    }
    assert methods == {
        "gpu": "flr pm bus",
        "gpu-audio": "no file",
        "display": "bus",
        "display-rng": "flr pm",
    }
    assert "reset" not in node.shell(f"ls {folders['gpu-audio']}").split()
    with pytest.raises(AssertionError, match="Inappropriate ioctl for device"):
        node.shell(f"/bin/echo 1 > {folders['display']}/reset")


@pytest.mark.usefixtures("with_gpus")
def test_a_gpu_that_has_only_a_bus_reset_is_withheld(node):
    node.reports(f"{GPUS['display']} has only a bus reset")
    node.reports(f"{HOST_BRIDGE} is a bridge")
    assert set(node.devices()) == {device("gpu")}


@pytest.mark.usefixtures("with_gpus")
def test_a_virtual_machine_gets_a_gpu_whose_audio_has_no_reset(node):
    node.run("gpu")
    assert node.kernel_driver(GPUS["gpu-audio"]) == "vfio-pci"
    assert node.run_machine("gpu") == IDS["gpu"]

    node.end("gpu")

    assert node.shell(f"cat {vfio_example.RESETS}").split() == [GPUS["gpu"]] * 2
    assert node.is_with_host("gpu")
    assert node.is_with_host("gpu-audio")

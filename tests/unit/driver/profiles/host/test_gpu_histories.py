"""Random histories of cards, CDI specs and claims, for the profile host and the example nvml.

Once the spec is correct, no two pods keep one device, and none stays on another card. With only the
recipe's spec, no pod starts on another card.
"""

import importlib
import logging
import os
import random
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import pytest
import structlog

from dra_driver import api, testing
from dra_driver.profiles.host import HostProfile
from dra_driver.profiles.host.machine import Machine
from dra_testing.host.gpu_machine import Card, GpuMachine, card_number
from dra_testing.host.host_tree import status
from dra_testing.plugins.soak import cases
from testcluster.repository import REPOSITORY

FIRST_SEED = int(os.environ["DRAGOMAN_SEED"])
#: How a node gets its specs.
RECIPE = "the service alone, which can be late"
BOTH = "also an old spec in /etc/cdi"
ETC = "only /etc/cdi, now and then"
TORN = "both, and damaged, cut or doubled"
INDEXES = "both, and the old one has only indexes"
SETUPS = (RECIPE, BOTH, ETC, TORN, INDEXES)


class Host(HostProfile):
    def __init__(self, context):
        options = context.options()
        machine = Machine(Path(options["dev"]), Path(options["sysfs"]), status)
        super().__init__(context, machine, watch=lambda *_: None)


@dataclass(eq=False)
class Pod:
    claim: api.Claim
    device: api.Device
    #: The kubelet keeps the name from its first call until a reboot.
    cdi_name: str = ""
    #: A container keeps the nodes with which it has started.
    nodes: list | None = None


class History:
    def __init__(self, driver, setup, seed, folder):
        self.random = random.Random(seed)
        self.setup = setup
        self.count = Counter()
        self.pods = []
        self.mig_share = self.random.choice([0, 0, 0.5, 1])
        cards = [self.new_card() for _ in range(self.random.randint(2, 4))]
        has_drm = self.random.random() < 0.5
        machine = self.machine = GpuMachine(folder, folder / "cdi", cards, has_drm=has_drm)
        if setup != RECIPE:
            machine.generate(machine.etc, has_uuids=setup != INDEXES)
        if setup not in (ETC, INDEXES):
            machine.generate(machine.run)
        self.is_host = driver is Host
        options = machine.host_options if self.is_host else machine.nvml_options
        self.node = testing.Node(driver, folder, options)

    def new_card(self):
        self.count["cards"] += 1
        card = Card(self.count["cards"])
        if self.random.random() < self.mig_share:
            card.partition(self.random.randint(1, 3))
        return card

    def run(self):
        weights = {
            self.reboot: 3,
            self.claim: 5,
            self.generate: 2,
            self.tear: 2,
            self.repartition: 1,
            self.release: 1,
            self.restart: 1,
        }
        self.settle()
        for step in self.random.choices(list(weights), weights.values(), k=20):
            step()
            self.settle()
        self.correct_spec()
        while self.pods:
            self.release()
        self.settle()
        offered = {self.devices[name].attributes["uuid"] for name in self.free}
        assert offered == self.machine.uuids(), "a correct spec does not bring back all devices"

    # -- what the framework, the kubelet and Kubernetes do after a change

    def settle(self):
        (self.pool,) = self.node.pools()
        self.devices = {device.name: device for device in self.pool.devices}
        if evicted := next(filter(self.is_evicted, self.pods), None):
            self.count["evictions"] += 1
            assert self.setup != RECIPE, f"a pod is evicted from {evicted.device.name}"
            self.end(evicted)
            self.settle()
            return
        self.free = {name for name, device in self.devices.items() if not device.taints}
        for pod in self.pods:
            name = pod.device.name
            self.free.discard(name)
            if name not in self.devices and self.pool.current_name:
                self.free.discard(self.pool.current_name(name))
            self.start(pod)
        self.check()

    def is_evicted(self, pod):
        """No time passes, so the recipe's ten minutes never end."""
        device = self.devices.get(pod.device.name)
        if device:
            return any(taint.effect == "NoExecute" for taint in device.taints)
        return bool(self.pool.evict_after) and self.pool.evict_after(pod.device) == 0

    def start(self, pod):
        try:
            prepared = self.node.prepare(pod.claim)
        except api.DraError:
            return
        pod.cdi_name = pod.cdi_name or prepared.cdi_devices[0]
        if pod.nodes is None:
            pod.nodes = self.machine.resolve(pod.cdi_name)
            self.count["starts"] += pod.nodes is not None

    def check(self):
        is_correct = self.machine.has_correct_spec()
        parts = Counter()
        for pod in (pod for pod in self.pods if pod.nodes):
            card, part = self.machine.opened(pod.nodes)
            parts[part] += 1
            # A device that is named by an index stands for whichever card has that index.
            uuid = pod.device.attributes.get("serial" if self.is_host else "uuid")
            if part and uuid and card.number != card_number(uuid):
                self.count["pods on another card"] += 1
                assert self.setup != RECIPE, f"a pod of {uuid} starts on {card.uuid}"
                assert not is_correct, f"a pod of {uuid} stays on {card.uuid}"
        twice = [part for part, pods in parts.items() if part and pods > 1]
        assert not (twice and is_correct), f"two pods keep {twice}"

    def end(self, pod):
        self.pods.remove(pod)
        self.node.unprepare(pod.claim)

    # -- steps

    def reboot(self):
        machine = self.machine
        self.change_cards()
        machine.remove_specs(machine.run)
        is_timely = self.setup != ETC and self.random.random() < 0.6
        machine.boot(knows_uuids=is_timely or not self.is_host or self.random.random() < 0.8)
        if is_timely:
            machine.generate(machine.run)
        for pod in self.pods:
            pod.cdi_name = ""
            pod.nodes = None
        self.node.reboot()

    def change_cards(self):
        slots = self.machine.slots
        change = self.random.choice(["nothing", "swap", "remove", "replace", "add"])
        if change == "swap" and len(slots) > 1:
            first, second = self.random.sample(sorted(slots), 2)
            slots[first], slots[second] = slots[second], slots[first]
        elif change == "remove" and len(slots) > 1:
            del slots[self.random.choice(sorted(slots))]
        elif change == "replace":
            slots[self.random.choice(sorted(slots))] = self.new_card()
        elif change == "add":
            slots[self.random.randrange(6)] = self.new_card()

    def generate(self, **how):
        self.machine.update()  # the toolkit opens the GPUs
        by_hand = self.setup in (BOTH, TORN) and self.random.random() < 0.2
        folder = self.machine.etc if by_hand or self.setup == ETC else self.machine.run
        self.machine.generate(folder, **how)

    def tear(self):
        if self.setup != TORN:
            return
        how = self.random.choice([{"share": self.random.random()}, {"name": "second.json"}, None])
        if how:
            self.generate(**how)
        else:
            self.machine.damage(self.machine.run)

    def correct_spec(self):
        self.machine.remove_specs(self.machine.etc)
        self.machine.remove_specs(self.machine.run)
        self.generate()
        self.settle()

    def repartition(self):
        used = {self.machine.opened(pod.nodes)[0] for pod in self.pods if pod.nodes}
        idle = [card for card in self.machine.cards if card not in used]
        if idle and self.mig_share:
            self.random.choice(idle).partition(self.random.randint(0, 3))
            self.generate()

    def claim(self):
        if self.free:
            name = self.random.choice(sorted(self.free))
            self.pods.append(Pod(self.node.claim(name), self.devices[name]))

    def release(self):
        if self.pods:
            self.end(self.random.choice(self.pods))

    def restart(self):
        self.node.restart(kill=self.random.random() < 0.5)


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    """Logging and waiting for the disk would take most of the time."""
    monkeypatch.setattr(os, "fsync", lambda _: None)
    config = structlog.get_config()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    yield
    structlog.configure(**config)


def run(driver, seeds, folder):
    """Each setup gets a fifth of the histories. Returns what has happened in all."""
    count = Counter()
    for seed in seeds:
        history = History(driver, SETUPS[seed % len(SETUPS)], seed, folder / str(seed))
        try:
            history.run()
        except AssertionError as error:
            error.add_note(f"DRAGOMAN_SEED={seed}, with {history.setup}")
            raise
        count += history.count
    return count


@pytest.mark.soak
def test_a_gpu_of_the_profile_host_goes_to_one_pod(tmp_path):
    seeds = range(FIRST_SEED, FIRST_SEED + cases(5, 50))
    assert run(Host, seeds, tmp_path)["starts"] > 0


@pytest.mark.soak
@pytest.mark.slow
def test_a_gpu_of_the_example_nvml_goes_to_one_pod(tmp_path, monkeypatch):
    for folder in ("", "tests", "tests/fake"):
        monkeypatch.syspath_prepend(REPOSITORY / "examples/nvml" / folder)
    driver = importlib.import_module("made_up_gpus").DriverOnMadeUpGpus
    count = run(driver, range(FIRST_SEED, FIRST_SEED + cases(10, 10)), tmp_path)
    assert count["starts"] > 0

"""The profile host and the example nvml on one node, and their claims from the previous release."""

import os
import sys
import tempfile

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.host.gpu_machine import Card, GpuMachine
from dra_testing.host.host_driver import DRIVER as HOST
from dra_testing.host.host_driver import OnTree
from dra_testing.objects import builders, pods
from dra_testing.programs import earlier_release
from testcluster.repository import REPOSITORY

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::dra_sandbox.sandbox.PathWarning"),
]

NVML = "nvml.example.com"
#: The last release whose claims did not record the files of their GPUs.
RELEASE = "0.16.0"
NODES = {HOST: "node-1", NVML: "node-2"}


@pytest.fixture
def sandbox(short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start("gpus", nodes=tuple(NODES.values())) as started:
        started.apply(*(builders.device_class(driver, driver) for driver in NODES))
        yield started


def machine_on(sandbox, node, folder, *cards):
    machine = GpuMachine(folder / node, sandbox.node(node).cdi, cards)
    machine.generate(machine.run)
    return machine


def run_driver(sandbox, node, driver, machine, root=REPOSITORY):
    profile = f"{OnTree.__module__}:OnTree"
    options = dict(machine.host_options)
    if driver == NVML:
        profile = "made_up_gpus:DriverOnMadeUpGpus"
        options = {key: machine.nvml_options[key] for key in ("cdi", "sys")}
    command = [sys.executable, "-m", "dra_driver"]
    if root != REPOSITORY:
        command = list(earlier_release.program(root, "dra_driver"))
    command += [f"--profile={profile}", *(f"--option={k}={v}" for k, v in options.items())]
    if driver == NVML:
        command.insert(0, "env")  # the sandbox names each driver of a node after its program
    folders = "tests/support", "tests/cluster", "examples/nvml", "examples/nvml/tests"
    paths = os.pathsep.join(str(root / folder) for folder in folders)
    return sandbox.run_driver(node, command, environment={"PYTHONPATH": paths})


def create_pod(sandbox, name, driver):
    sandbox.apply(
        builders.claim(name, builders.request("r", driver)),
        pods.sleeping_pod(name, {"r": {"resourceClaimName": name}}, {"a": ["r"]}),
    )


def taints(sandbox, driver):
    """Returns the keys of the taints of each published device."""
    specs = [item["spec"] for item in sandbox.objects("ResourceSlice")]
    devices = [d for spec in specs if spec["driver"] == driver for d in spec.get("devices", ())]
    return [sorted({taint["key"] for taint in device.get("taints", ())}) for device in devices]


def test_nvml_gives_a_gpu_to_no_pod_while_a_pod_has_it_from_host(sandbox, short_path):
    machine = machine_on(sandbox, "node-1", short_path, Card(1))
    run_driver(sandbox, "node-1", HOST, machine)
    create_pod(sandbox, "first", HOST)
    sandbox.container("first")

    create_pod(sandbox, "second", NVML)
    run_driver(sandbox, "node-1", NVML, machine)
    sandbox.wait("host gives way", lambda: taints(sandbox, HOST) == [[f"{HOST}/removed"]])
    assert taints(sandbox, NVML) == [[f"{NVML}/replaced"]]
    assert not sandbox.claim_of("second").get("status")

    sandbox.delete("Pod", "first")
    assert list(sandbox.container("second", timeout=120).devices) == ["/dev/nvidia0"]


def test_claims_survive_an_upgrade_and_a_rollback(sandbox, short_path, tmp_path):
    earlier_release.unpack_or_skip(RELEASE, tmp_path)
    machines = {}
    names = []
    for driver, node in NODES.items():
        machines[driver] = machine_on(sandbox, node, short_path, Card(1), Card(2).partition(2))
        run_driver(sandbox, node, driver, machines[driver], tmp_path)
        for number in range(2):
            names.append(f"{node}-{number}")
            create_pod(sandbox, names[-1], driver)
    files = {name: sandbox.container(name).devices for name in names}

    for step, root in enumerate((REPOSITORY, tmp_path, REPOSITORY)):
        for driver, node in NODES.items():
            sandbox.stop_driver(node)
            run_driver(sandbox, node, driver, machines[driver], root)
            # This pod gets the third device, so the driver has seen the other claims.
            name = f"{node}-later-{step}"
            create_pod(sandbox, name, driver)
            sandbox.container(name)
            assert taints(sandbox, driver) == [[], [], []]
            sandbox.delete("Pod", name)
        assert {name: sandbox.container(name).devices for name in names} == files

    for name in names:
        sandbox.delete("Pod", name)
    assert sandbox.objects("Pod") == []

"""Runs the driver in a sandbox, and its hook on real network namespaces. That needs root."""

import contextlib
import ctypes
import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from dra_sandbox.conformance import Conformance
from dra_sandbox.sandbox import Sandbox

from network_driver import NetworkDriver, parent

pytestmark = pytest.mark.dra_sandbox(check_paths=True)

CLASS = "{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: network.example.com}}"
EXAMPLE = Path(__file__).parents[1] / "example.yaml"
CLONE_NEWNET = 0x40000000


@pytest.fixture(scope="class")
def own_network() -> None:
    """Moves pytest, and all that it starts, away from the links of this machine."""
    if sys.platform != "linux" or ctypes.CDLL(None).unshare(CLONE_NEWNET):
        pytest.skip("needs root on Linux, for a network namespace")
    run("ip", "link", "set", "lo", "up")


def run(*command: str) -> str:
    return subprocess.check_output(command, text=True)


def links() -> list[str]:
    return sorted(name for _, name in socket.if_nameindex() if name.startswith("dra"))


@contextlib.contextmanager
def container(*flags: str) -> Iterator[int]:
    """Yields the ID of a process in the new namespaces that the flags of unshare name."""
    command = ["unshare", *flags, "sh", "-c", "echo $$; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        yield int(process.stdout.readline())


def run_hook(sandbox: Sandbox, pod: str, pid: int) -> str:
    """Does what the runtime does, and returns the error if there is one."""
    (hook,) = sandbox.container(pod).hooks
    env = dict(variable.split("=") for variable in hook["env"])
    state = json.dumps({"pid": pid, "annotations": {"pid": "text"}})
    done = subprocess.run(
        hook["args"], env=env, input=state, text=True, capture_output=True, check=False
    )
    assert bool(done.returncode) == bool(done.stderr)
    return done.stderr


def reported(sandbox: Sandbox, pod: str) -> tuple[str, str]:
    """Returns the interface and the address in the status of the pod's claim."""
    sandbox.wait_for_pod(pod)
    (device,) = sandbox.wait("a status", lambda: sandbox.claim_of(pod)["status"].get("devices"))
    return device["networkData"]["interfaceName"], device["networkData"]["ips"][0]


@pytest.fixture
def sandbox(own_network: None, dra_sandbox: Sandbox) -> Sandbox:
    dra_sandbox.run_driver("node-1", NetworkDriver)
    return dra_sandbox


@pytest.mark.usefixtures("own_network")
class TestConformance(Conformance):
    PROFILE = NetworkDriver

    def hardware(self, folder: Path) -> list[str]:
        return links()

    def reset_hardware(self, folder: Path) -> None:
        parent.remove()


def test_each_address_is_a_device(dra_sandbox: Sandbox) -> None:
    dra_sandbox.run_driver("node-1", NetworkDriver, {"subnet": "192.0.2.4/30"})
    (found,) = dra_sandbox.wait("it publishes", lambda: dra_sandbox.objects("ResourceSlice"))
    addresses = [device["attributes"]["address"]["string"] for device in found["spec"]["devices"]]
    assert addresses == ["192.0.2.5", "192.0.2.6"]


def test_a_pod_gets_the_interface_that_its_claim_reports(sandbox: Sandbox) -> None:
    sandbox.apply(CLASS, EXAMPLE)
    name, address = reported(sandbox, "network-a")
    sandbox.wait_for_pod("network-b")
    with container("--net") as pid:
        assert run_hook(sandbox, "network-a", pid) == ""
        assert run_hook(sandbox, "network-a", pid) == "", "as for a restarted container"
        sandbox.delete("Pod", "network-b")
        assert address in run("nsenter", f"-t{pid}", "-n", "ip", "address", "show", name, "up")
    sandbox.delete("Pod", "network-a")
    assert links() == []


def test_the_hook_takes_nothing_from_others(sandbox: Sandbox) -> None:
    sandbox.apply(CLASS, EXAMPLE)
    name, _ = reported(sandbox, "network-a")
    with container() as pid:
        assert "remove hostNetwork" in run_hook(sandbox, "network-a", pid)
    with container("--net") as pid:
        run("nsenter", f"-t{pid}", "-n", "ip", "link", "add", name, "type", "veth")
        assert "already has another interface" in run_hook(sandbox, "network-a", pid)
    with container("--net") as first, container("--net") as second:
        assert run_hook(sandbox, "network-a", first) == ""
        assert "give each pod its own claim" in run_hook(sandbox, "network-a", second)


def test_a_link_that_it_has_not_made_stays_as_it_is(sandbox: Sandbox) -> None:
    run("ip", "link", "add", parent.NAME, "type", "veth")
    before = run("ip", "link")
    sandbox.apply(CLASS, EXAMPLE)
    sandbox.wait("a refusal", lambda: "has not made" in str(sandbox.events("network-a")))
    sandbox.delete("Pod", "network-a")
    sandbox.delete("Pod", "network-b")
    assert run("ip", "link") == before


def test_a_pod_waits_while_an_ended_pod_has_its_address(sandbox: Sandbox) -> None:
    sandbox.apply(CLASS, EXAMPLE)
    sandbox.wait_for_pod("network-b")
    with container("--net") as lingering:
        assert run_hook(sandbox, "network-a", lingering) == ""
        sandbox.delete("Pod", "network-a")
        sandbox.apply(EXAMPLE)
        sandbox.wait("a refusal", lambda: "an ended pod" in str(sandbox.events("network-a")))
    with container("--net") as pid:
        assert run_hook(sandbox, "network-a", pid) == ""

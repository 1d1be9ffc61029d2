"""Runs the driver in a sandbox, with four simulated CPUs and a simulated runtime."""

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from dra_sandbox.conformance import Conformance
from dra_sandbox.sandbox import Sandbox, SandboxFailed
from fake_runtime import Runtime

from cpus_driver import CpusDriver
from cpus_driver import nri_pb2 as pb

GATES = {"DRANodeAllocatableResources": True}
pytestmark = pytest.mark.dra_sandbox(check_paths=True, feature_gates=GATES)

CLASS = "{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: cpus.example.com}}"
EXAMPLE = Path(__file__).parents[1] / "example.yaml"
OTHER = pb.Container(id="other")


# Outside of a class, each test gets its own.
@pytest.fixture(scope="class")
def options() -> Iterator[dict[str, str]]:
    with tempfile.TemporaryDirectory() as folder:  # tmp_path can be too long for a socket
        online = Path(folder, "devices/system/cpu/online")
        online.parent.mkdir(parents=True)
        online.write_text("0-3")
        state = Path(folder, "cpu_manager_state")
        state.write_text('{"policyName": "none"}')
        yield {"sysfs": folder, "cpu-manager-state": str(state), "nri-socket": f"{folder}/nri.sock"}


@pytest.fixture(scope="class")
def runtime(options: dict[str, str]) -> Iterator[Runtime]:
    with contextlib.closing(Runtime(Path(options["nri-socket"]))) as running:
        yield running


@pytest.fixture
def claimant(dra_sandbox: Sandbox, options: dict[str, str], runtime: Runtime) -> pb.Container:
    """The container of example.yaml, as NRI would describe it."""
    dra_sandbox.run_driver("node-1", CpusDriver, options)
    dra_sandbox.apply(CLASS, EXAMPLE)
    hooks = [pb.Hook(env=hook["env"]) for hook in dra_sandbox.container("cpus-user").hooks]
    runtime.wait_for_plugin()
    return pb.Container(id="claimant", hooks=pb.Hooks(create_runtime=hooks))


@pytest.mark.usefixtures("runtime")
class TestConformance(Conformance):
    PROFILE = CpusDriver

    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def set_options(cls, options: dict[str, str]) -> None:
        cls.OPTIONS = options


def test_a_pod_gets_a_cpu_which_others_leave(runtime: Runtime, claimant: pb.Container) -> None:
    runtime.run(OTHER)
    assert runtime.cpus == {"other": "0,1,2,3"}
    runtime.run(claimant)
    runtime.run(pb.Container(id="later"))
    assert runtime.cpus == {"claimant": "1", "other": "0,2,3", "later": "0,2,3"}
    runtime.stop("claimant")
    assert runtime.cpus == {"other": "0,1,2,3", "later": "0,1,2,3"}


def test_a_claim_that_is_not_prepared_gives_nothing(
    dra_sandbox: Sandbox, runtime: Runtime, claimant: pb.Container
) -> None:
    dra_sandbox.delete("Pod", "cpus-user")
    assert not runtime.create(claimant).annotations
    assert runtime.cpus == {"claimant": "0,1,2,3"}


@pytest.mark.parametrize("slash", ["/", r"\/"], ids=["runc", "crun 1.28"])
def test_the_hook_fails_unless_the_plugin_has_pinned(
    dra_sandbox: Sandbox, runtime: Runtime, claimant: pb.Container, slash: str
) -> None:
    (hook,) = dra_sandbox.container("cpus-user").hooks

    def status(annotations: dict[str, str]) -> int:
        state = json.dumps({"annotations": annotations}).replace("/", slash)
        return subprocess.run(hook["args"], input=state, text=True, check=False).returncode

    assert status({}) == 1
    assert status({"cpus.example.com/pinned-not": "true"}) == 1
    assert status(dict(runtime.create(claimant).annotations)) == 0


def test_claimants_wait_for_a_stopped_driver_which_then_corrects_the_others(
    dra_sandbox: Sandbox, runtime: Runtime, claimant: pb.Container
) -> None:
    needed = Path(dra_sandbox.container("cpus-user").devices["/dev/null"]["hostPath"])
    runtime.create(claimant)
    dra_sandbox.stop_driver("node-1")
    assert not needed.exists()
    names = [f"{number:064}" for number in range(200)]
    runtime.containers |= {name: pb.Container(id=name) for name in names}
    dra_sandbox.restart_driver("node-1")
    runtime.wait_for_plugin()
    assert runtime.cpus == {"claimant": "1"} | dict.fromkeys(names, "0,2,3")
    dra_sandbox.wait("claimants can be created", needed.exists)


def test_the_plugin_connects_again(runtime: Runtime, claimant: pb.Container) -> None:
    runtime.containers = {"claimant": claimant, "other": OTHER}
    runtime.plugin.close()
    runtime.wait_for_plugin()
    assert runtime.cpus == {"claimant": "1", "other": "0,2,3"}


@pytest.mark.parametrize("method", ["PostStartContainer", "StateChange"])
def test_a_claimant_waits_only_for_neighbours_that_came_before_it(
    runtime: Runtime, claimant: pb.Container, method: str
) -> None:
    runtime.create(OTHER)
    with pytest.raises(RuntimeError, match="starting on the claimed CPUs"):
        runtime.create(claimant)
    runtime.create(pb.Container(id="later"))
    runtime.start(OTHER, method)
    runtime.create(claimant)
    assert runtime.cpus == {"claimant": "1", "other": "0,2,3", "later": "0,2,3"}
    assert len(runtime.connections) == 1, "a registration can stall the node"


def test_a_neighbour_that_starts_too_slowly_is_moved_by_the_next_answer(
    dra_sandbox: Sandbox, runtime: Runtime, claimant: pb.Container
) -> None:
    def is_created() -> bool:
        with contextlib.suppress(RuntimeError):
            runtime.create(claimant)
        return "claimant" in runtime.cpus

    runtime.create(OTHER)
    dra_sandbox.wait("the claimant waits no longer", is_created)
    runtime.start(OTHER)
    assert runtime.cpus["other"] == "0,1,2,3"
    runtime.create(pb.Container(id="later"))
    assert runtime.cpus["other"] == "0,2,3"
    assert len(runtime.connections) == 1


def test_the_cpu_of_a_claimant_that_never_ran_is_shared_again(
    dra_sandbox: Sandbox, runtime: Runtime, claimant: pb.Container
) -> None:
    runtime.run(OTHER)
    runtime.create(claimant)
    dra_sandbox.delete("Pod", "cpus-user")
    runtime.create(pb.Container(id="later"))
    assert runtime.cpus["other"] == runtime.cpus["later"] == "0,1,2,3"


def test_a_cpu_stays_exclusive_until_its_last_container_stops(
    runtime: Runtime, claimant: pb.Container
) -> None:
    runtime.run(claimant)
    runtime.create(OTHER)
    runtime.run(pb.Container(id="second", hooks=claimant.hooks))
    runtime.start(OTHER)
    runtime.stop("claimant")
    assert runtime.cpus == {"second": "1", "other": "0,2,3"}


def test_a_runtime_that_answers_late_causes_no_warning(
    dra_sandbox: Sandbox, options: dict[str, str], runtime: Runtime
) -> None:
    runtime.registration_seconds = 2
    dra_sandbox.run_driver("node-1", CpusDriver, options)
    dra_sandbox.apply(CLASS, EXAMPLE)
    dra_sandbox.container("cpus-user")
    assert "DiscoveryFailed" not in [event["reason"] for event in dra_sandbox.objects("Event")]


@pytest.mark.parametrize(
    ("state", "error"),
    [('{"policyName": "static"}', "set cpuManagerPolicy to none"), ("", "cannot read")],
)
def test_it_starts_only_without_a_cpu_manager(
    dra_sandbox: Sandbox, options: dict[str, str], state: str, error: str
) -> None:
    Path(options["cpu-manager-state"]).write_text(state)
    dra_sandbox.run_driver("node-1", CpusDriver, options)
    with pytest.raises(SandboxFailed, match=error):
        dra_sandbox.wait("it publishes", lambda: dra_sandbox.objects("ResourceSlice"))


@pytest.mark.dra_sandbox(feature_gates={"DRANodeAllocatableResources": False})
@pytest.mark.usefixtures("runtime")
def test_no_cpu_is_offered_that_the_scheduler_would_not_count(
    dra_sandbox: Sandbox, options: dict[str, str]
) -> None:
    dra_sandbox.run_driver("node-1", CpusDriver, options)
    (found,) = dra_sandbox.wait("a slice", lambda: dra_sandbox.objects("ResourceSlice"))
    assert not found["spec"].get("devices")

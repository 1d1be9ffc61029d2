"""Pods have devices of profile host, while its sets change or another driver's card is drained."""

import json
import re
import tempfile

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.host.host_driver import DRIVER, OnTree
from dra_testing.host.host_tree import HostTree
from dra_testing.objects import builders, pods
from dra_testing.objects.builders import resource_slice
from dra_testing.programs.command_line import dra
from testcluster.polling import wait_for

pytestmark = pytest.mark.slow

NODE = "node-1"


@pytest.fixture
def sandbox(short_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start("in-use", nodes=(NODE,)) as made:
        yield made


@pytest.fixture
def tree(short_path):
    return HostTree(short_path / "machine")


def configure(tree, **sets):
    (tree.root / "sets.yaml").write_text(json.dumps({"sets": sets}))


def run_driver(sandbox, tree):
    options = {"sets": tree.root / "sets.yaml", "dev": tree.dev, "sysfs": tree.sys}
    sandbox.run_driver(NODE, OnTree, options | {"cdi": tree.root / "cdi"})


def start_pod(sandbox, name, device_set):
    selector = {"cel": {"expression": f"device.attributes['{DRIVER}'].set == '{device_set}'"}}
    sandbox.apply(
        builders.device_class("host", DRIVER),
        builders.claim(name, builders.request("r", "host", selectors=[selector])),
        pods.sleeping_pod(name, {"r": {"resourceClaimName": name}}, {"a": ["r"]}),
    )


def running(sandbox):
    alive = (pod for pod in sandbox.objects("Pod") if "deletionTimestamp" not in pod["metadata"])
    return {pod["metadata"]["name"] for pod in alive if pod["status"].get("phase") == "Running"}


def wait_unschedulable(sandbox, name):
    def is_decided():
        pod = sandbox.get("Pod", name)
        return pod["spec"].get("nodeName") or "Unschedulable" in str(pod["status"])

    wait_for(f"the scheduler has seen pod {name}", is_decided)
    assert not sandbox.get("Pod", name)["spec"].get("nodeName")


def test_the_microphone_of_a_split_set_waits_for_the_pod_of_the_camera(sandbox, tree):
    tree.usb("1-2", "046d:082d", {"video0": "video4linux", "snd/pcmC1D0c": "sound"})
    usb = {"usb": [{"vendor": "046d"}]}
    configure(tree, camera=usb | {"give": ["video", "sound"]})
    run_driver(sandbox, tree)
    start_pod(sandbox, "first", "camera")
    assert "/dev/snd/pcmC1D0c" in sandbox.container("first").devices

    configure(tree, camera=usb | {"give": ["video"]}, mic=usb | {"give": ["sound"]})
    sandbox.restart_driver(NODE)
    report = "claim default/first still has one of its nodes"
    wait_for("an Event names the claim", lambda: report in str(sandbox.events(NODE)))
    start_pod(sandbox, "second", "mic")

    wait_unschedulable(sandbox, "second")
    assert running(sandbox) == {"first"}
    sandbox.delete("Pod", "first")
    assert list(sandbox.container("second").devices) == ["/dev/snd/pcmC1D0c"]


@pytest.fixture
def gpu_of_two_drivers(sandbox, tree):
    """The pod "video" has a vendor's GPU through the set ``render``, and "healthy" has FUSE."""
    tree.gpu(0, "1002", "amdgpu")
    tree.virtual("fuse")
    render = {"nodes": ["/dev/dri/renderD*"], "shares": 8, "yieldToOtherDrivers": False}
    configure(tree, fuse={"enabled": True}, render=render)
    run_driver(sandbox, tree)
    texts = {"uuid": "GPU-5e1f9a0c", "resource.kubernetes.io/pciBusID": "0000:00:01.0"}
    attributes = {name: {"string": text} for name, text in texts.items()}
    sandbox.apply(resource_slice(NODE, {"name": "gpu-0", "attributes": attributes}))
    for name, device_set in {"video": "render", "healthy": "fuse"}.items():
        start_pod(sandbox, name, device_set)
        sandbox.wait_for_pod(name)


@pytest.mark.usefixtures("gpu_of_two_drivers")
def test_the_command_in_the_warning_of_a_drain_empties_the_card(sandbox):
    def run(command):
        result = dra(*command.split(), f"--kubeconfig={sandbox.kubeconfig}")
        assert result.status == 0, result.err
        return result

    sandbox.run("operator", "dra_operator", "--mode=observe", "--no-leader-election")
    wait_for("the operator runs", lambda: "caches synced" in sandbox.log("operator"), 60.0)
    warning = run("drain gpu-0").err
    assert running(sandbox) == {"video", "healthy"}

    (command,) = re.findall("to cover both drivers, run: dra (.*)", warning)
    run(f"{command} --yes")

    assert running(sandbox) == {"healthy"}
    run(command.replace("drain", "undrain"))
    assert sandbox.objects("devicemaintenances") == []


@pytest.mark.usefixtures("gpu_of_two_drivers")
def test_a_drain_by_uuid_evicts_the_pod_of_the_set_render(sandbox):
    sandbox.run("operator", "dra_operator", "--mode=observe", "--no-leader-election")
    wait_for("the operator runs", lambda: "caches synced" in sandbox.log("operator"), 60.0)

    done = dra("drain", "GPU-5e1f9a0c", "--yes", f"--kubeconfig={sandbox.kubeconfig}")

    assert done.rows[-1] == "Done: 2 devices drained"
    assert running(sandbox) == {"healthy"}


@pytest.mark.usefixtures("gpu_of_two_drivers")
def test_without_the_set_render_no_new_pod_gets_the_card(sandbox, tree):
    configure(tree, fuse={"enabled": True}, render={"enabled": False})
    sandbox.restart_driver(NODE)
    wait_for("it is tainted", lambda: "/removed" in str(sandbox.objects("ResourceSlice")))
    assert running(sandbox) == {"video", "healthy"}, "the workload has to be stopped, too"

    sandbox.delete("Pod", "video")
    start_pod(sandbox, "next", "render")

    wait_unschedulable(sandbox, "next")
    assert running(sandbox) == {"healthy"}

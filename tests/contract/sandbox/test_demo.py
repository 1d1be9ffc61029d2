"""``dra demo``: as it is, without each component in turn, and with components of Kubernetes."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from testcluster import build, fixtures
from testcluster.polling import wait_for
from testcluster.progress import Progress

pytestmark = pytest.mark.control_plane

#: The title of the step that fails without a component.
STEPS = {
    "kubelet": "Start a DRA driver on each node",
    "driver": "Start a DRA driver on each node",
    "controllers": "Create two pods",
    "scheduler": "Create two pods",
    "operator": "Repair the GPU",
    "fabric": "must first be attached",
}


@contextlib.contextmanager
def demo(folder: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    """A running demo with its files in ``folder``."""
    with subprocess.Popen(
        [sys.executable, "-m", "dra_cli", "demo", *options],
        env={**os.environ, "TMPDIR": str(folder)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


def finish(process: subprocess.Popen[str]) -> str:
    output, _ = process.communicate()
    return output


def test_it_completes_all_steps_and_removes_its_files(short_path: Path, monkeypatch) -> None:
    # The README's other sections leave these in the reader's shell.
    for name in ("KUBECONFIG", "DRA_DRIVER_KUBELET_ROOT", "DRA_DRIVER_CDI_DIR"):
        monkeypatch.setenv(name, "/folder/of/a/removed/sandbox")
    monkeypatch.setenv("DRA_DRIVER_NODE_NAME", "node-1")
    monkeypatch.setenv("DRA_DRIVER_LOG_LEVEL", "warning")
    with demo(short_path) as process:
        output = finish(process)
    assert process.returncode == 0, output
    prose = " ".join(output.split())
    assert "In a real cluster, the driver runs as a DaemonSet" in prose
    assert "operator, which is built on kopf" in prose
    logged = json.loads(re.search(r"NodePrepareResources.\n.* logged:\n(.*)", output)[1])
    shown_claim = re.search(r"kubectl get resourceclaim (\S+)", output)[1]
    assert logged["event"] == "claim operation completed"
    assert logged["operation"] == "prepare"
    assert logged["claim"] == f"default/{shown_claim}"
    assert "Pool node-1: 2 -> 4 devices, generation 1 -> 2" in output
    assert "Each simulated CPU counts as 100m, so the pod takes 300m of the node's" in output
    assert "Pod remote is waiting for its device to be attached" in output
    assert re.search(r"NoExecute .*DeviceTaintRule overheated-gpu", output)
    assert "fabric.example.com/Attached=True" in output
    events = re.findall(r"^Event .*", output, re.MULTILINE)
    assert len({event.partition(": ")[2] for event in events}) == 5
    assert [event for event in events if not event.partition(": ")[2]] == []
    assert "Demo completed" in output
    assert re.search(r"one-gpu in that file:\n(  .*\n)+ +deviceClassName: gpu.example.com", output)
    assert re.search(r"allocation:\n(  .*\n)+ +device: gpu-\d\n", output)
    assert re.search(r"dra explain pod/picky.*\n(.+\n)*.*80Gi", output)
    steps = re.findall(r"^== (\d+)/(\d+) .*\n   [A-Z]", output, re.MULTILINE)
    assert steps == [(str(n), "12") for n in range(1, 13)], "each step says why it happens"
    assert output.endswith("dra demo --keep\n")
    assert not list(short_path.iterdir())


@pytest.mark.parametrize("component", STEPS)
def test_it_fails_in_the_step_that_needs_a_missing_component(
    component: str, short_path: Path
) -> None:
    with demo(short_path, f"--without={component}") as process:
        output = finish(process)
    assert process.returncode == 1, output
    assert STEPS[component] in output.partition("Demo failed in")[2]


def test_with_the_scheduler_and_the_controllers_of_kubernetes(short_path: Path) -> None:
    programs = build.ensure("kube-1.37", Progress())
    options = ["--without=scheduler", "--without=controllers"]
    with demo(short_path, *options) as process, contextlib.ExitStack() as running:
        credentials = short_path / f"dragoman-{os.getuid()}" / "demo" / "kubeconfig"
        wait_for("the sandbox has started", credentials.exists, timeout=30)
        for name, more in (
            ("kube-controller-manager", "--controllers=*,-device-taint-eviction-controller"),
            ("kube-scheduler", "--feature-gates=DRANodeAllocatableResources=true"),
        ):
            log = running.enter_context((short_path / name).open("w"))
            command = [str(programs / name), f"--kubeconfig={credentials}", "--leader-elect=false"]
            started = subprocess.Popen([*command, "--secure-port=0", more], stderr=log)
            running.enter_context(started)
            running.callback(started.kill)
        output = finish(process)
    assert process.returncode == 0, output


@pytest.mark.parametrize("gates", ["all", "none"])
def test_with_the_api_server_of_kubernetes(
    short_path: Path, pytestconfig: pytest.Config, gates: str
) -> None:
    without = ("kube-scheduler", "kube-controller-manager")
    with fixtures.running(pytestconfig, without=without, gates=gates) as cluster:
        certificate, key = cluster.authority.issue("kubelet", user="k", addresses=["127.0.0.1"])
        both = short_path / "kubelet.pem"
        both.write_text(certificate.read_text() + key.read_text())
        options = [f"--kubeconfig={cluster.kubeconfig}", f"--kubelet-certificate={both}"]
        with demo(short_path, *options) as process:
            output = finish(process)
    assert process.returncode == 0, output
    assert ("lacks the feature gate" in output) == (gates == "none")

"""Profile host with real processes. Pseudo-terminals are device nodes that need no root."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from dra_sandbox.sandbox import Sandbox
from dra_testing.host.host_driver import OnTree
from dra_testing.host.host_kernel import Kernel
from dra_testing.host.host_tree import HostTree
from dra_testing.objects import builders
from testcluster.api import Api
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY, TEST_DATA

NODE = "node-1"
SLICES = "/apis/resource.k8s.io/v1/resourceslices"
PODS = "/api/v1/namespaces/default/pods"
CLAIMS = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
VENDORS = TEST_DATA / "vendors"


class Line:
    """A serial line that can be plugged in and out."""

    def __init__(self) -> None:
        self._open = os.openpty()
        self.path = os.ttyname(self._open[1])

    def unplug(self) -> None:
        for descriptor in self._open:
            os.close(descriptor)

    def plug(self) -> None:
        """Open terminals until one has the old name."""
        others: list[int] = []
        while True:
            self._open = os.openpty()
            if os.ttyname(self._open[1]) == self.path:
                break
            others += self._open
        for descriptor in others:
            os.close(descriptor)


class Machine:
    def __init__(self, sandbox: Sandbox, sets: Path, kernel: Kernel | None = None) -> None:
        self.api = Api(sandbox.url)
        self._sets = sets
        self._cdi = sandbox.node(NODE).cdi
        options = {"sets": str(sets)}
        options |= {"dev": str(kernel.dev), "sysfs": str(kernel.sys)} if kernel else {}
        self._sandbox = sandbox
        self.programs = [sandbox.run_driver(NODE, OnTree if kernel else "host", options)]

    def run(self, name: str, *arguments: str) -> None:
        self.programs.append(self._sandbox.run(name, *arguments))

    def driver_log(self) -> str:
        return self._sandbox.log(f"host-driver-{NODE}")

    def configure(self, **sets: Any) -> None:
        """Replaces the file, as a kubelet does with a ConfigMap: the driver then looks again."""
        new = self._sets.with_suffix(".new")
        new.write_text(json.dumps({"sets": sets}))
        new.replace(self._sets)

    def apply_classes(self) -> None:
        """What ``dra host classes`` prints for this configuration."""
        command = [sys.executable, "-m", "dra_cli", "host", "classes", "-f", str(self._sets)]
        printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        for item in yaml.safe_load_all(printed):
            self.api.ok("POST", "/apis/resource.k8s.io/v1/deviceclasses", item)

    def devices(self) -> dict[str, list[str]]:
        """Names of the published devices, with the effects of their taints."""
        items = self.api.ok("GET", SLICES)["items"]
        return {
            device["name"]: [taint["effect"] for taint in device.get("taints", [])]
            for item in items
            for device in item["spec"].get("devices", [])
        }

    def pod(self, name: str, resource: str) -> None:
        """A pod with the limits of a device plugin."""
        container = {"name": "a", "image": "x", "resources": {"limits": {resource: "1"}}}
        body = {"metadata": {"name": name}, "spec": {"containers": [container]}}
        self.api.ok("POST", PODS, body)

    def prepared_nodes(self) -> list[str]:
        """Paths of the device nodes that the containers of prepared claims get."""
        documents = [json.loads(path.read_bytes()) for path in self._cdi.glob("*.json")]
        return [
            node["path"]
            for document in documents
            for device in document["devices"]
            for node in device["containerEdits"]["deviceNodes"]
        ]

    def write_cdi_spec(self, kind: str, **devices: str) -> Path:
        """A spec of another vendor, with a device node for each device."""
        path = self._cdi / f"{kind.replace('/', '-')}.yaml"
        spec = {
            "cdiVersion": "0.5.0",
            "kind": kind,
            "devices": [
                {"name": name, "containerEdits": {"deviceNodes": [{"path": node}]}}
                for name, node in devices.items()
            ],
            "containerEdits": {"env": ["FROM_VENDOR=1"]},
        }
        path.write_text(yaml.safe_dump(spec))
        return path

    def log(self, pod: str) -> list[str]:
        """What the container of a pod gets."""
        return str(self.api.ok("GET", f"{PODS}/{pod}/log")).splitlines()[1:]

    def running(self) -> set[str]:
        found = self.api.ok("GET", PODS)["items"]
        return {p["metadata"]["name"] for p in found if p["status"].get("phase") == "Running"}


@pytest.fixture
def machine(short_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machine]:
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start("host", nodes=(NODE,)) as sandbox:
        made = Machine(sandbox, short_path / "sets.yaml")
        yield made
    for program in made.programs:
        program.wait()


def test_a_new_set_is_published_and_shared_by_old_pods(machine: Machine) -> None:
    wait_for("the driver has no set", lambda: "slices synchronized" in machine.driver_log(), 30.0)
    machine.configure(zero={"nodes": ["/dev/zero"], "shares": 2}, wrong={"nodes": "/dev/zero"})
    wait_for("the set is published", lambda: list(machine.devices()) == ["zero"], 30.0)
    events = "/apis/events.k8s.io/v1/events"

    def notes() -> list[str]:
        return [event["note"] for event in machine.api.ok("GET", events)["items"]]

    wait_for("an Event names the wrong set", lambda: "set wrong: nodes:" in str(notes()), 30.0)
    machine.configure(zero={"nodes": ["/dev/zero"], "shares": 2})
    machine.apply_classes()
    for name in ("a", "b", "c"):
        machine.pod(name, "devic.es/zero")
    wait_for("two pods run", lambda: len(machine.running()) == 2, 30.0)
    assert machine.prepared_nodes() == ["/dev/zero"] * 2
    machine.configure(zero={"nodes": ["/dev/zero"], "shares": 2, "alias": "/dev/nought"})
    wait_for(
        "containers that restart get the new path",
        lambda: machine.prepared_nodes() == ["/dev/zero", "/dev/nought"] * 2,
        30.0,
    )
    (waiting,) = {"a", "b", "c"} - machine.running()
    status = machine.api.ok("GET", f"{PODS}/{waiting}")["status"]
    assert status["conditions"][0]["reason"] == "Unschedulable"
    machine.api.ok("DELETE", f"{PODS}/{min(machine.running())}")
    wait_for("the third pod runs", lambda: waiting in machine.running(), 60.0)


@pytest.mark.slow
def test_pods_leave_an_unplugged_device_and_it_returns_clean(machine: Machine) -> None:
    line = Line()
    sets = {"line": {"nodes": [line.path], "unplugged": {"evictAfter": "0s"}}}
    machine.configure(**sets)
    machine.apply_classes()
    wait_for("the line is published", lambda: machine.devices() == {"line": []}, 30.0)
    machine.pod("user", "devic.es/line")
    wait_for("the pod runs", machine.running, 30.0)

    line.unplug()
    machine.configure(**sets)
    evicting = {"line": ["NoExecute", "NoSchedule"]}
    wait_for("the line is tainted", lambda: machine.devices() == evicting, 30.0)
    machine.run("operator", "dra_operator", "--mode=evict", "--no-leader-election")
    wait_for("the pod is evicted", lambda: not machine.running(), 60.0)
    wait_for("the line is no longer published", lambda: machine.devices() == {}, 60.0)

    line.plug()
    machine.configure(**sets)
    wait_for("the line is back", lambda: machine.devices() == {"line": []}, 30.0)
    machine.pod("next", "devic.es/line")
    wait_for("a new pod runs", machine.running, 30.0)
    line.unplug()


@pytest.mark.slow
def test_the_stick_of_the_page_reaches_its_pod_which_leaves_when_another_gets_its_number(
    short_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = (REPOSITORY / "docs/use/host-devices.md").read_text()
    files = dict(re.findall(r"```yaml\n# (\S+)\n(.*?)```", page, re.DOTALL))
    (short_path / "pod.yaml").write_text(files["pod.yaml"])
    stick = yaml.safe_load(files["sets.yaml"])["sets"]["stick"]
    kernel = Kernel(short_path / "kernel")
    monkeypatch.setattr(tempfile, "tempdir", str(short_path))
    with Sandbox.start("host", nodes=(NODE,), evict=True) as sandbox:
        machine = Machine(sandbox, short_path / "sets.yaml", kernel)
        machine.configure(stick=stick)
        machine.apply_classes()
        sandbox.apply(short_path / "pod.yaml")
        assert sandbox.container("stick").devices["/dev/stick"]["hostPath"] == "/dev/ttyUSB4"
        (name,) = machine.devices()
        assert f"…{name}…" in page

        kernel.remove("3-1", "3-4")
        kernel.plug("3-4", "3-1")
        machine.configure(stick=stick | {"unplugged": {"evictAfter": "2s"}})
        wait_for("the pod is evicted", lambda: not machine.api.ok("GET", PODS)["items"], 60.0)
        wait_for("the taint ends", lambda: machine.devices() == {name: []}, 30.0)
        sandbox.apply(short_path / "pod.yaml")
        assert sandbox.container("stick").devices["/dev/stick"]["hostPath"] == "/dev/ttyUSB5"


@pytest.mark.slow
def test_a_pod_gets_a_device_of_another_vendors_cdi_spec(machine: Machine) -> None:
    machine.configure(card={"cdi": "vendor.example.com/card=*", "env": {"CARD": "yes"}})
    machine.apply_classes()
    spec = machine.write_cdi_spec("vendor.example.com/card", a="/dev/zero", b="/dev/null")
    wait_for(
        "the cards are published", lambda: set(machine.devices()) == {"card-a", "card-b"}, 30.0
    )
    for name in ("one", "two"):
        machine.pod(name, "devic.es/card")
    wait_for("both pods run", lambda: len(machine.running()) == 2, 30.0)
    found = [machine.log(name) for name in ("one", "two")]
    assert sorted(lines[-1] for lines in found) == ["device /dev/null", "device /dev/zero"]
    assert [lines[:-1] for lines in found] == [["env CARD=yes", "env FROM_VENDOR=1"]] * 2

    machine.api.ok("DELETE", f"{PODS}/one")
    machine.api.ok("DELETE", f"{PODS}/two")
    spec.unlink()
    wait_for("they disappear with the spec", lambda: machine.devices() == {}, 60.0)


@pytest.mark.slow
def test_a_gpu_is_withheld_while_another_driver_has_it(machine: Machine) -> None:
    uuids = [f"01000100-0000-0000-0000-00000000000{n}" for n in range(3)]
    names = [f"gpu-{uuid}" for uuid in uuids]
    theirs = yaml.safe_load((VENDORS / "nvidia-plain.yaml").read_text())  # has the first two

    def offers(**devices: list[str]) -> None:
        def own() -> dict[str, list[str]]:
            return {name: taints for name, taints in machine.devices().items() if name in names}

        wait_for(f"host offers {devices}", lambda: own() == devices, 30.0)

    machine.configure(gpu={"cdi": "nvidia.com/gpu=*"})
    machine.apply_classes()
    machine.write_cdi_spec("nvidia.com/gpu", **{f"GPU-{uuids[0]}": "/dev/zero"})
    machine.pod("user", "devic.es/gpu")
    wait_for("the pod runs", machine.running, 30.0)
    nodes = zip(uuids, ("/dev/zero", "/dev/null", "/dev/full"), strict=True)
    machine.write_cdi_spec("nvidia.com/gpu", **{f"GPU-{uuid}": node for uuid, node in nodes})
    offers(**{name: [] for name in names})

    machine.api.ok("POST", SLICES, theirs)
    offers(**{names[0]: ["NoSchedule"], names[2]: []})
    wait_for(
        "the Event",
        lambda: "as gpu.nvidia.com/node-1/gpu-0" in str(machine.api.ok("GET", "/api/v1/events")),
    )
    assert machine.running() == {"user"}

    machine.configure(gpu={"cdi": "nvidia.com/gpu=*", "yieldToOtherDrivers": False})
    offers(**{name: [] for name in names})
    machine.configure(gpu={"cdi": "nvidia.com/gpu=*"})
    offers(**{names[0]: ["NoSchedule"], names[2]: []})

    claim = machine.api.ok("POST", CLAIMS, builders.claim("theirs", builders.request("gpu")))
    result = {"request": "gpu", "driver": "gpu.nvidia.com", "pool": NODE, "device": "gpu-1"}
    reserved = [{"apiGroup": "example.com", "resource": "jobs", "name": "a", "uid": "a"}]
    claim["status"] = {"allocation": {"devices": {"results": [result]}}, "reservedFor": reserved}
    machine.api.ok("PUT", f"{CLAIMS}/theirs/status", claim)
    machine.api.ok("DELETE", f"{SLICES}/{theirs['metadata']['name']}")

    def file_in_the_event() -> str:
        events = str(machine.api.ok("GET", "/api/v1/events"))
        advice = re.search(r"withheld until [-\d: ]+ UTC.*?skip the wait: delete (\S+)", events)
        return advice[1] if advice else ""

    file = Path(wait_for("the Event tells how to skip the wait", file_in_the_event))
    offers(**{names[0]: ["NoSchedule"], names[2]: []})
    file.unlink()
    offers(**{names[0]: [], names[2]: []})


@pytest.mark.slow
def test_a_gpu_stays_withheld_if_host_starts_first_after_a_reboot(dra_sandbox, tmp_path) -> None:
    tree = HostTree(tmp_path / "machine")
    tree.gpu(1, "1002", "amdgpu")
    tree.virtual("fuse")
    sets = tmp_path / "sets.yaml"
    sets.write_text("sets: {render: {enabled: true}, fuse: {enabled: true}}")
    gpu = builders.device("gpu-0", {"pciBusID": "0000:00:02.0"})
    dra_sandbox.apply(builders.resource_slice(NODE, gpu, driver="gpu.example.com", name="vendor"))
    options = {"sets": str(sets), "dev": str(tree.dev), "sysfs": str(tree.sys)}

    def offered() -> list[str]:
        specs = [item["spec"] for item in dra_sandbox.objects("ResourceSlice")]
        own = [spec for spec in specs if spec["driver"] == OnTree.DRIVER_NAME]
        return [device["name"] for spec in own for device in spec["devices"]]

    dra_sandbox.run_driver(NODE, OnTree, options)
    assert wait_for("the devices", offered) == ["fuse"]
    dra_sandbox.stop_driver(NODE, kill=True)
    Api(dra_sandbox.url).ok("DELETE", SLICES)  # as the kubelet does when it starts

    dra_sandbox.reboot(NODE)

    assert wait_for("the devices", offered) == ["fuse"]

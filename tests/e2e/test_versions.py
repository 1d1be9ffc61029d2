"""One scenario for each version of Kubernetes, and an upgrade: default gates, a real kubelet.

docs/reference/kubernetes-versions.md has a row for each step.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from dra_testing.e2e import pod_cgroups
from dra_testing.e2e.namespace import Namespace
from dra_testing.host.loop_device import LOOP, plug
from dra_testing.objects.builders import claim, device_class, request, taint, taint_rule
from dra_testing.objects.pods import sleeping_pod
from dra_testing.plugins.suites import on_version
from dra_testing.programs.program import Program
from testcluster import fixtures, installation, start, versions
from testcluster.driver_image import ensure_driver_image
from testcluster.installation import OPERATOR
from testcluster.polling import wait_for
from testcluster.progress import Progress

pytestmark = [pytest.mark.node, pytest.mark.timeout(3600)]

LONG = 180.0
GPU, CPU, HOST = "gpu.example.com", "cpu.example.com", "host.dragoman.internal"
STICK = f"{{nodes: [/dev/loop{LOOP}], unplugged: {{evictAfter: 1s}}}}"
SETS = f"sets: {{fuse: {{enabled: true}}, stick: {STICK}}}"
NODE_RESOURCES = "DRANodeAllocatableResources"


class Scenario:
    def __init__(self, cluster, folder):
        self.cluster, self.folder, self.node = cluster, folder, cluster.require_node()
        self.minor = versions.find(cluster.version).minor
        self.pods = Namespace(cluster, "story")

    def dra(self, *arguments, status=0):
        command = [sys.executable, "-m", "dra_cli", *arguments]
        command += [] if arguments[0] == "host" else [f"--kubeconfig={self.cluster.kubeconfig}"]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=LONG)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    def install(self, sets=None):
        self.cluster.kubectl(
            "apply", "-k", str(installation.overlay(self.cluster, host=bool(sets)))
        )
        if sets:
            metadata = {"namespace": installation.NAMESPACE, "name": "dragoman-device-sets"}
            kind = {"apiVersion": "v1", "kind": "ConfigMap"}
            content = kind | {"metadata": metadata, "data": {"sets.yaml": sets}}
            self.cluster.kubectl("apply", "-f", "-", input=json.dumps(content))
            (file := self.folder / "sets.yaml").write_text(sets)
            classes = self.dra("host", "classes", "-f", str(file))
            self.cluster.kubectl("apply", "-f", "-", input=classes)
        installation.wait_ready(self.cluster)

    def install_operator(self):
        self.cluster.kubectl(
            "apply", "-k", str(installation.operator_overlay(self.cluster, "evict"))
        )
        rollout = ("rollout", "status", f"deployment/{OPERATOR}", "--timeout=110s")
        self.cluster.kubectl("-n", OPERATOR, *rollout)

    @contextlib.contextmanager
    def second_driver(self, profile, *options):
        """A driver beside the installed one, whose account may publish for no other."""
        arguments = [
            f"--profile={profile}",
            f"--node-name={self.node.name}",
            f"--kubeconfig={self.cluster.kubeconfig}",
            f"--kubelet-root={self.node.kubelet_root}",
            f"--cdi-dir={self.node.cdi_dir}",
        ]
        driver = Program([*arguments, *options], self.folder / f"{profile}.log")
        try:
            driver.wait_for("pool published", timeout=LONG)
            name = f"{profile}.example.com"
            self.cluster.kubectl("apply", "-f", "-", input=json.dumps(device_class(name, name)))
            yield
        finally:
            driver.finish()

    def create(self, name, class_name, limits=None, **exactly):
        """A pod with a claim of the same name."""
        wanted = sleeping_pod(name, {"it": {"resourceClaimName": name}}, {"a": ["it"]})
        wanted["spec"]["containers"][0]["resources"]["limits"] = limits or {}
        self.pods.apply(claim(name, request("it", class_name, **exactly)), wanted)

    def run(self, name, class_name, **options):
        self.create(name, class_name, **options)
        return self.pods.running(name, timeout=LONG)[0]

    def create_without_claim(self, name, resource):
        wanted = sleeping_pod(name, {}, {"a": []})
        wanted["spec"]["containers"][0]["resources"] = {"limits": {resource: 1}}
        self.pods.apply(wanted)

    def container(self, name):
        """The ID of the pod's container, which must never have been restarted."""
        found = self.pods.get("pod", name)
        (status,) = found["status"]["containerStatuses"]
        assert "deletionTimestamp" not in found["metadata"]
        assert (list(status["state"]), status["restartCount"]) == (["running"], 0)
        return status["containerID"]

    def opens(self, name, path):
        return self.pods.sh(name, "a", f"exec 3<{path} && echo opened").strip() == "opened"

    def wait_gone(self, name):
        def gone():
            return name not in [item["metadata"]["name"] for item in self.pods.get("pods")["items"]]

        wait_for(f"pod {name} is gone", gone, LONG)

    def published(self, driver):
        slices = self.cluster.kubectl_json("get", "resourceslices")["items"]
        specs = [item["spec"] for item in slices if item["spec"]["driver"] == driver]
        return [device for spec in specs for device in spec.get("devices", [])]


@contextlib.contextmanager
def installed_on(config, folder, version) -> Iterator[Scenario]:
    """A cluster with default gates and APIs. Only the operator evicts pods of tainted devices."""
    image = ensure_driver_image()
    with fixtures.running(
        config,
        version=version,
        node=True,
        gates="none",
        controllers="*,-device-taint-eviction-controller",
        flags={"kube-apiserver": ("--runtime-config=api/beta=false,api/alpha=false",)},
    ) as cluster:
        cluster.require_node().import_image(image)
        plug(present=True)
        try:
            yield Scenario(cluster, folder)
        finally:
            if Path(f"/dev/loop{LOOP}").exists():
                plug(present=False)


def kubelet_version(scenario):
    node = scenario.cluster.api("GET", f"/api/v1/nodes/{scenario.node.name}")
    return node["status"]["nodeInfo"]["kubeletVersion"]


@pytest.mark.parametrize(
    "version", [on_version(f"1.{v.minor}") for v in versions.VERSIONS.values()]
)
def test_scenario(pytestconfig, tmp_path, version):
    with installed_on(pytestconfig, tmp_path, version) as scenario:
        assert kubelet_version(scenario).startswith(f"v{version}.")
        scenario.install()
        scenario.install_operator()
        scenario.run("gpu", GPU)
        assert scenario.pods.environment("gpu", "a")
        rolling_update(scenario)
        tools(scenario)
        drain(scenario)
        if scenario.minor >= 38:
            rule_for_all_devices(scenario)
        scenario.cluster.kubectl("-n", "story", "delete", "pods,resourceclaims", "--all")
        scenario.install(SETS)
        host_devices(scenario)
        unplugging(scenario)
        if scenario.minor >= 36:
            node_resources(scenario)


def rolling_update(scenario):
    before = scenario.container("gpu")
    daemon_set = f"daemonset/{installation.DAEMONSET}"
    scenario.cluster.kubectl("-n", installation.NAMESPACE, "rollout", "restart", daemon_set)
    installation.wait_ready(scenario.cluster)
    scenario.run("after-update", GPU)
    assert scenario.container("gpu") == before


def tools(scenario):
    scenario.create("pending", GPU, count=7)
    assert "6 of 8 devices fit" in scenario.dra("explain", "pod/pending", "-n", "story")
    assert "nodeName" not in scenario.pods.get("pod", "pending")["spec"]
    scenario.pods.delete("pod,resourceclaim", "pending")
    (device,) = scenario.pods.allocated("gpu")
    (line,) = (line for line in scenario.dra("devices").splitlines() if device in line.split())
    assert {"used", "story/gpu"} <= set(line.split())
    report = json.loads(scenario.dra("doctor", "-o", "json"))
    assert report["server"]["kubernetes"] == f"1.{scenario.minor}"
    assert [item for item in report["findings"] if item["severity"] != "info"] == []


def drain(scenario):
    target = f"{scenario.node.name}/{scenario.pods.allocated('gpu')[0]}"
    if scenario.minor >= 37:
        assert "Done: 1 device drained" in scenario.dra("drain", target, "--yes")
        scenario.wait_gone("gpu")
        scenario.dra("undrain", target)
    else:
        assert "DeviceTaintRule" in scenario.dra("drain", target, status=1)
        assert scenario.container("gpu")
        assert scenario.cluster.kubectl_json("get", "devicemaintenances")["items"] == []
    assert scenario.container("after-update")


def rule_for_all_devices(scenario):
    confirmed = {"dragoman/confirmed": "1"}
    rule = taint_rule("all", {"all": True}, taint("example.com/all"), annotations=confirmed)
    scenario.cluster.api("POST", "/apis/resource.k8s.io/v1/devicetaintrules", rule)
    scenario.wait_gone("after-update")
    assert "taints all 8 devices" in scenario.dra("doctor")
    scenario.cluster.kubectl("delete", "devicetaintrule", "all")


def host_devices(scenario):
    scenario.run("fuse", "host-fuse")
    assert scenario.opens("fuse", "/dev/fuse")
    scenario.create_without_claim("old", "devic.es/fuse")
    if scenario.minor >= 36:
        scenario.pods.running("old", timeout=LONG)
        assert scenario.opens("old", "/dev/fuse")
    else:
        assert "deviceClassName: host-fuse" in scenario.dra("explain", "pod/old", "-n", "story")
        assert "copies free" in scenario.dra("devices")
    scenario.pods.delete("pod", "old")


def unplugging(scenario):
    scenario.run("stick", "host-stick")
    plug(present=False)
    if scenario.minor >= 36:
        scenario.wait_gone("stick")
    else:
        wait_for("it is marked", lambda: "removed from its node" in scenario.dra("devices"), LONG)
        assert "no taint can evict" in scenario.dra("doctor", status=1)
        assert scenario.container("stick")
    assert scenario.container("fuse")


def node_resources(scenario):
    """The gate is turned on as in an upgrade: in the control plane first."""
    field = (
        "nodeAllocatableResources" if scenario.minor >= 37 else "nodeAllocatableResourceMappings"
    )

    def mapped():
        return [field in device for device in scenario.published(CPU)]

    scenario.cluster.restart_control_plane(f"none,{NODE_RESOURCES}=true")
    with scenario.second_driver("cpu", "--option=topology=2x1"):
        assert mapped() == [scenario.minor == 36] * 2, "from 1.37 on the node must declare it"
        scenario.node.restart_kubelet(gates=f"none,{NODE_RESOURCES}=true")
        wait_for("the mapping is published", lambda: mapped() == [True, True], LONG)
        limits = {"cpu": "100m", "memory": "32Mi"}
        found = scenario.run("cpu", CPU, limits=limits, capacity={"requests": {"cpus": "1"}})
        status = "extraNodeAllocatableResources"
        assert found["status"][
            status if scenario.minor >= 38 else "nodeAllocatableResourceClaimStatuses"
        ]
        if scenario.minor >= 37:
            assert pod_cgroups.of_pod(found).cpu == 110_000
            scenario.node.restart_kubelet(gates="none")
            wait_for("the devices are back without it", lambda: mapped() == [False, False], LONG)


@pytest.mark.kubernetes_version("1.35")
def test_upgrade(pytestconfig, tmp_path):
    """Control plane and kubelet go from 1.35 to 1.36 under pods, without a drain."""
    with installed_on(pytestconfig, tmp_path, "1.35") as scenario, scenario.second_driver("gpu"):
        scenario.install(SETS)
        scenario.install_operator()
        classes = {"gpu": GPU, "fuse": "host-fuse", "fuse-2": "host-fuse", "stick": "host-stick"}
        for name, class_name in classes.items():
            scenario.run(name, class_name)
        before = {name: scenario.container(name) for name in classes}

        start.upgrade(scenario.cluster, "1.36", Progress())
        wait_for("the node has 1.36", lambda: kubelet_version(scenario).startswith("v1.36."), LONG)

        def shared():
            return any(d.get("allowMultipleAllocations") for d in scenario.published(HOST))

        wait_for("the driver uses consumable capacity", shared, LONG)
        scenario.run("new-gpu", GPU)
        assert scenario.pods.allocated("new-gpu") != scenario.pods.allocated("gpu")
        scenario.install(SETS)  # 1.35 has dropped extendedResourceName from the classes
        scenario.create_without_claim("old", "devic.es/fuse")
        scenario.pods.running("old", timeout=LONG)
        assert {name: scenario.container(name) for name in classes} == before
        assert all(scenario.opens(name, "/dev/fuse") for name in ("fuse", "fuse-2", "old"))
        scenario.dra("doctor")

        plug(present=False)
        scenario.wait_gone("stick")
        scenario.cluster.kubectl("-n", "story", "delete", "pods", "--all")
        wait_for("no CDI file is left", lambda: not list(scenario.node.cdi_dir.iterdir()), LONG)

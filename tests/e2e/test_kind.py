"""``make kind-up kind-demo kind-down``, and what only a cluster with two nodes can show."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from dra_testing.pods import Namespace, pod, request, template
from testcluster import fixtures, kind
from testcluster.errors import Unavailable
from testcluster.installation import DAEMONSET, MANIFESTS, NAMESPACE, OPERATOR, REPOSITORY
from testcluster.polling import wait_for
from testcluster.progress import Progress

# The first test also builds the images if they are not cached.
pytestmark = [pytest.mark.node, pytest.mark.timeout(1800)]

GPUS = 8
HOST = "host.dragoman.internal"
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


class Kind:
    """A kind cluster, used as ``manifests/kind/README.md`` describes."""

    def __init__(self, variables: dict[str, str]) -> None:
        self._environment = {**os.environ, **variables}
        self.name = variables["KIND_CLUSTER"]
        self.nodes = {f"{self.name}-control-plane", f"{self.name}-worker"}

    def run(self, *command: str, text: str = "", check: bool = True, **variables: str) -> str:
        """Run a command in the root of the repository; returns what it printed."""
        done = subprocess.run(
            command,
            cwd=REPOSITORY,
            env={**self._environment, **variables},
            input=text,
            capture_output=True,
            text=True,
            check=False,
        )
        assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout if check else done.stdout + done.stderr

    def kubectl(self, *arguments: str, input: str | None = None, check: bool = True) -> str:  # noqa: A002
        context = f"--context=kind-{self.name}"
        return self.run("kubectl", context, *arguments, text=input or "", check=check)

    def kubectl_json(self, *arguments: str) -> Any:
        return json.loads(self.kubectl(*arguments, "-o", "json"))

    def slices(self) -> dict[str, str]:
        """The UID of the slice of each node; there is one, with all GPUs."""
        items = self.kubectl_json("get", "resourceslices")["items"]
        found = {item["spec"]["nodeName"]: str(item["metadata"]["uid"]) for item in items}
        assert len(items) == len(found)
        assert found.keys() == self.nodes
        assert all(len(item["spec"]["devices"]) == GPUS for item in items)
        return found

    def wait_rolled_out(self) -> None:
        daemonset = f"daemonset/{DAEMONSET}"
        self.kubectl("-n", NAMESPACE, "rollout", "status", daemonset, "--timeout=120s")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Kind]:
    try:
        with kind.variables(fixtures.unique_name("k"), Progress()) as variables:
            made = Kind(variables)
            try:
                made.run("make", "kind-up")
                yield made
            finally:
                made.run("make", "kind-down")
            assert made.name not in made.run("kind", "get", "clusters").split()
            containers = f"--filter=label=io.x-k8s.kind.cluster={made.name}"
            assert made.run("docker", "ps", "--all", "--quiet", containers) == ""
    except Unavailable as reason:
        pytest.skip(str(reason))


@pytest.mark.parametrize("attempt", ["first", pytest.param("again", marks=pytest.mark.versions)])
def test_the_demo_shows_all_steps_and_removes_its_objects(cluster: Kind, attempt: str) -> None:
    printed = cluster.run("make", "kind-demo")
    for node in cluster.nodes:
        assert f"Pool {node}: 8 -> 10 devices, generation" in printed
    assert "its 3 simulated CPUs take 300m" in printed
    assert "Event RepairSucceeded" in printed
    assert re.search("Event from dragoman-operator .* DeviceTaintRule overheated-gpu", printed)
    assert "Pod remote has no node yet" in printed
    assert "Demo completed" in printed
    kinds = "pods,resourceclaims,devicetaintrules,devicemaintenances,devicerepairs"
    wait_for("its objects are gone", lambda: not cluster.kubectl("get", kinds, "-o", "name"))
    wait_for("the GPUs are as before", cluster.slices)


@pytest.mark.parametrize(
    "example",
    [
        "ports",
        "two-pods",
        pytest.param("selector", marks=pytest.mark.versions),
        pytest.param("shared-claim", marks=pytest.mark.versions),
    ],
)
def test_the_demo_runs_an_example(cluster: Kind, example: str) -> None:
    printed = cluster.run("manifests/kind/kind.sh", "demo", EXAMPLE=example)
    readme = (MANIFESTS / "examples" / example / "README.md").read_text()
    expected = re.findall(r"^GPU_DEVICE_.*$", readme, re.MULTILINE)
    logged = re.findall(r"^\[pod/\S+\] (GPU_DEVICE_.*)$", printed, re.MULTILINE)
    # The scheduler selects the GPUs.
    assert [re.sub(r"\d", "N", line) for line in logged] == [
        re.sub(r"\d", "N", line) for line in expected
    ]


@dataclass(frozen=True)
class GpuPod:
    """A running pod with a GPU."""

    name: str
    node: str
    pool: str
    container: str


class Workload:
    """A Deployment of one pod with a GPU, which can run on both nodes."""

    def __init__(self, cluster: Kind, name: str) -> None:
        self.namespace = Namespace(cluster, name)
        body = pod("user", {"gpu": {"resourceClaimTemplateName": "one"}}, {"a": ["gpu"]})
        body["spec"]["containers"][0] |= {
            "image": "busybox:1.37",
            "imagePullPolicy": "IfNotPresent",
        }
        body["spec"]["tolerations"] = [{"key": CONTROL_PLANE, "operator": "Exists"}]
        labels = {"app": "user"}
        deployment = {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "user"},
            "spec": {
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": body["spec"]},
            },
        }
        self.namespace.apply(template("one", request("gpu")), deployment)

    def pod(self) -> GpuPod:
        """The pod, once it is the only one and runs."""

        def probe() -> GpuPod:
            (found,) = self.namespace.get("pods")["items"]
            (status,) = found["status"]["containerStatuses"]
            assert "running" in status["state"], found["status"]
            (entry,) = found["status"]["resourceClaimStatuses"]
            claim = self.namespace.get("resourceclaim", entry["resourceClaimName"])
            (device,) = claim["status"]["allocation"]["devices"]["results"]
            name, node = found["metadata"]["name"], found["spec"]["nodeName"]
            assert self.namespace.environment(name, "a")
            return GpuPod(name, node, device["pool"], status["containerID"])

        return wait_for("one pod with a GPU runs", probe, 120.0, forgiving=(ValueError,))


@pytest.fixture
def workload(cluster: Kind) -> Iterator[Workload]:
    made = Workload(cluster, fixtures.unique_name("workload"))
    yield made
    made.namespace.delete("deployment", "user")
    made.namespace.close()


def test_a_claim_moves_to_the_other_node(cluster: Kind, workload: Workload) -> None:
    before = workload.pod()
    cluster.kubectl("cordon", before.node)
    workload.namespace.delete("pod", before.name)
    after = workload.pod()
    cluster.kubectl("uncordon", before.node)
    assert {before.node, after.node} == cluster.nodes
    assert (before.pool, after.pool) == (before.node, after.node)


def test_pods_of_tainted_devices_move_to_the_other_node(cluster: Kind, workload: Workload) -> None:
    rollout = ("rollout", "status", f"deployment/{OPERATOR}", "--timeout=120s")
    cluster.kubectl("-n", NAMESPACE, *rollout)
    before = workload.pod()
    taint = {"key": "example.com/bad", "effect": "NoExecute"}
    selector = {"driver": "gpu.example.com", "pool": before.pool}
    rule = {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "DeviceTaintRule",
        "metadata": {"name": "whole-node"},
        "spec": {"deviceSelector": selector, "taint": taint},
    }
    workload.namespace.apply(rule)
    wait_for("the pod was evicted", lambda: workload.pod().name != before.name, 120.0)
    after = workload.pod()
    cluster.kubectl("delete", "devicetaintrule", "whole-node")
    assert {before.pool, after.pool} == cluster.nodes


def test_a_second_release_gives_pods_devices_of_the_host(cluster: Kind) -> None:
    def helm(*arguments: str) -> None:
        cluster.run("helm", f"--kube-context=kind-{cluster.name}", "-n", NAMESPACE, *arguments)

    def published() -> set[str]:
        items = cluster.kubectl_json("get", "resourceslices")["items"]
        return {device["name"] for item in items for device in item["spec"]["devices"]}

    settings = "--set=image.tag=dev,operator.enabled=false"
    helm("install", "host", "manifests/chart", settings)
    try:
        helm("test", "host")
        zero = '--set-json=sets.zero={"nodes": ["/dev/zero"]}'
        helm("upgrade", "host", "manifests/chart", settings, zero)
        wait_for("the new set is published", lambda: "zero" in published(), 120.0)
    finally:
        helm("uninstall", "host", "--wait", "--cascade=foreground")
        # The kubelets would do this after 30 seconds.
        cluster.kubectl("delete", "resourceslices", f"--field-selector=spec.driver={HOST}")
    assert cluster.kubectl("get", "deviceclasses", "-o", "name").count("\n") == 1


@pytest.mark.versions  # test_installed_driver.py has it for one node
def test_a_rollout_affects_no_pod_on_either_node(cluster: Kind, workload: Workload) -> None:
    before, slices = workload.pod(), cluster.slices()
    cluster.kubectl("-n", NAMESPACE, "rollout", "restart", f"daemonset/{DAEMONSET}")
    cluster.wait_rolled_out()
    assert workload.pod() == before
    assert cluster.slices() == slices


def test_a_node_that_is_removed_and_added_publishes_again(cluster: Kind) -> None:
    before = cluster.slices()
    node = f"{cluster.name}-worker"
    cluster.kubectl("delete", "node", node)
    cluster.run("docker", "exec", node, "systemctl", "restart", "kubelet")

    def published() -> bool:
        return cluster.slices()[node] != before[node]

    wait_for("the node has new slices", published, 120.0)
    cluster.kubectl("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=60s")
    cluster.wait_rolled_out()

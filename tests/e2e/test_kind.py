"""``make kind`` of a new driver, ``make kind-up kind-demo kind-down``, and what needs two nodes.

All tests share one cluster. When the whole file runs, a new driver creates it, with a package that
came from a wheel. Before a merge, ``make kind-up`` creates it, as in the README. That target and
the demo run in the folder that a package from a git URL has written.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from dra_docs import sessions
from dra_testing.e2e import kind_machine
from dra_testing.e2e.examples import Example
from dra_testing.e2e.kind_machine import Kind, add_wheels
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, request, taint_rule, template
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs import installed_package
from testcluster import fixtures
from testcluster.installation import DAEMONSET, NAMESPACE, OPERATOR
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS, REPOSITORY

# The first test also builds the images if they are not cached.
pytestmark = [pytest.mark.node, pytest.mark.timeout(1800)]

HOST = "host.dragoman.internal"
CONTROL_PLANE = "node-role.kubernetes.io/control-plane"


@pytest.fixture(scope="module")
def machine() -> Iterator[Kind]:
    with kind_machine.running() as made:
        yield made


class Project:
    """What ``dra new-driver acme`` writes."""

    def __init__(self, machine: Kind, dra: Path, folder: Path) -> None:
        self._machine = machine
        self.folder = folder
        machine.run(str(dra), "new-driver", "acme", f"--directory={folder}")
        add_wheels(folder / "dragoman")

    def make_kind(self, **options: Any) -> str:
        return self._machine.run("make", "-C", str(self.folder), "kind", **options)

    def edit(self, old: str, new: str) -> None:
        file = self.folder / "acme_driver" / "driver.py"
        assert old in file.read_text()
        file.write_text(file.read_text().replace(old, new))


@pytest.fixture(scope="module")
def first_run(machine: Kind, tmp_path_factory) -> str:
    """What the three commands print. Their driver stays in the cluster."""
    folder = tmp_path_factory.mktemp("from-wheel")
    dra = installed_package.install(installed_package.wheel(folder / "dist"), folder / "venv")
    printed = Project(machine, dra, folder / "acme").make_kind()
    machine.kubectl("delete", "-f", str(folder / "acme" / "example.yaml"))
    return printed


@pytest.fixture(scope="module")
def dra_from_git(tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("from-git")
    return installed_package.install(installed_package.git_url(folder / "git"), folder / "venv")


@pytest.fixture(scope="module")
def written_folder(machine: Kind, dra_from_git: Path, tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("written")
    machine.run(str(dra_from_git), "manifests", str(folder))
    add_wheels(folder)
    return folder


@pytest.fixture(scope="module")
def cluster(machine: Kind, written_folder: Path) -> Kind:
    machine.run("make", "-C", str(written_folder), "kind-up")
    return machine


def test_three_commands_run_a_new_driver(machine: Kind, first_run: str) -> None:
    assert re.search(r"logs acme-user\nACME_(\d)_SPEED=High\n/dev/acme\1\n", first_run), first_run
    assert re.search(r"set up acme-\d for claim acme-fast", first_run), first_run
    wrong = claim("wrong", request("device", "acme.example.com"))
    opaque = {"driver": "acme.example.com", "parameters": {"speed": "Warp"}}
    wrong["spec"]["devices"]["config"] = [{"opaque": opaque}]
    refusal = machine.kubectl("create", "-f-", input=json.dumps(wrong), check=False)
    assert "speed must be one of Low, High" in refusal


@pytest.mark.usefixtures("first_run", "default_namespace")
def test_make_kind_brings_in_edits_and_restarts_no_workload(cluster, dra_from_git, tmp_path):
    project = Project(cluster, dra_from_git, tmp_path / "acme")
    cluster.kubectl("apply", "-f", str(project.folder / "example.yaml"))
    cluster.kubectl("wait", "--for=condition=Ready", "pod/acme-user", "--timeout=180s")
    container = ("get", "pod/acme-user", "-o=jsonpath={..containerID}")
    before = cluster.kubectl(*container)

    project.edit("import logging", "import lodging")
    printed = project.make_kind(check=False)
    assert "No module named 'lodging'" in printed, printed
    assert "does not start on" in printed

    project.edit("import lodging", "import logging")
    project.edit('"A1"', '"B2"')
    # Neither would lead to the cluster.
    printed = project.make_kind(KUBECONFIG=os.devnull, HELM_KUBECONTEXT="another")
    assert "the nodes already have image" in printed
    models = "-o=jsonpath={.items[*].spec.devices[*].attributes.model.string}"
    published = ("get", "resourceslices", "--field-selector=spec.driver=acme.example.com", models)
    wait_for("the edit is published", lambda: cluster.kubectl(*published) == "B2 B2 B2 B2", 60.0)
    assert cluster.kubectl(*container) == before

    # The image for other clusters has the code in it.
    image = f"localhost/acme-driver:{cluster.name}"
    cluster.run("docker", "build", f"--tag={image}", str(project.folder))
    version = cluster.run("docker", "run", "--rm", "--network=none", image, "--version")
    cluster.run("docker", "rmi", image)
    assert version.startswith("acme-driver, version 0.1.0 ")


def test_the_doctor_finds_no_problem(cluster: Kind) -> None:
    def is_quiet() -> bool:
        report = cluster.run("dra", "doctor", f"--context=kind-{cluster.name}", "-ojson")
        assert json.loads(report)["findings"] == []
        return True

    wait_for("the doctor has no finding", is_quiet, 120.0)


@pytest.mark.usefixtures("default_namespace")
def test_the_first_pods_of_the_page_get_a_gpu_each(cluster: Kind, written_folder: Path) -> None:
    page = (written_folder / "manifests/kind/README.md").read_text()
    (commands,) = (block for block in page.split("\n\n") if block.startswith("    make venv-run"))
    # Its first line would hide the dra that runs in the network namespace of the test's Docker.
    printed = cluster.run("bash", "-ec", f"cd {written_folder}\n" + commands.partition("\n")[2])
    holders = re.findall(r"gpu-\d .*(pod-\d)", printed)
    assert sorted(holders) == ["pod-1", "pod-2"], printed
    (command,) = re.findall(r"^    (kubectl logs .*)", page, re.MULTILINE)
    log = cluster.run("bash", "-ec", command.replace("=dragoman-worker", f"={cluster.name}-worker"))
    assert "claim operation completed" in log


def readme_log_line() -> dict[str, str]:
    """Returns the fields of the driver's log line that the README shows."""
    shown = re.search(r"^(\{.*), …\}$", (REPOSITORY / "README.md").read_text(), re.MULTILINE)[1]
    return json.loads(shown + "}")


@pytest.mark.usefixtures("default_namespace")
def test_the_claim_of_the_readme_can_be_pasted(cluster: Kind) -> None:
    steps = sessions.steps(REPOSITORY / "README.md")
    commands = [step.command for step in steps if step.section == "Quick start with kind"]
    commands.remove("make kind-up")  # the fixture has run it
    script = "\n".join(commands).replace("dragoman-worker", f"{cluster.name}-worker")
    script = script.replace("kind-dragoman", f"kind-{cluster.name}")
    printed = cluster.run("bash", "-ec", script)
    assert re.search(r"^dragoman-driver +2 +2 +2 ", printed, re.MULTILINE), printed
    assert "GPU_DEVICE_0=gpu-0" in printed.splitlines(), printed
    logged = [json.loads(line) for line in printed.splitlines() if line.startswith("{")]
    assert any(readme_log_line().items() <= line.items() for line in logged), printed
    assert re.search(r"-worker +\d+ +gpu-0,gpu-1,", printed), printed
    assert re.search(r"Pod/my-pod .*example.com/broken", printed), printed
    assert "pod/waiting condition met" in printed
    assert re.search(r"DeviceAttached +ResourceClaim/attached", printed), printed


def test_the_commands_of_the_example_ports_can_be_pasted_together(cluster: Kind) -> None:
    page = (MANIFESTS / "examples/ports/README.md").read_text()
    commands = re.findall(r"^    (kubectl .*)", page, re.MULTILINE)
    printed = cluster.run("bash", "-ec", "; echo; ".join(commands))
    assert "network" in printed.splitlines()
    left = cluster.kubectl("get", "resourceslices,deviceclasses,namespaces,clusterroles", "-o=name")
    assert not re.findall(r"\S*(?:ports\.example|dragoman-\S*publisher)\S*", left)


def apply_examples(cluster: Kind, *names: str) -> None:
    """Returns when the commands of each README print what it shows."""
    for name in names:
        cluster.kubectl("apply", "-k", f"manifests/examples/{name}")
    for name in names:
        cluster.kubectl(*Example(name).wait)

    def prints_its_output(example: Example) -> bool:
        outputs = [cluster.kubectl(*words) for words in example.commands]
        assert [line for output in outputs for line in output.splitlines()] == example.output
        return True

    for name in names:
        wait_for(f"the output of {name}", partial(prints_its_output, Example(name)), 60.0)


@pytest.fixture
def default_namespace(cluster: Kind) -> Iterator[None]:
    yield
    cluster.kubectl("delete", "pods,resourceclaims,resourceclaimtemplates", "--all")


@pytest.mark.usefixtures("default_namespace")
def test_examples_need_kubectl_alone(cluster: Kind) -> None:
    """They take different devices, so they can run at the same time."""
    mappings = ("cpu-by-capacity", "cpu-by-count")
    others = ("overhead", "derived-attributes", "extended-resource")
    apply_examples(cluster, "binding-conditions", *mappings, *others)


@pytest.mark.usefixtures("default_namespace")
def test_the_rule_of_the_example_evicts_by_tolerations(cluster: Kind) -> None:
    apply_examples(cluster, "tolerations")
    rule = "--filename=manifests/examples/tolerations/rule.yaml"
    cluster.kubectl("apply", rule)
    try:
        cluster.kubectl("wait", "--for=delete", "pod/strict", "--timeout=120s")
        # This saves waiting for the 30 seconds of the pod patient.
        earlier = {"spec": {"taint": {"timeAdded": "2020-01-01T00:00:00Z"}}}
        cluster.kubectl("patch", rule, "--type=merge", f"--patch={json.dumps(earlier)}")
        cluster.kubectl("wait", "--for=delete", "pod/patient", "--timeout=120s")
        assert "deletionTimestamp" not in cluster.kubectl_json("get", "pod/tolerant")["metadata"]
    finally:
        cluster.kubectl("delete", rule)


def work_of_the_user(cluster: Kind) -> dict[str, Any]:
    kinds = "pods,resourceclaims,resourceclaimtemplates"
    items = cluster.kubectl_json("get", kinds)["items"]
    return {
        "objects": [(item["metadata"]["uid"], item["spec"]) for item in items],
        "containers": cluster.kubectl("get", "pods", "-o=jsonpath={..containerID}"),
        "releases": cluster.helm("list", "--short"),
        "values": cluster.helm("get", "values", "dragoman"),
        "slices": cluster.slices(),
    }


@pytest.mark.usefixtures("default_namespace")
@pytest.mark.parametrize("attempt", ["first", "again"])
def test_the_demo_shows_all_steps_and_removes_only_its_objects(
    cluster: Kind, written_folder: Path, dra_from_git: Path, attempt: str
) -> None:
    # The demo has a template one-gpu, too, and pods whose names begin with train.
    cluster.kubectl("apply", "-k", "manifests/examples/two-pods")
    quick_end = '--overrides={"spec": {"terminationGracePeriodSeconds": 1}}'
    cluster.kubectl("run", "trainer", "--image=busybox:1.37", quick_end, "--", "sleep", "1d")
    # The first value replaces one of values.yaml.
    values = "--set=driver.maxSurge=2,driver.allowDeviceStatus=true"
    cluster.helm("upgrade", "dragoman", "manifests/chart", "--reset-then-reuse-values", values)
    cluster.kubectl("wait", "--for=condition=Ready", "pods", "--all", "--timeout=180s")
    before = work_of_the_user(cluster)
    installed = ("--assume-old=venv-run", f"VENV={dra_from_git.parents[1]}")
    printed = cluster.run("make", "-C", str(written_folder), *installed, "kind-demo")
    assert "the nodes already have image" in printed
    assert work_of_the_user(cluster) == before
    for node in cluster.nodes:
        assert f"Pool {node}: 8 -> 10 devices, generation" in printed
    assert re.search(r'NodePrepareResources.\n.* logged:\n.*"operation": "prepare"', printed)
    assert "so the pod takes 300m" in printed
    assert re.search(r"dra explain pod/picky.*\n(.+\n)*.*80Gi", printed)
    assert "Event RepairSucceeded" in printed
    assert re.search("Event from dragoman-operator .*DeviceTaintRule overheated-gpu", printed)
    assert "Pod remote is waiting for its device" in printed
    assert "Demo completed" in printed
    assert "dragoman-demo" not in cluster.kubectl("get", "namespaces")
    kinds = "podtemplates,devicetaintrules,devicemaintenances,devicerepairs,devicerepairpolicies"
    wait_for("its objects are gone", lambda: not cluster.kubectl("get", kinds, "-A", "-o=name"))
    wait_for("its GPUs are as before", lambda: cluster.slices("demo.example.com"))


@pytest.mark.parametrize(
    ("item", "reason"),
    [
        (claim("mine", request("gpu", "demo.example.com")), "default/mine uses demo.example.com"),
        (
            {
                "apiVersion": "dragoman.internal/v1alpha1",
                "kind": "DeviceRepairPolicy",
                "metadata": {"name": "mine"},
                "spec": {"when": {"unhealthy": True}},
            },
            "DeviceRepairPolicy mine could repair",
        ),
        (
            {
                "apiVersion": "v1",
                "kind": "PodTemplate",
                "metadata": {"name": "test-gpu-demo", "namespace": "dragoman-repair"},
                "template": {"spec": {"containers": [{"name": "a", "image": "busybox:1.37"}]}},
            },
            "needs the name of podtemplate/test-gpu-demo",
        ),
    ],
    ids=["claim", "policy", "name"],
)
def test_the_demo_does_not_begin_if_it_could_do_harm(cluster: Kind, item, reason) -> None:
    cluster.kubectl("create", "-f-", input=json.dumps(item))
    printed = cluster.run("make", "--assume-old=kind-up", "kind-demo", check=False)
    cluster.kubectl("delete", "-f-", input=json.dumps(item))  # fails if the demo has deleted it
    assert reason in printed
    assert "== 1/" not in printed


@pytest.mark.parametrize(
    ("example", "lacking"), [("ports", "DeviceClass ports.example.com"), ("capacity", "shared=yes")]
)
def test_an_example_without_its_driver_is_refused(cluster: Kind, example, lacking) -> None:
    printed = cluster.run("manifests/kind/kind.sh", "demo", EXAMPLE=example, check=False)
    assert re.search(f"example {example} needs .*{lacking}", printed)


@pytest.mark.parametrize(
    "example",
    [
        "two-pods",
        "binding-conditions",
        "selector",
        "shared-claim",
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
        body = sleeping_pod("user", {"gpu": {"resourceClaimTemplateName": "one"}}, {"a": ["gpu"]})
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
    workload.namespace.apply(taint_rule("whole-node", selector, taint))
    wait_for("the pod was evicted", lambda: workload.pod().name != before.name, 120.0)
    after = workload.pod()
    cluster.kubectl("delete", "devicetaintrule", "whole-node")
    assert {before.pool, after.pool} == cluster.nodes


def test_a_second_release_gives_pods_devices_of_the_host(cluster: Kind) -> None:
    helm = cluster.helm
    classes = cluster.kubectl("get", "deviceclasses", "-o", "name")

    def published() -> set[str]:
        items = cluster.kubectl_json("get", "resourceslices")["items"]
        return {device["name"] for item in items for device in item["spec"]["devices"]}

    offered = "driver.profile=host,sets.fuse.enabled=true"
    settings = f"--set=image.tag=dev,operator.enabled=false,{offered}"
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
    assert cluster.kubectl("get", "deviceclasses", "-o", "name") == classes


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

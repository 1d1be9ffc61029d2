"""``dra simulate`` says beforehand what the scheduler does; ``dra snapshot`` keeps the answers."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from dra_sandbox.sandbox import Sandbox
from dra_testing.api.namespace import RESOURCES
from dra_testing.api.scheduling_harness import Harness
from dra_testing.driver.slice_watcher import declare_node_allocatable
from dra_testing.objects import builders
from dra_testing.objects.builders import from_template, pod_spec
from dra_testing.programs import command_line
from dra_testing.programs.command_line import write
from testcluster.cluster import Cluster
from testcluster.fixtures import unique_name
from testcluster.polling import wait_for
from testcluster.record import Options
from testcluster.sandbox import SandboxCluster

pytestmark = [pytest.mark.control_plane, pytest.mark.any_cluster]

#: The nodes of a test have no kubelet and become unreachable after a while.
ANYWHERE: dict[str, Any] = {"tolerations": [{"operator": "Exists"}]}
SHARED = {"allowMultipleAllocations": True, "capacity": {"memory": {"value": "10Gi"}}}
CPUS = {"nodeAllocatableResources": {"cpu": {"mapping": {"deviceMultiplier": "3"}}}}
TAINTED = {"taints": [{"key": "bad", "effect": "NoSchedule"}]}
GROUP = "example.com/group"
RESOURCE = "example.com/simulated"
HOST = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {}}
PORT = {"containerPort": 80, "hostPort": 80}
INIT_WITH_PORT = {"name": "init", "image": "example.com/none", "ports": [PORT]}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def grouped(*groups: int) -> list[Any]:
    return [{"attributes": {GROUP: {"int": group}}} for group in groups]


def containers(*amounts: dict[str, str], **more: Any) -> list[Any]:
    return [
        {
            "name": f"c{len(amounts)}{i}",
            "image": "example.com/none",
            "resources": {"limits": a},
            **more,
        }
        for i, a in enumerate(amounts)
    ]


def limited(amounts: dict[str, str], **more: Any) -> dict[str, Any]:
    return {"containers": containers(amounts, **more)}


TWO, THREE = [[{}] * 2] * 2, [[{}] * 3] * 2
FIRST = [{"cel": {"expression": 'device.attributes["example.com"].group == 0'}}]
#: The devices of each node; the requests; other parts of the claim and the pod; replicas that fit.
WORKLOADS: dict[str, tuple[list[list[Any]], list[Any], dict[str, Any], int]] = {
    "one": (TWO, [{}], {}, 4),
    "scattered": (THREE, [{"count": 2}], {}, 2),
    "two-requests": (THREE, [{}, {}], {}, 2),
    "too-many": (TWO, [{"count": 3}], {}, 0),
    "all": (THREE, [{"allocationMode": "All"}], {}, 2),
    "selector": ([grouped(0, 1), grouped(0, 0)], [{"selectors": FIRST}], {}, 3),
    "failing-selector": ([grouped(0), [{}]], [{"selectors": FIRST}], {}, 0),
    "match": ([grouped(0, 1, 2, 0, 1)], [{"count": 2}], {"matchAttribute": GROUP}, 2),
    "distinct": ([grouped(0, 0, 0, 1)], [{"count": 2}], {"distinctAttribute": GROUP}, 1),
    "alternatives": ([[{}] * 3], [[{"count": 2}, {}]], {}, 2),
    "shares": ([[SHARED]], [{"capacity": {"requests": {"memory": "3Gi"}}}], {}, 3),
    "tainted": ([[{}, TAINTED]], [{}], {}, 1),
    "tolerated": (
        [[{}, TAINTED]],
        [{"tolerations": [{"key": "bad", "operator": "Exists"}]}],
        {},
        2,
    ),
    "cpu": (THREE, [{}], limited({"cpu": "3"}), 2),
    "init-cpu": ([[{}] * 3], [{}], {"initContainers": containers({"cpu": "2"}, {"cpu": "1"})}, 2),
    "cpu-devices": ([[CPUS] * 2] * 2, [{}], {}, 2),
    "apart": (TWO, [{}], {"affinity": {"podAntiAffinity": {REQUIRED: [HOST]}}}, 2),
    "together": (TWO, [{}], {"affinity": {"podAffinity": {REQUIRED: [HOST]}}}, 2),
    "spread": (
        [[{}], [{}] * 4],
        [{}],
        {
            "topologySpreadConstraints": [
                HOST
                | {
                    "maxSkew": 1,
                    "whenUnsatisfiable": "DoNotSchedule",
                    "labelSelector": {"matchLabels": {"app": "w"}},
                }
            ]
        },
        3,
    ),
    "port": (TWO, [{}], limited({}, ports=[PORT]), 2),
    "init-port": (TWO, [{}], {"initContainers": [INIT_WITH_PORT]}, 4),
    "sidecar-port": (
        TWO,
        [{}],
        {"initContainers": [INIT_WITH_PORT | {"restartPolicy": "Always"}]},
        2,
    ),
    "extended": (
        [[{}] * 2],
        [],
        limited({RESOURCE: "1"}) | {"initContainers": containers({RESOURCE: "1"}, {})},
        2,
    ),
}

Dra = Callable[..., str]


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """The shared sandbox has the default feature gates, a real control plane has all."""
    if request.config.getoption("--cluster") != "sandbox":
        yield request.getfixturevalue("control_plane")
        return
    gates, name = {"DRANodeAllocatableResources": True}, unique_name()
    with Sandbox.start(name, nodes=(), feature_gates=gates) as sandbox:
        yield SandboxCluster(sandbox, Options(name=name))


@pytest.fixture
def dra(cluster: Cluster) -> Dra:
    def run(*words: object, status: int = 0) -> str:
        printed = command_line.dra(*words, "--kubeconfig", cluster.kubeconfig)
        assert printed.status == status, printed
        return printed.out

    return run


def deployment(harness: Harness, spec: dict[str, Any], replicas: int) -> Any:
    labels = {"app": "w"}
    placed = spec | ANYWHERE | {"nodeSelector": {"harness": harness.name}}
    template = {"metadata": {"labels": labels}, "spec": placed}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "w", "namespace": harness.name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
    }


def prepared(harness: Harness, name: str) -> Any:
    """Creates the nodes and the template of a workload; returns it with a replica too many."""
    nodes, requests, more, fitting = WORKLOADS[name]
    for number, devices in enumerate(nodes):
        named = ({"name": f"d{i}", **device} for i, device in enumerate(devices))
        node = harness.node(f"n{number}")
        declare_node_allocatable(harness.api, node)
        harness.slice(node, *named)
    if not requests:
        path = f"{RESOURCES}/deviceclasses/{harness.driver}"
        harness.api("PATCH", path, {"spec": {"extendedResourceName": RESOURCE}})
        return deployment(harness, more, fitting + 1)
    listed = [
        harness.request(f"r{i}", **item)
        if isinstance(item, dict)
        else {
            "name": f"r{i}",
            "firstAvailable": [
                {"name": f"s{j}", "deviceClassName": harness.driver, **sub}
                for j, sub in enumerate(item)
            ],
        }
        for i, item in enumerate(requests)
    ]
    is_constraint = GROUP in more.values()
    harness.template("t", *listed, constraints=[more] * is_constraint)
    spec = pod_spec(from_template("t")) | ({} if is_constraint else more)
    return deployment(harness, spec, fitting + 1)


def create(harness: Harness, workload: Any) -> None:
    harness.api("POST", f"/apis/apps/v1/namespaces/{harness.name}/deployments", workload)


def wait_decided(harness: Harness, scheduled: int, replicas: int) -> None:
    def probe() -> bool:
        found = harness.pods()
        states = [
            condition["status"]
            for pod in found
            for condition in pod["status"].get("conditions") or []
            if condition["type"] == "PodScheduled"
        ]
        assert sorted(states) == ["False"] * (replicas - scheduled) + ["True"] * scheduled, found
        return True

    wait_for(f"{scheduled} of {replicas} pods are scheduled", probe, timeout=120)


def remove(harness: Harness) -> None:
    harness.api("DELETE", f"/apis/apps/v1/namespaces/{harness.name}/deployments/w")
    harness.api("DELETE", f"/api/v1/nodes?labelSelector=harness={harness.name}")


@pytest.mark.slow
def test_as_many_replicas_run_as_were_predicted(cluster: Cluster, dra: Dra, tmp_path: Path) -> None:
    with ThreadPoolExecutor(8) as pool:
        harnesses = dict(
            zip(WORKLOADS, pool.map(Harness, [cluster.api] * len(WORKLOADS)), strict=True)
        )
        workloads = list(pool.map(prepared, harnesses.values(), harnesses))
    file = tmp_path / "workloads.json"
    file.write_text(json.dumps({"kind": "List", "items": workloads}))
    found = json.loads(dra("simulate", "-f", file, "-o", "json", status=1))["workloads"]
    predicted = {name: item["fitting"] for name, item in zip(WORKLOADS, found, strict=True)}
    assert predicted == {name: row[-1] for name, row in WORKLOADS.items()}
    assert all(item["reasons"] for item in found)

    for harness, workload in zip(harnesses.values(), workloads, strict=True):
        create(harness, workload)
    for name, harness in harnesses.items():
        wait_decided(harness, predicted[name], predicted[name] + 1)
    pod = next(pod for pod in harnesses["cpu-devices"].pods() if "nodeName" in pod["spec"])
    assert pod["status"]["nodeAllocatableResourceClaimStatuses"] == [
        {
            "resourceClaimName": pod["status"]["resourceClaimStatuses"][0]["resourceClaimName"],
            "containers": ["main"],
            "mapping": [{"name": "cpu", "quantity": "3"}],
        }
    ]
    pod = next(pod for pod in harnesses["extended"].pods() if "nodeName" in pod["spec"])
    mappings = pod["status"]["extendedResourceClaimStatus"]["requestMappings"]
    assert [item["requestName"] for item in mappings] == ["container-2-request-0"] * 2
    for harness in harnesses.values():
        remove(harness)


@pytest.mark.slow
def test_an_idle_node_without_devices_is_told_from_a_full_one(
    cluster: Cluster, dra: Dra, tmp_path: Path
) -> None:
    harness = Harness(cluster.api)
    plugin = f"plugin.{harness.driver}/gpu"
    full, idle = harness.node("a"), harness.node("b")
    for node in (full, idle):
        status = {"status": {"allocatable": {plugin: "4"}}}
        harness.api("PATCH", f"/api/v1/nodes/{node}/status", status)
    harness.slice(full, "channel-0")
    spec = pod_spec(from_template(harness.template("t", harness.request())))
    spec["containers"][0]["resources"]["limits"] = {plugin: "4"}
    workload = deployment(harness, spec, 2)
    cause = f"node {idle} has room for the pod, but no device of class {harness.driver}\n"
    simulated = dra("simulate", "-f", write(tmp_path / "w.json", workload), status=1)
    assert f"1 of 2 replicas would run; {cause}" in simulated

    create(harness, workload)
    wait_decided(harness, 1, 2)
    (name,) = (pod["metadata"]["name"] for pod in harness.pods() if "nodeName" not in pod["spec"])
    if not isinstance(cluster, SandboxCluster):
        harness.wait_unschedulable(name, "1 cannot allocate all claims", f"1 Insufficient {plugin}")
    assert f"is pending: {cause}" in dra("explain", name, "-n", harness.name)
    remove(harness)


@pytest.mark.slow
def test_a_generated_name_and_an_empty_annotation_are_accepted(
    cluster: Cluster, dra: Dra, tmp_path: Path
) -> None:
    harness = Harness(cluster.api)
    node = harness.node()
    harness.slice(node, "gpu-0")
    template = builders.template("t", harness.request())
    template["metadata"] |= {"namespace": harness.name, "annotations": {"example.com/owner": None}}
    metadata = {"generateName": "train-", "namespace": harness.name}
    spec = pod_spec(from_template("t")) | ANYWHERE
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    file = write(tmp_path / "w.yaml", template, pod)
    assert command_line.dra("lint", str(file)).status == 0
    assert f"would run on {node}: " in dra("simulate", "-f", file)

    path = f"{RESOURCES}/namespaces/{harness.name}/resourceclaimtemplates"
    stored = harness.api("POST", path, template)
    assert stored["metadata"]["annotations"] == {"example.com/owner": ""}
    created = harness.api("POST", f"/api/v1/namespaces/{harness.name}/pods", pod)
    assert harness.wait_scheduled(created["metadata"]["name"]) == node
    harness.api("DELETE", f"/api/v1/nodes/{node}")


def test_a_snapshot_has_the_answers_of_the_cluster_and_no_secrets(
    cluster: Cluster, dra: Dra, tmp_path: Path
) -> None:
    harness = Harness(cluster.api)
    workload = prepared(harness, "cpu")
    template = workload["spec"]["template"]
    secret = {
        "env": [{"name": "KEY", "value": "s3cret"}],
        "command": ["s3cret"],
        "args": ["s3cret"],
    }
    template["spec"]["containers"] = [template["spec"]["containers"][0] | secret]
    template["metadata"]["annotations"] = workload["metadata"]["annotations"] = {"a": "s3cret"}
    create(harness, workload)
    wait_decided(harness, 2, 3)

    asked = ("explain", "deployment.apps/w", "-n", harness.name)
    explained = dra(*asked)
    assert "1 of 4 cpu left, the pod requests 3; used by pod" in explained
    assert "would fit with cpu: 1 in container c10 (tried)" in explained
    file = tmp_path / "cluster.yaml"
    dra("snapshot", file)
    assert "s3cret" not in file.read_text()
    assert dra(*asked, "-f", file) == explained
    for words in (
        ("explain", "-n", harness.name, "-l", "app=w"),
        ("devices", "--driver", harness.driver),
    ):
        assert dra(*words, "-f", file) == dra(*words)
    lost = ("simulate", "--without", f"{harness.name}-n0")
    assert dra(*lost, "-f", file, status=1) == dra(*lost, status=1)
    printed = command_line.dra("doctor", "-f", file)
    assert printed.out.startswith("Kubernetes 1.")
    assert printed.err == ""
    remove(harness)

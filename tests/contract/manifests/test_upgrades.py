"""Upgrades from 338e6bd, with chart and overlays: they preempt no pod and delete nothing of users.

The controllers and the scheduler are real. The test stands in for the kubelet of one full node.
"""

import json
import os
import re
import shlex
import subprocess
import time

import pytest

from testcluster import helm
from testcluster.errors import ApiError, ClusterError
from testcluster.fixtures import running
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS, REPOSITORY

pytestmark = [pytest.mark.control_plane, pytest.mark.timeout(600)]

RELEASED = REPOSITORY / "tests" / "data" / "releases" / "338e6bd" / "manifests.tar.gz"
STOPPING_SECONDS = 0.5
REPAIR = {"repair": {"enabled": True}}
WRITTEN = """
apiVersion: dragoman.internal/v1alpha1
kind: DeviceMaintenance
metadata: {name: mine}
spec: {devices: [{driver: gpu.example.com, node: node-a}]}
---
apiVersion: dragoman.internal/v1alpha1
kind: DeviceRepairPolicy
metadata: {name: mine}
spec: {when: {unhealthy: true}}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: mine, namespace: dragoman-repair}
template: {spec: {containers: [{name: a, image: a}]}}
"""
CRDS = ("crd/devicemaintenances.dragoman.internal", "crd/devicerepairpolicies.dragoman.internal")
HOLDERS = (*CRDS, "namespace/dragoman-repair")


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    folder = tmp_path_factory.mktemp("released")
    subprocess.run(["tar", "-xzf", RELEASED], cwd=folder, check=True)
    return folder


@pytest.fixture
def cluster(pytestconfig):
    """Each test has its own, because the API server can take minutes to remove a CRD."""
    with running(pytestconfig, controllers="*,-node-lifecycle-controller") as made:
        metadata = {"name": "node-a", "labels": {"kubernetes.io/os": "linux"}}
        status = {"capacity": {"cpu": "1", "memory": "8Gi", "pods": "20"}}
        made.api("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
        made.api("PATCH", "/api/v1/nodes/node-a", {"spec": {"taints": None}})
        yield made


def pods(cluster):
    return cluster.api("GET", "/api/v1/pods")["items"]


def is_rolled_out(workload):
    status = workload["status"]
    if workload["metadata"]["generation"] != status.get("observedGeneration"):
        return False
    if "replicas" in workload["spec"]:
        counts = {status.get(key) for key in ("replicas", "updatedReplicas", "readyReplicas")}
        return counts == {workload["spec"]["replicas"]}
    return status.get("updatedNumberScheduled") == status["numberReady"] == 1


def roll_out(cluster):
    """Starts and stops pods until all run and are up to date. Returns their images."""
    stopping = {}

    def step():
        workloads = [
            item
            for kind in ("daemonsets", "deployments")
            for item in cluster.api("GET", f"/apis/apps/v1/{kind}")["items"]
        ]
        found, settled = pods(cluster), all(map(is_rolled_out, workloads))
        for pod in found:
            metadata, now = pod["metadata"], time.monotonic()
            path = "/api/v1/namespaces/{namespace}/pods/{name}".format(**metadata)
            if "deletionTimestamp" in metadata:
                if now > stopping.setdefault(metadata["uid"], now + STOPPING_SECONDS):
                    cluster.api("DELETE", path, {"gracePeriodSeconds": 0})
            elif pod["status"]["phase"] == "Running":
                continue
            elif "nodeName" in pod["spec"]:
                status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
                cluster.api("PATCH", f"{path}/status", {"status": status})
            settled = False
        return settled and [found]

    (found,) = wait_for("all pods run", step, 90.0, forgiving=(ApiError,))
    return {pod["spec"]["containers"][0]["image"] for pod in found}


def fill_node(cluster):
    """Starts a pod with the image `user`, which leaves 10m of the node's CPU."""
    roll_out(cluster)
    requests = [pod["spec"]["containers"][0]["resources"]["requests"] for pod in pods(cluster)]
    free = 990 - sum(int(request["cpu"].removesuffix("m")) for request in requests)
    container = {"name": "a", "image": "user", "resources": {"requests": {"cpu": f"{free}m"}}}
    body = {"metadata": {"name": "user"}, "spec": {"containers": [container]}}
    cluster.api("POST", "/api/v1/namespaces/default/pods", body)
    assert "user" in roll_out(cluster)


def write_objects(cluster):
    cluster.kubectl("wait", "--for=condition=Established", *CRDS)
    cluster.kubectl("apply", "-f", "-", input=WRITTEN)


def remaining(cluster):
    """The CRDs and the namespace that are not deleted, and whose objects therefore stay."""
    text = cluster.kubectl("get", *HOLDERS, "--ignore-not-found", "-o", "json")
    found = json.loads(text or "{}")
    items = found.get("items", [found] if found else [])
    return [item["kind"] for item in items if "deletionTimestamp" not in item["metadata"]]


def check_objects(cluster):
    assert len(remaining(cluster)) == len(HOLDERS)
    cluster.kubectl("get", "-f", "-", input=WRITTEN)


def upgrade(cluster, tag, *flags, chart=helm.CHART, **values):
    command = ("upgrade", "--install", "--create-namespace", "dragoman", str(chart), *flags)
    helm.run(
        cluster,
        *command,
        helm.BUILT_IN_SETS,
        values={"image": {"repository": "image", "tag": tag}, **values},
    )


def apply_overlays(cluster, manifests, folder, *overlays, tag, components=()):
    content = {
        "resources": [os.path.relpath(manifests / "overlays" / n, folder) for n in overlays],
        "components": [os.path.relpath(manifests / "components" / n, folder) for n in components],
        "images": [{"name": "localhost/dragoman", "newName": "image", "newTag": tag}],
    }
    (folder / "kustomization.yaml").write_text(json.dumps(content))
    cluster.kubectl("apply", "-k", str(folder))


def documented(page, pattern):
    """The words that the group of ``pattern`` matches in a page."""
    (found,) = re.findall(pattern, (REPOSITORY / page).read_text())
    return found.split()


def test_an_upgrade_of_the_chart_needs_no_room_unless_surge_is_set(cluster, released):
    upgrade(cluster, "old", chart=released / "chart")
    fill_node(cluster)
    upgrade(cluster, "new")
    assert roll_out(cluster) == {"image:new", "user"}
    upgrade(cluster, "newer", sets={"zero": {"nodes": ["/dev/zero"]}})
    assert roll_out(cluster) == {"image:newer", "user"}
    upgrade(cluster, "newer", driver={"maxSurge": 1})
    assert roll_out(cluster) == {"image:newer"}, "the price of surge"


def test_no_changed_value_deletes_what_users_wrote(cluster, released):
    upgrade(cluster, "old", chart=released / "chart")
    upgrade(cluster, "old", chart=released / "chart", operator=REPAIR)
    write_objects(cluster)
    for values in (
        {},
        {"operator": {"repair": {"enabled": True, "namespace": "other"}}},
        {"operator": REPAIR},
        {"operator": {"enabled": False}},
        {"crds": {"enabled": False}},
    ):
        upgrade(cluster, "new", **values)
        check_objects(cluster)

    cluster.kubectl(*documented("CHANGELOG.md", r"kubectl (annotate .*resource-policy.*)"))
    upgrade(cluster, "new", operator=REPAIR)
    helm.run(cluster, "uninstall", "dragoman")
    check_objects(cluster)
    upgrade(cluster, "new", operator=REPAIR)
    upgrade(cluster, "new", crds={"keep": False})
    helm.run(cluster, "uninstall", "dragoman")
    assert remaining(cluster) == ["Namespace"]


def test_the_history_of_repairs_outlasts_an_uninstall_that_keeps_no_other_crd(cluster):
    upgrade(cluster, "new", operator=REPAIR, crds={"keep": False})
    helm.run(cluster, "uninstall", "dragoman")

    assert remaining(cluster) == ["Namespace"]
    history = cluster.kubectl_json("get", "crd/devicerepairs.dragoman.internal")
    assert "deletionTimestamp" not in history["metadata"]


def test_reboot_requests_cannot_be_turned_off_while_a_node_has_one(cluster):
    def set_request(status):
        condition = {"type": "DeviceNeedsReboot", "status": status}
        cluster.api("PATCH", "/api/v1/nodes/node-a/status", {"status": {"conditions": [condition]}})

    reboots = {"repair": {"enabled": True, "reboots": {"enabled": True}}}
    upgrade(cluster, "new", operator=reboots)
    set_request("True")
    upgrade(cluster, "newer", operator=reboots)
    second_driver = ("upgrade", "--install", "second", str(helm.CHART))
    for _ in ("install", "upgrade"):
        values = {"driver": {"profile": "gpu"}, "operator": {"enabled": False}}
        helm.run(cluster, *second_driver, values=values)

    for operator in (REPAIR, {"repair": {"enabled": False}}, reboots | {"enabled": False}):
        with pytest.raises(ClusterError, match="node node-a has the condition") as refused:
            upgrade(cluster, "new", operator=operator)

    (advice,) = re.findall(r"kubectl (patch node .*')", str(refused.value))
    cluster.kubectl(*shlex.split(advice))
    upgrade(cluster, "new", operator=REPAIR)

    upgrade(cluster, "new", operator=reboots)
    set_request("False")
    upgrade(cluster, "new", operator=REPAIR)


def test_repair_cannot_be_turned_off_while_a_guard_exists(cluster):
    upgrade(cluster, "new", operator=REPAIR | {"priorityClassName": "system-cluster-critical"})
    pods = "/api/v1/namespaces/dragoman-repair/pods"
    metadata = {"name": "r-guard", "labels": {"dragoman.internal/role": "guard"}}
    spec = {"priorityClassName": "dragoman-operator", "containers": [{"name": "c", "image": "c"}]}
    guard = {"metadata": metadata, "spec": spec | {"schedulerName": "none"}}
    wait_for("the guard", lambda: cluster.api("POST", pods, guard), forgiving=(ApiError,))
    upgrade(cluster, "newer", operator=REPAIR)

    for operator in ({"repair": {"enabled": False, "namespace": "other"}}, {"enabled": False}):
        with pytest.raises(ClusterError, match="the guard dragoman-repair/r-guard") as refused:
            upgrade(cluster, "new", operator=operator)

    (advice,) = re.findall(r"kubectl (delete pod .*guard)", str(refused.value))
    cluster.kubectl(*shlex.split(advice))
    upgrade(cluster, "new", operator={"repair": {"enabled": False}})


def test_overlays_are_upgraded_and_moved_to_helm_and_upgraded(cluster, released, tmp_path):
    others = ("operator", "cluster-publisher")
    components = ["operator-repair"]
    apply_overlays(
        cluster, released, tmp_path, "default", *others, tag="old", components=components
    )
    write_objects(cluster)
    fill_node(cluster)
    overlays = ("host-devices", *others)
    apply_overlays(cluster, MANIFESTS, tmp_path, *overlays, tag="new", components=components)
    assert roll_out(cluster) == {"image:new", "user"}

    for name in ("dragoman-operator", "dragoman-publisher"):
        cluster.kubectl("delete", "deployments", "--all", "-n", name)
    upgrade(
        cluster,
        "new",
        *documented("docs/start/install-gitops.md", r"helm install .* (--take-ownership.*)"),
    )
    upgrade(cluster, "newer", driver={"allowDeviceStatus": True, "maxUnavailable": "10%"})
    assert roll_out(cluster) == {"image:newer", "user"}
    check_objects(cluster)


def test_an_upgrade_works_after_the_move_to_helm_of_338e6bd(cluster, released, tmp_path):
    apply_overlays(cluster, released, tmp_path, "default", tag="old")
    upgrade(cluster, "old", "--take-ownership", "--force-conflicts", chart=released / "chart")
    upgrade(
        cluster,
        "new",
        *documented("CHANGELOG.md", r"helm upgrade .* (--server-side\S*)"),
    )
    upgrade(cluster, "newer", driver={"resources": {"requests": {"cpu": "30m"}}})
    assert roll_out(cluster) == {"image:newer"}

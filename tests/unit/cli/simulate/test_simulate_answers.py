"""``dra simulate`` with updates, admission, invalid manifests, and what it does not model."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from dra_core.allocation.placement import feasible_nodes
from dra_core.cluster.snapshot import HEADER
from dra_testing.objects.builders import request, resource
from dra_testing.objects.small_clusters import (
    GPU,
    HOST,
    node,
    pod,
    pod_spec,
    running,
    stored,
    template,
    workload,
)
from dra_testing.programs.command_line import Result, dra, write

DEVICES = f"{GPU}.deviceclass.resource.k8s.io/devices"
CLAIMS = "count/resourceclaims.resource.k8s.io"
OWN = {"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "app"}}}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
APART = {"podAntiAffinity": {REQUIRED: [OWN]}}
SURGE = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
FOUR = [*node("n1", 4), stored(template())]
OLD_SNAPSHOT = HEADER | {"spec": {"minor": 37, "kinds": ["Node", "Pod", "ResourceClaim"]}}


def simulate(folder: Path, cluster: list[Any], manifests: list[Any], *words: str) -> Result:
    files = write(folder / "cluster.yaml", *cluster), write(folder / "app.yaml", *manifests)
    return dra("simulate", "-f", files[0], "-f", files[1], *words)


def old(*devices: str, kind: str = "Deployment") -> list[Any]:
    pods = (running(f"old-{number}", device, kind) for number, device in enumerate(devices))
    return [stored(template()), *(item for pair in pods for item in pair)]


def quota(hard: Any, used: Any = None, **spec: Any) -> Any:
    spec["hard"] = hard
    return resource("ResourceQuota", "q", spec, "v1", namespace="ml", status={"used": used})


def limit_range(**rule: Any) -> Any:
    spec = {"limits": [{"type": "Container", **rule}]}
    return resource("LimitRange", "d", spec, "v1", namespace="ml")


def of_cluster(kind: str, name: str, **fields: Any) -> Any:
    return {"kind": kind, "metadata": {"name": name}, **fields}


def cpu(amount: str, **spec: Any) -> Any:
    return pod_spec(resources={"requests": {"cpu": amount}}, **spec)


ONE, TWO = [*node("n1", 1), *old("n1/gpu-0")], [*node("n1", 2), *old("n1/gpu-0")]
BUSY = pod("etl", cpu("7", nodeName="n1", resourceClaims=[]), phase="Running")
HIGH = of_cluster("PriorityClass", "high", value=9)
ADMIN = template(request("gpu", adminAccess=True))
LABEL = {"resource.kubernetes.io/admin-access": "true"}

#: The cluster, the manifests, the exit status, what the first line has, and what others have.
ANSWERS: dict[str, tuple[list[Any], list[Any], int, list[str]]] = {
    # Updates
    "no spare device": (
        ONE,
        [workload()],
        1,
        ["would hang: new pods wait for the devices", "ml/old-0", "maxUnavailable: 1"],
    ),
    "a spare device": (TWO, [workload()], 0, ["1 of 1", "its update can finish"]),
    "recreate": (ONE, [workload(strategy={"type": "Recreate"})], 0, ["1 of 1", "can finish"]),
    "no change": (ONE, [workload(pod_spec("app:1"))], 0, ["1 of 1"]),
    "a field less": (
        [*ONE, stored(workload(pod_spec("app:1", hostname="a")))],
        [workload(pod_spec("app:1"))],
        1,
        ["would hang"],
    ),
    "the old template is scaled up first": (TWO, [workload(replicas=2)], 1, ["would hang"]),
    "one at a time is not enough": (
        [*node("n1", 4), *old("n1/gpu-0", "n1/gpu-1", "n1/gpu-2", "n1/gpu-3")],
        [
            template(request("gpu", count=2), name="two"),
            workload(
                pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "two"}]),
                replicas=3,
            ),
        ],
        1,
        ["room for only 2 new pods", "would cost running replicas"],
    ),
    "no spare quota": ([*TWO, quota({DEVICES: "1"})], [workload()], 1, ["wait for the quota"]),
    "no spare node": (TWO, [workload(pod_spec(affinity=APART))], 1, ["wait for the places"]),
    "daemons": (
        [*node("n1", 1), *old("n1/gpu-0", kind="DaemonSet")],
        [workload(kind="DaemonSet")],
        0,
        ["1 of 1", "can finish"],
    ),
    "daemons with surge": (
        [*node("n1", 2), *node("n2", 1), *old("n1/gpu-0", "n2/gpu-0", kind="DaemonSet")],
        [workload(kind="DaemonSet", updateStrategy=SURGE)],
        1,
        ["would hang", "stops at 1 of 2", "maxSurge: 0 and maxUnavailable: 1"],
    ),
    # Admission
    "default requests": (
        [*FOUR, limit_range(default={"cpu": "4"})],
        [workload(replicas=4)],
        1,
        ["2 of 4", "LimitRange d gives containers the default requests {cpu: 4}"],
    ),
    "above the default limit": (
        [*FOUR, limit_range(default={"cpu": "1"})],
        [workload(cpu("2"))],
        1,
        ["requests 2 of cpu, but the default limit of a LimitRange is 1"],
    ),
    "overhead": (
        [*FOUR, of_cluster("RuntimeClass", "kata", overhead={"podFixed": {"cpu": "3"}})],
        [workload(pod_spec(runtimeClassName="kata"), replicas=3)],
        1,
        ["2 of 3", "RuntimeClass kata adds the overhead {cpu: 3}"],
    ),
    "a class that does not exist": (
        [*FOUR, HIGH],
        [workload(pod_spec(priorityClassName="hihg"))],
        1,
        ["PriorityClass hihg does not exist; there is high"],
    ),
    "quota for devices": (
        [*FOUR, quota({DEVICES: "3"}, {DEVICES: "1"})],
        [workload(replicas=3)],
        1,
        [f"2 of 3 replicas would run; ResourceQuota q allows 3 of {DEVICES}"],
    ),
    "quota limits the room": ([*FOUR, quota({CLAIMS: "2"})], [workload()], 0, ["room for 2 in"]),
    "all devices count as 32": (
        [*node("n1", 1), quota({DEVICES: "8"})],
        [template(request("gpu", allocationMode="All")), workload()],
        1,
        ["the pod needs 32"],
    ),
    "pods that wait use quota": (
        [*FOUR, quota({CLAIMS: "2"})],
        [workload(cpu("9"), replicas=2), workload(name="other")],
        1,
        ["insufficient cpu", "ml/other: 0 of 1 replica would run; ResourceQuota"],
    ),
    "an older snapshot": (
        [OLD_SNAPSHOT, *FOUR],
        [workload(pod_spec(runtimeClassName="kata"))],
        0,
        ["1 of 1", "not checked: RuntimeClass kata, LimitRanges, ResourceQuotas (not in the snap"],
    ),
    # Refused
    "the field of Kubernetes 1.30": (
        FOUR,
        [workload(pod_spec(resourceClaims=[{"name": "gpu", "source": {}}]))],
        1,
        ["resourceClaims[0].source: unknown field"],
    ),
    "replica": (FOUR, [workload(replica=5)], 1, ["spec.replica: unknown field, did you mean"]),
    "nodeselector": (FOUR, [workload(pod_spec(nodeselector={}))], 1, ["mean 'nodeSelector'?"]),
    "a number in quotes": (FOUR, [workload(replicas="2")], 1, ["'2' is not a whole number"]),
    "kind": (FOUR, [workload() | {"kind": "deployment"}], 1, ["did you mean 'Deployment'?"]),
    "apiVersion": (FOUR, [workload() | {"apiVersion": "v1"}], 1, ["use apps/v1"]),
    "selector": (FOUR, [workload(selector={"matchLabels": {"a": "b"}})], 1, ["does not match"]),
    "no template": (
        FOUR,
        [workload() | {"spec": {}}, workload(name="b")],
        1,
        ["is required", "1 of 1"],
    ),
    "a changed job": (
        [*FOUR, stored(workload(pod_spec("app:1"), "Job"))],
        [workload(kind="Job")],
        1,
        ["spec.template: is immutable"],
    ),
    "the same job": ([*FOUR, stored(workload(kind="Job"))], [workload(kind="Job")], 0, ["1 of 1"]),
    "no percentage": (FOUR, [workload(strategy={"rollingUpdate": {"maxSurge": "1"}})], 1, ["25%"]),
    "surge alone": (
        FOUR,
        [workload(kind="DaemonSet", updateStrategy={"rollingUpdate": {"maxSurge": 1}})],
        1,
        ["needs maxUnavailable: 0"],
    ),
    "a changed template": (FOUR, [template(request("gpu", count=2)), workload()], 1, ["immutable"]),
    "the same template": (FOUR, [template(request("gpu", count=1)), workload()], 0, ["1 of 1"]),
    "admin access": (node("n1", 1), [ADMIN, workload()], 1, ["needs the label"]),
    "admin access with the label": (
        [*node("n1", 1), resource("Namespace", "ml", {}, "v1", labels=LABEL)],
        [ADMIN, workload()],
        0,
        ["1 of 1"],
    ),
    "admin access and an older snapshot": (
        [OLD_SNAPSHOT, *node("n1", 1)],
        [ADMIN, workload()],
        0,
        ["1 of 1", "not checked: the label resource.kubernetes.io/admin-access of Namespace ml"],
    ),
    # Other kinds
    "a Job of Volcano": (
        FOUR,
        [resource("Job", "j", {"tasks": [{"template": {"spec": pod_spec()}}]}, "volcano.sh/v1")],
        1,
        ["is not simulated"],
    ),
    # Causes
    "daemons that do not fit everywhere": (
        [*node("n1", 1), *node("n2"), *node("n3", 1), *old("n3/gpu-0", kind="")],
        [workload(kind="DaemonSet")],
        1,
        [
            "1 of 3",
            "on n2: the node has no device of class",
            "on n3: each device for request gpu is in",
        ],
    ),
}


@pytest.mark.parametrize("name", ANSWERS)
def test_the_first_line_has_the_answer(name: str, tmp_path: Path) -> None:
    cluster, manifests, status, (first, *others) = ANSWERS[name]
    found = simulate(tmp_path, cluster, manifests)
    assert first in found.out.partition("\n")[0], found
    assert [text for text in others if text not in found.out] == [], found.out
    assert found.status == status
    assert simulate(tmp_path, cluster, manifests, "-o", "json").json()["fits"] == (status == 0)


VOLUME = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
#: The topic of the caveat; more objects in the cluster; the workload.
CAVEATS: list[tuple[str, list[Any], Any]] = [
    ("", [], workload(pod_spec(volumes=[{"name": "v", "emptyDir": {}}]), replicas=9)),
    ("volumes", [], workload(pod_spec(volumes=[VOLUME]))),
    (
        "volumes",
        [],
        workload(kind="StatefulSet", volumeClaimTemplates=[{"metadata": {"name": "data"}}]),
    ),
    ("scheduler", [], workload(pod_spec(schedulerName="volcano"))),
    ("gates", [], workload(pod_spec(schedulingGates=[{"name": "a.io/b"}]))),
    ("pod-group", [], workload(pod_spec(schedulingGroup={"podGroupName": "g"}))),
    ("suspended", [], workload(kind="Job", suspend=True)),
    ("quota-scopes", [quota({"pods": "0"}, scopes=["BestEffort"])], workload()),
    ("preemption", [BUSY, HIGH], workload(cpu("2", priorityClassName="high"))),
    ("preemption", [BUSY, HIGH | {"globalDefault": True}], workload(cpu("2"))),
    ("", [BUSY, HIGH], workload(cpu("1", priorityClassName="high"))),
    ("", [BUSY, HIGH], workload(cpu("9", priorityClassName="high"))),
    (
        "",
        [BUSY, HIGH | {"preemptionPolicy": "Never"}],
        workload(cpu("2", priorityClassName="high")),
    ),
    ("kubelet", node("n1", 4, nodeInfo={"kubeletVersion": "v1.33.1-gke.1"}), workload()),
    ("device-plugin", node("n1", 4, allocatable={"example.com/gpu": "4"}), workload()),
    (
        "first-node",
        node("n2", 1),
        workload(pod_spec(affinity={"podAffinity": {REQUIRED: [OWN]}}), replicas=2),
    ),
]


@pytest.mark.parametrize(("topic", "more", "item"), CAVEATS)
def test_what_is_not_modelled_is_named_if_it_applies(
    topic: str, more: list[Any], item: Any, tmp_path: Path
) -> None:
    (found,) = simulate(tmp_path, [*FOUR, *more], [item], "-o", "json").json()["workloads"]
    assert [caveat["facts"]["topic"] for caveat in found["caveats"]] == [topic] * bool(topic)
    assert ("not modelled: " in simulate(tmp_path, [*FOUR, *more], [item]).out) == bool(topic)


OVERHEAD = {"nodeAllocatableResources": {"cpu": {"overhead": {"perPod": "1"}}}}
MAPPING = {"nodeAllocatableResources": {"cpu": {"mapping": {"deviceMultiplier": "1"}}}}
ONE_GPU = {"limits": {f"deviceclass.resource.kubernetes.io/{GPU}": "1"}}
EXTENDED = pod_spec(resources=ONE_GPU, resourceClaims=[])


@pytest.mark.parametrize(
    ("minor", "device", "spec", "topics"),
    [
        (37, OVERHEAD, EXTENDED, ["extended-resource-binding"]),
        (37, MAPPING, EXTENDED, ["extended-resource-binding"]),
        (37, {}, EXTENDED, []),
        (37, OVERHEAD, pod_spec(), []),
        (38, OVERHEAD, EXTENDED, []),
    ],
)
def test_node_resources_behind_an_extended_resource(minor, device, spec, topics, tmp_path):
    header = HEADER | {"spec": OLD_SNAPSHOT["spec"] | {"minor": minor}}
    cluster = [header, *node("n1", device), stored(template())]
    (found,) = simulate(tmp_path, cluster, [workload(spec)], "-o", "json").json()["workloads"]
    assert found["fitting"] == 1, found
    omitted = [caveat for caveat in found["caveats"] if caveat["code"] == "not-modelled"]
    assert [caveat["facts"]["topic"] for caveat in omitted] == topics


def test_a_refused_object_that_no_workload_uses_fails_the_run(tmp_path: Path) -> None:
    wrong = template(request("gpu", count=-1), name="other")
    found = simulate(tmp_path, FOUR, [wrong, workload()], "-o", "json")
    assert (found.status, found.json()["workloads"][0]["fitting"]) == (1, 1)
    assert found.json()["refused"][0]["facts"]["name"] == "other"


def test_no_change_is_tried_that_admission_would_undo(tmp_path: Path) -> None:
    runtime = of_cluster("RuntimeClass", "kata", scheduling={"nodeSelector": {"kata": "yes"}})
    asked = [workload(pod_spec(runtimeClassName="kata"))]
    assert "(tried)" not in simulate(tmp_path, [*FOUR, runtime], asked).out
    assert "cpu: 1 in" in simulate(tmp_path, [*FOUR, BUSY], [workload(cpu("3"))]).out
    least = limit_range(min={"cpu": "2"})
    assert "(tried)" not in simulate(tmp_path, [*FOUR, BUSY, least], [workload(cpu("3"))]).out


@pytest.mark.parametrize("when", ["", "ScheduleAnyway", "DoNotSchedule"])
def test_counting_the_room_does_not_check_all_nodes_for_each_pod(
    when: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    checked: list[object] = []
    monkeypatch.setattr(feasible_nodes, "check_node", lambda *arguments: checked.append(arguments))
    spread = {"topologySpreadConstraints": [OWN | {"maxSkew": 1, "whenUnsatisfiable": when}]}
    cluster = [template(), *(item for number in range(30) for item in node(f"n{number}", 2))]
    asked = workload(pod_spec(**(spread if when else {"affinity": APART})), replicas=2)
    assert f"room for {60 if when else 30} in all" in simulate(tmp_path, cluster, [asked]).out
    assert len(checked) == 2 * 30


def test_a_daemon_set_without_replicas_says_why(tmp_path):
    the_node, *others = node("n1", 1)
    the_node["spec"] = {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}
    file = write(tmp_path / "all.yaml", the_node, *others, template(), workload(kind="DaemonSet"))
    result = dra("simulate", "-f", file)
    assert result.status == 0
    why = "no node can take the pod (untolerated taint gpu:NoSchedule)"
    assert result.rows == [f"daemonset ml/app: 0 of 0 replicas would run; {why}"]
    (outcome,) = dra("simulate", "-f", file, "-o", "json").json()["workloads"]
    assert [reason["code"] for reason in outcome["reasons"]] == ["no-node"]
    assert outcome["cause"] is None

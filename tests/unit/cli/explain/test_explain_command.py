"""``dra explain -f``: true causes for the pods in tests/data/explain, and ways to name them."""

from __future__ import annotations

import copy
import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from dra_core.allocation.explaining.request_trials import similar_classes
from dra_testing.programs.command_line import dra
from testcluster.repository import TEST_DATA

DATA = TEST_DATA / "explain"

#: What the answer says, and what it must not say.
ANSWERS: dict[str, tuple[list[str], list[str]]] = {
    "all-mode-incomplete-pool-elsewhere.yaml": (
        ["for all nodes", "pool nic.example.com/b", "ExactCount and count: 2 (tried)"],
        ["do not block"],
    ),
    "capacity-read-as-attribute.yaml": (
        ['memory is a capacity: device.capacity["gpu.example.com"].memory', "(tried)"],
        [],
    ),
    "class-with-wrong-attribute.yaml": (
        ['did you mean device.attributes["net.example.com"].fast?', "deviceClassName: net (tried)"],
        ["gpu.example.com", "].bool"],
    ),
    "cluster-info-dump": (["contain no ResourceClaims, so nothing can be told"], ["create it"]),
    "constraint-group-size.yaml": (
        ["at most 2 free devices share a value", "count: 2 (tried)"],
        [],
    ),
    "counter-of-one-pod.yaml": (["counter q0, 0 left; used by pod team/first\n"], ["second"]),
    "cpu-used-where-gpu-is-free.yaml": (
        ["1 of 8 cpu left", "pod team/hog (7)", "cpu: 1 in container main (tried)", "team/other"],
        ["has devices for all"],
    ),
    "dump-without-rules.json": (["the files contain no DeviceTaintRules"], ["do not block"]),
    "eight-pairs.yaml": (["only 7 of 8", "gpu-3", "without requests gpu7 and nic7"], ["limit"]),
    "extended-device-plugin-node.yaml": (["node old has devices", "its device plugin offers"], []),
    "extended-device-plugin-only-full.yaml": (
        ["a device plugin offers example.com/gpu on a: none left", "pod team/other"],
        ["DRA driver"],
    ),
    "extended-init-container.yaml": (["node a has devices for all requests"], []),
    "kueue-gated-and-impossible.yaml": (
        ["Kueue has not admitted", "4 are free, but no node has 4"],
        [],
    ),
    "nic-leaves-slice-while-used.yaml": (["eth1 of pool a: in use by pod team/router"], []),
    "pool-moves-between-nodes.yaml": (["node a has devices for all requests"], []),
    "scale-from-zero.yaml": (["no node has devices", "autoscaler says: NotTriggerScaleUp"], []),
    "scheduler-without-dra.yaml": (["scheduler batch-scheduler bound the pod"], ["nodeName"]),
    "two-requests-of-one-class.yaml": (["count: 1 (tried)"], ["count: 2"]),
    "zombie-claim.yaml": (
        ["deleted claim team/old-gpu", "finalizer resource.kubernetes.io/delete-protection"],
        ["pod team/gone", "delete a workload"],
    ),
}


class Case:
    """The objects of a file in tests/data/explain, to be changed before they are explained."""

    def __init__(self, folder: Path) -> None:
        self._file = folder / "objects.json"
        self.objects: list[Any] = []

    def load(self, name: str) -> None:
        self.objects = list(yaml.safe_load_all((DATA / f"{name}.yaml").read_text()))

    def last(self, kind: str) -> Any:
        return [item for item in self.objects if item["kind"] == kind][-1]

    @property
    def requests(self) -> Any:
        return self.last("ResourceClaim")["spec"]["devices"]["requests"]

    def explain(self, *words: str, status: int = 0) -> str:
        self._file.write_text(json.dumps({"kind": "List", "items": self.objects}))
        printed = dra("explain", *words, "-f", self._file)
        assert printed.status == status
        return printed.err if status else printed.out


@pytest.fixture
def case(tmp_path: Path) -> Case:
    return Case(tmp_path)


@pytest.mark.parametrize("name", sorted(path.name for path in DATA.iterdir()))
def test_the_true_cause_is_named(name: str) -> None:
    done = dra("explain", "pod", "p", "-n", "team", "-f", str(DATA / name))
    assert done.status == 0
    text = done.out + done.err
    says, never = ANSWERS[name]
    assert [part for part in says if part not in text] == [], text
    assert [part for part in never if part in text] == [], text


def test_doctor_finds_no_fault_in_a_hidden_device_and_nothing_without_devices() -> None:
    done = dra("doctor", "-f", str(DATA / "nic-leaves-slice-while-used.yaml"))
    assert done.status == 0
    assert done.out.startswith("no problems; -o json lists 1 note")
    done = dra("doctor", "-f", str(DATA / "cluster-info-dump"))
    assert done.status == 2
    assert "nothing can be told" in done.err


def test_since_1_38_an_incomplete_pool_rules_out_its_node_alone(case: Case) -> None:
    case.load("all-mode-incomplete-pool-elsewhere")
    assert "node a has devices" in case.explain("team/p", "--kubernetes-version=1.38")


def test_before_1_35_an_init_container_needs_a_device_of_its_own(case: Case) -> None:
    case.load("extended-init-container")
    assert "at most 1 on one node" in case.explain("team/p", "--kubernetes-version=1.34")


def test_two_requests_that_are_in_the_way_are_changed_together(case: Case) -> None:
    case.load("constraint-group-size")
    case.last("ResourceClaim")["spec"]["devices"]["constraints"] = []
    numa = {"cel": {"expression": 'device.attributes["gpu.example.com"].numa == 7'}}
    case.requests[0]["exactly"] |= {"count": 1, "selectors": [numa]}
    case.requests.append({"name": "more", "exactly": {"deviceClassName": "gpu.exmaple.com"}})
    *_, change = json.loads(case.explain("team/p", "-o", "json"))["details"]
    assert change["text"] == (
        'would fit with device.attributes["gpu.example.com"].numa == 1 in request gpu of claim '
        "gpus and with deviceClassName: gpu.example.com in request more of claim gpus (tried)"
    )
    assert case.explain("team/p").count("(tried)") == 1
    case.last("ResourceClaim")["spec"]["devices"] = change["facts"]["devices"]
    assert "node a has devices" in case.explain("team/p")


def test_a_change_to_a_claim_is_tried_on_the_pod_that_waits_for_it(case: Case) -> None:
    case.load("constraint-group-size")
    assert "count: 2 (tried)" in case.explain("claim/team/gpus")
    case.last("Pod")["spec"]["nodeSelector"] = {"zone": "b"}
    assert "(tried)" not in case.explain("claim/team/gpus")


def test_a_device_of_a_pool_that_has_moved_counts_for_its_old_node(case: Case) -> None:
    case.load("pool-moves-between-nodes")
    case.requests[0]["exactly"]["count"] = 2
    assert "at most 1 on one node;" in case.explain("team/p")
    assert "would fit with count: 1 (tried)" in case.explain("team/p")


def test_one_request_may_need_two_changes(case: Case) -> None:
    case.load("capacity-read-as-attribute")
    capacity = {"requests": {"memory": "80Gi"}}
    case.requests[0]["exactly"] |= {"count": 2, "selectors": [], "capacity": capacity}
    assert "would fit with memory: 16Gi and with count: 1 (tried)" in case.explain("team/p")


def test_no_change_is_tried_while_another_claim_is_missing(case: Case) -> None:
    case.load("two-requests-of-one-class")
    case.last("Pod")["spec"]["resourceClaims"].append({"name": "x", "resourceClaimName": "x"})
    assert "(tried)" not in case.explain("team/p")


def test_the_pod_itself_is_changed_but_not_for_a_cordoned_node(case: Case) -> None:
    case.load("extended-init-container")
    case.last("Node")["spec"]["taints"] = [{"key": "gpu", "effect": "NoSchedule"}]
    case.last("Pod")["spec"]["nodeSelector"] = {"kubernetes.io/hostname": "b"}
    (no_node,) = json.loads(case.explain("team/p", "-o", "json"))["details"]
    (change,) = no_node["details"][0]["details"]
    assert change["code"] == "pod-change"
    assert change["facts"]["spec"] == {
        "nodeSelector": {"kubernetes.io/hostname": "a"},
        "tolerations": [{"key": "gpu", "operator": "Exists", "effect": "NoSchedule"}],
    }
    case.last("Node")["spec"]["unschedulable"] = True
    assert "(tried)" not in case.explain("team/p")


@pytest.mark.parametrize(
    ("name", "similar"),
    [
        ("gpus.example.com", ["gpu.example.com"]),
        ("gpu", ["gpu.example.com"]),
        ("host-sreial", ["host-serial"]),
        ("nic.example.com", []),
        ("tpu.example.com", []),
        ("host-tpm", []),
    ],
)
def test_a_class_of_another_kind_is_no_misspelling(name: str, similar: list[str]) -> None:
    assert similar_classes(name, ["gpu.example.com", "host-serial", "host-tun"]) == similar


def test_priority_does_not_free_a_device(case: Case) -> None:
    case.load("counter-of-one-pod")
    assert "preempt" not in case.explain("team/p")
    case.last("Pod")["spec"] |= {"priorityClassName": "urgent", "priority": 1000}
    assert "priority (urgent) does not help" in case.explain("team/p")


def test_a_deleted_node(case: Case) -> None:
    case.load("counter-of-one-pod")
    case.last("Node")["metadata"]["name"] = "b"
    case.last("Pod")["spec"]["resourceClaims"] = [{"name": "gpu", "resourceClaimName": "c1"}]
    assert "c1 is allocated on node a, which no longer exists" in case.explain("team/p")
    case.last("Pod")["spec"]["nodeName"] = "a"
    assert "is on a, but that node does not exist" in case.explain("team/p")


def test_kueue_is_quoted_for_a_suspended_job(case: Case) -> None:
    case.load("kueue-gated-and-impossible")
    spec = case.objects.pop()["spec"] | {"schedulingGates": []}
    metadata = {"name": "train", "labels": {"kueue.x-k8s.io/queue-name": "gpus"}}
    job = {"suspend": True, "template": {"spec": spec}}
    condition = {"type": "QuotaReserved", "status": "False", "message": "insufficient quota"}
    owned = {"name": "job-train-1", "ownerReferences": [{"kind": "Job", "name": "train"}]}
    case.objects += [
        {"kind": "Job", "metadata": metadata, "spec": job},
        {"kind": "Workload", "metadata": owned, "status": {"conditions": [condition]}},
    ]
    lines = case.explain("job.batch/train", "-n", "team").splitlines()
    assert lines[0].startswith("job team/train is suspended")
    assert lines[1].endswith("from queue gpus; Workload job-train-1 says: insufficient quota")
    assert "4 are free, but no node has 4;" in lines[2]
    assert case.explain("-n", "team").splitlines() == lines


def test_a_workload_without_pods_and_claims_announces_no_findings(case):
    case.load("two-requests-of-one-class")
    template = {"spec": {"containers": [{"name": "web", "image": "web"}]}}
    deployment = {"kind": "Deployment", "metadata": {"name": "web"}, "spec": {"template": template}}
    case.objects.append(deployment)
    lines = case.explain("deployment/web", "-n", "team").splitlines()
    assert lines == ["deployment team/web has no pods"]


def test_waiting_pods_are_grouped_by_reason(case: Case) -> None:
    case.load("two-requests-of-one-class")
    claim, pod = case.objects[-2:]
    for name, namespace in (("q", "team"), ("r", "other"), ("lost", "team")):
        own, user = copy.deepcopy((claim, pod))
        own["metadata"] = {"name": f"{name}-gpus", "namespace": namespace}
        user["metadata"] = {"name": name, "namespace": namespace, "labels": {"app": name}}
        user["spec"]["resourceClaims"][0]["resourceClaimName"] = f"{name}-gpus"
        case.objects += [user] if name == "lost" else [own, user]
    case.objects.append({**pod, "metadata": {"name": "plain"}, "spec": {"containers": []}})

    def groups(*words: str) -> list[list[str]]:
        found = json.loads(case.explain(*words, "-o", "json"))
        return [group["facts"]["pods"] for group in found["details"]]

    assert groups("-A") == [["team/p", "team/q", "other/r"], ["team/lost"]]
    assert groups("-n", "other") == [["other/r"]]
    assert groups("-A", "-l", "app in (q, r),app!=r") == [["team/q"]]
    assert case.explain("-n", "team").splitlines()[:2] == [
        "3 pods wait for devices in namespace team",
        (
            "  pods team/p, team/q are pending: request a can never fit: it needs 3 devices on one "
            "node, and no node has more than 2 that match"
        ),
    ]
    assert case.explain("-n", "empty") == "no pod waits for devices in namespace empty\n"


@pytest.mark.parametrize(
    "words",
    ["team/p", "pod team/p", "pod/team/p", "-n team p", "-n team po/p", "-n team pods p p"],
)
def test_ways_to_name_a_pod(words: str, case: Case) -> None:
    case.load("two-requests-of-one-class")
    assert case.explain(*words.split()).startswith("pod team/p is pending: request a can ")


def test_manifests_without_a_namespace_are_in_the_one_that_is_given(case: Case) -> None:
    case.load("two-requests-of-one-class")
    for item in case.objects:
        item["metadata"].pop("namespace", None)
    assert "count: 1 (tried)" in case.explain("pod/p", "-n", "ml")
    assert "claim ml/gpus" in case.explain("resourceclaim.resource.k8s.io/gpus", "-n", "ml")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["deployment"], "the name of the deployment is missing"),
        (["service", "web"], "'service' is not a supported kind"),
        (["widget.example.com/a"], "unknown object"),
        (["pod/p", "-A"], "leave out the name"),
        (["-l", "a=b=c"], "is not a label selector"),
    ],
)
def test_invalid_arguments(words: list[str], message: str, case: Case) -> None:
    assert message in case.explain(*words, status=2)

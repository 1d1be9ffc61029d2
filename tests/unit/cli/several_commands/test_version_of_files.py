"""Which Kubernetes version and alpha features the commands assume for files."""

import json

import pytest

from dra_core.cluster.snapshot import HEADER
from dra_testing.objects import builders
from dra_testing.objects.builders import GPU, request
from dra_testing.objects.small_clusters import node, pod, pod_spec, running, template, workload
from dra_testing.programs.command_line import dra, write

SHARED = {"allowMultipleAllocations": True, "capacity": {"memory": {"value": "8Gi"}}}
#: Only from 1.38 on can a request name a capacity with the driver's domain.
QUALIFIED = request("gpu", capacity={"requests": {f"{GPU}/memory": "2Gi"}})


def kubelet(version):
    return {"kubeletVersion": version}


def nodes(*infos):
    """Only the first node has a device."""
    first, *others = infos
    objects = node("n0", SHARED, nodeInfo=first)
    for number, info in enumerate(others, 1):
        objects.append(builders.node(f"n{number}", status={"nodeInfo": info}))
    return objects


def header(minor):
    return HEADER | {"metadata": {"name": "snapshot"}, "spec": {"kinds": [], "minor": minor}}


@pytest.fixture(params=["simulate", "explain"])
def uses_138(request, tmp_path):
    def run(objects, *flags):
        cluster = write(tmp_path / "cluster", *objects)
        if request.param == "simulate":
            new = write(tmp_path / "new", template(QUALIFIED), workload())
            answer = dra("simulate", "-f", cluster, "-f", new, *flags)
            assert answer.status in (0, 1), answer
            return "1 of 1 replica" in answer.out
        new = write(
            tmp_path / "new", template(QUALIFIED), builders.pod("p", pod_spec(), namespace="ml")
        )
        answer = dra("explain", "ml/p", "-f", cluster, "-f", new, "-o", "json", *flags)
        assert answer.status == 0, answer
        return '"fits"' in answer.out

    return run


NEWER = {
    "a release": [kubelet("v1.38.0")],
    "EKS": [kubelet("v1.38.2-eks-a737599")],
    "k3s": [kubelet("v1.38.1+k3s1")],
    "an unknown version": [kubelet("v1.45.0")],
    "one of several": [kubelet("v1.36.4"), kubelet("v1.38.0"), kubelet("v1.37.2")],
    "beside unreadable ones": [["v1.36.0"], "v1.36.0", kubelet([]), kubelet("v1.38.0")],
}
NOT_NEWER = {
    "the default": [kubelet("v1.37.2")],
    "no version": [{}],
    "a word": [kubelet("latest")],
    "a minor version that is too long": [kubelet("v1.3800000.0")],
    "a text in place of nodeInfo": ["v1.38.0"],
    "a list in place of nodeInfo": [[kubelet("v1.38.0")]],
}


@pytest.mark.parametrize("infos", NEWER.values(), ids=NEWER)
def test_plain_files_follow_a_newer_node(uses_138, infos):
    assert uses_138(nodes(*infos))


@pytest.mark.parametrize("infos", NOT_NEWER.values(), ids=NOT_NEWER)
def test_other_nodes_leave_the_default(uses_138, infos):
    assert not uses_138(nodes(*infos))


def test_the_flag_wins(uses_138):
    assert not uses_138(nodes(kubelet("v1.38.0")), "--kubernetes-version=1.37")
    assert uses_138(nodes(kubelet("v1.37.2")), "--kubernetes-version=1.38")


def test_the_version_of_a_snapshot_wins(uses_138):
    assert not uses_138([header(37), *nodes(kubelet("v1.38.0"))])
    assert uses_138([header(38), *nodes(kubelet("v1.37.2"))])


def test_an_older_node_does_not_lower_the_version(tmp_path):
    """Kubernetes 1.34 would use an incomplete pool."""
    host, devices, device_class = node("n1", 1, nodeInfo=kubelet("v1.34.4"))
    devices["spec"]["pool"]["resourceSliceCount"] = 2
    path = write(tmp_path / "all", host, devices, device_class, template(), workload())
    assert dra("simulate", "-f", path, "--kubernetes-version=1.34").status == 0
    assert dra("simulate", "-f", path).status == 1


@pytest.mark.parametrize("command", ["simulate", "explain", "devices", "doctor"])
def test_an_unknown_version_gets_one_notice(tmp_path, command):
    path = write(tmp_path / "all", *nodes(kubelet("v1.45.0")), template(), workload())
    assert dra(command, "-f", path).err.count("Kubernetes 1.45 is newer than this release") == 1


@pytest.mark.parametrize("command", ["simulate", "explain"])
def test_an_unknown_version_gets_no_notice_beside_the_flag(tmp_path, command):
    path = write(tmp_path / "all", *nodes(kubelet("v1.45.0")), template(), workload())
    assert "1.45" not in dra(command, "-f", path, "--kubernetes-version=1.37").err


FIELDS = {
    "a field of 1.38 on 1.37": ("1.37", {"podNetwork": "Host"}, "podNetwork: unknown field"),
    "a field of 1.38 on 1.38": ("1.38", {"podNetwork": "Host"}, ""),
    "no field of 1.38": ("1.38", {"gpus": 1}, "gpus: unknown field"),
    "perhaps a field of a later version": ("1.39", {"gpus": 1}, ""),
}


@pytest.mark.parametrize("by_flag", [False, True])
@pytest.mark.parametrize(("version", "field", "error"), FIELDS.values(), ids=FIELDS)
def test_the_fields_of_a_pod_are_those_of_the_version(tmp_path, version, field, error, by_flag):
    objects = nodes(kubelet("v1.37.2" if by_flag else f"v{version}.0"))
    new = workload()
    new["spec"]["template"]["spec"] |= field
    flags = [f"--kubernetes-version={version}"] if by_flag else []
    answer = dra("simulate", "-f", write(tmp_path / "all", *objects, template(), new), *flags)
    assert error in answer.out
    assert answer.status == (1 if error else 0)


def test_each_line_of_a_batch_follows_its_node():
    def line(version):
        objects = [*nodes(kubelet(version)), builders.claim("c", QUALIFIED)]
        return json.dumps({"objects": objects, "node": "n0", "claims": ["c"]})

    def allocated(*flags):
        answer = dra("simulate", "--batch=-", *flags, stdin=f"{line('v1.38.0')}\n{line('v1.37.2')}")
        return ["allocation" in row for row in answer.out.splitlines()]

    assert allocated() == [True, False]
    assert allocated("--kubernetes-version=1.37") == [False, False]


def test_lint_keeps_its_default_and_names_the_flag(tmp_path):
    path = write(tmp_path / "all", *nodes(kubelet("v1.38.0")))
    assert "checked for Kubernetes 1.37" in dra("lint", path).err
    assert "pass --kubernetes-version 1.38" in dra("lint", path).err
    assert "1.38" not in dra("lint", path, "--kubernetes-version=1.37").err


@pytest.fixture
def explain_urgent_pod(tmp_path):
    def run(*flags, **spec):
        urgent = pod("p", pod_spec(priority=1000, **spec))
        path = write(
            tmp_path / "all", *node("n1", 1), *running("own", "n1/gpu-0"), template(), urgent
        )
        return dra("explain", "ml/p", "-f", path, "--kubernetes-version=1.38", *flags).out

    return run


@pytest.mark.parametrize("gates", ["", "DRAPreemption=false"])
def test_a_priority_does_not_help_by_default(explain_urgent_pod, gates):
    assert "does not preempt pods" in explain_urgent_pod(f"--feature-gates={gates}")


def test_a_priority_may_help_with_the_gate_for_preemption(explain_urgent_pod):
    text = explain_urgent_pod("--feature-gates=DRAPreemption=true")
    assert "does not preempt" not in text
    assert "not modelled: with DRAPreemption, it may get the devices" in text


def test_a_pod_that_never_preempts_gains_nothing_from_that_gate(explain_urgent_pod):
    text = explain_urgent_pod("--feature-gates=DRAPreemption=true", preemptionPolicy="Never")
    assert "preempt" not in text.lower()


def test_the_notice_for_shared_counters_warns_of_both_errors(tmp_path):
    counters = {"bandwidth": {"valueFrom": {"capacityName": "bandwidth"}}}
    device = {"consumesCounters": [{"counterSet": "port", "counters": counters}]}
    answer = dra(
        "simulate", "-f", write(tmp_path / "a", *node("n1", device), template(), workload())
    )
    assert "the answer can be wrong either way" in answer.err

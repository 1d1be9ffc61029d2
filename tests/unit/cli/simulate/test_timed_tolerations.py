"""A pod that tolerates a NoExecute taint only for a time gets the device, and is evicted."""

import pytest

from dra_testing.objects import builders
from dra_testing.objects.builders import request
from dra_testing.objects.small_clusters import node, pod, running, template, workload
from dra_testing.programs.command_line import dra, write
from testcluster.repository import MANIFESTS

HOT = builders.taint("example.com/hot", timeAdded="2020-01-01T00:00:00Z")
BROKEN = {"taints": [HOT]}
FOR_GOOD = {"key": HOT["key"], "operator": "Exists", "effect": "NoExecute"}
FOR_A_TIME = FOR_GOOD | {"tolerationSeconds": 4}
WITHOUT_EFFECT = {"key": HOT["key"], "operator": "Exists"}


def tolerating(*tolerations):
    return template(request("gpu", tolerations=list(tolerations)))


def holder(*tolerations):
    claim, user = running("a", "n1/gpu-0", "Job")
    claim["status"]["allocation"]["devices"]["results"][0]["tolerations"] = list(tolerations)
    return [claim, user]


@pytest.fixture
def run(tmp_path):
    return lambda command, *objects: dra(*command.split(), "-f", write(tmp_path / "c", *objects))


@pytest.mark.parametrize("subject", [workload(kind="Job"), pod("app")], ids=["job", "pod"])
def test_simulate_says_that_the_pod_would_be_evicted(run, subject):
    objects = [*node("n1", BROKEN, 3), tolerating(FOR_A_TIME), subject]
    done = run("simulate", *objects)
    assert done.status == 1
    assert "would be evicted: device gpu.example.com/n1/gpu-0 has the taint" in done.rows[0]
    assert "only for 4 s" in done.rows[0]
    result = run("simulate -o json", *objects).json()
    assert result["fits"] is False
    assert result["workloads"][0]["evicted"] == 1


@pytest.mark.parametrize(
    ("subject", "name"),
    [(workload(kind="Job"), "job/app"), (pod("app"), "pod/app")],
    ids=["job", "pod"],
)
def test_explain_says_so_too(run, subject, name):
    done = run(f"explain {name} -n ml", *node("n1", BROKEN, 3), tolerating(FOR_A_TIME), subject)
    assert "it would be evicted: device gpu.example.com/n1/gpu-0" in done.rows[0]


def test_the_advised_rule_gives_the_pod_a_sound_device(run):
    objects = [*node("n1", BROKEN, 3), tolerating(FOR_A_TIME), workload()]
    assert "add a DeviceTaintRule with example.com/hot:NoSchedule" in run("simulate", *objects).out
    rule = builders.taint_rule("r", {"device": "gpu-0"}, builders.taint(HOT["key"], "NoSchedule"))
    done = run("simulate", *objects, rule)
    assert done.status == 0
    assert "n1/gpu-1" in done.out


@pytest.mark.parametrize(
    ("tolerations", "flags", "status"),
    [
        pytest.param([FOR_GOOD], "", 0, id="without a limit"),
        pytest.param([FOR_A_TIME, FOR_GOOD], "", 0, id="one of two without a limit"),
        pytest.param([FOR_GOOD, FOR_A_TIME | {"key": "b"}], "", 0, id="a limit for another taint"),
        pytest.param([FOR_A_TIME, FOR_GOOD | {"key": "b"}], "", 1, id="no limit for another taint"),
        pytest.param([FOR_GOOD | {"tolerationSeconds": 0}], "", 1, id="no time at all"),
        pytest.param([WITHOUT_EFFECT], "--kubernetes-version=1.37", 1, id="no effect in 1.37"),
        pytest.param([WITHOUT_EFFECT], "--kubernetes-version=1.38", 0, id="no effect in 1.38"),
    ],
)
def test_only_the_tolerations_of_the_taint_count(run, tolerations, flags, status):
    done = run(f"simulate {flags}", *node("n1", BROKEN), tolerating(*tolerations), workload())
    assert done.status == status
    assert ("would be evicted" in done.out) is bool(status)


def test_a_tainted_device_that_comes_last_is_no_room(run):
    done = run("simulate", *node("n1", 2, BROKEN), tolerating(FOR_A_TIME), workload())
    assert done.status == 0
    assert "there is room for 2 in all" in done.out


def test_only_the_replicas_with_a_tainted_device_are_evicted(run):
    done = run("simulate", *node("n1", 2, BROKEN), tolerating(FOR_A_TIME), workload(replicas=3))
    assert "2 of 3 replicas would run; 1 would be evicted" in done.rows[0]


def test_a_tainted_device_on_another_node_is_a_matter_of_luck(run):
    objects = [*node("n1", 1), *node("n2", BROKEN), *node("n3", 1), tolerating(FOR_A_TIME)]
    done = run("simulate", *objects, workload())
    assert done.status == 1
    assert "may not run" in done.rows[0]
    assert "on n2, a pod would be evicted" in done.out
    assert "on n2, a pod would be evicted" in run("explain ml/p", *objects, pod("p")).out


def test_a_running_pod_is_told_of_its_eviction(run):
    done = run("explain ml/a", *node("n1", BROKEN), *holder(FOR_A_TIME), template())
    assert "a taint will evict it" in done.rows[0]
    assert "only for 4 s" in done.out


@pytest.mark.parametrize(
    ("toleration", "status"), [(FOR_A_TIME, 1), (FOR_GOOD, 0)], ids=["timed", "unlimited"]
)
def test_a_new_rule_evicts_a_pod_whose_toleration_ends(tmp_path, toleration, status):
    cluster = write(tmp_path / "c", *node("n1", 1), *holder(toleration), tolerating(toleration))
    rule = builders.taint_rule("r", {"device": "gpu-0"}, builders.taint(HOT["key"]))
    done = dra("simulate", "-f", cluster, "-f", write(tmp_path / "r", rule))
    assert done.status == status
    assert ("loses its place" in done.out) is bool(status)


@pytest.mark.parametrize(("rules", "is_evicted"), [(["rule"], True), (["rule", "keep-off"], False)])
def test_the_rule_of_the_example_keeps_a_new_pod_off(tmp_path, rules, is_evicted):
    folder = MANIFESTS / "examples" / "tolerations"
    gpus = ({"attributes": {"index": {"int": number}}} for number in range(3))
    files = [write(tmp_path / "c", *node("n1", *gpus)), folder / "example.yaml"]
    files += (folder / f"{name}.yaml" for name in rules)
    done = dra("simulate", *(f"--filename={file}" for file in files))
    (verdict,) = (row for row in done.rows if row.startswith("pod default/patient"))
    assert ("would be evicted" in verdict) is is_evicted
    assert ("would not run" in verdict) is not is_evicted

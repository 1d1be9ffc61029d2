"""What ``dra explain`` says is wrong with a pod that has its devices, and with its workload."""

import itertools
from datetime import UTC, datetime

import pytest

from dra_core.control import drain_deadlines
from dra_core.control.maintenance import KIND, TAINT_KEY
from dra_core.model.taints import UNPREPARE_FAILED_KEY
from dra_testing.objects import builders
from dra_testing.objects.small_clusters import GPU, event, node, running, stored, template, workload
from dra_testing.programs import work
from dra_testing.programs.command_line import dra, write

JOB = [stored(workload(kind="Job")), template()]
DEADLINE = datetime(2040, 1, 1, tzinfo=UTC)
EXITED = {"name": "main", "state": {"terminated": {"exitCode": 0}}}
KEPT = {"taints": [builders.taint(UNPREPARE_FAILED_KEY, "NoSchedule")]}
_numbers = itertools.count()


@pytest.fixture
def explain(tmp_path):
    def run(subject, *objects):
        done = dra("explain", *subject.split(), "-n", "ml", "-f", write(tmp_path / "c", *objects))
        assert done.status == 0, done.err
        return done

    return run


def unhealthy(name, device):
    health = {"resourceID": "a.io/gpu=x", "health": "Unhealthy", "message": "xid 79"}
    container = {"allocatedResourcesStatus": [{"name": "claim:gpu", "resources": [health]}]}
    return running(name, device, "Job", containerStatuses=[container])


def with_deadline(name, device):
    notice = event("Pod", name, drain_deadlines.EVENT, drain_deadlines.notice("fan", DEADLINE, ""))
    taint = builders.taint(TAINT_KEY, "NoSchedule", value="fan")
    return [*running(name, device, "Job"), notice, builders.taint_rule("fan", {}, taint)]


def failed_wipe(claim, uid="", node_name="n1"):
    message = (
        f"cannot unprepare claim {claim} (UID {uid or claim[3:]}), so it keeps its devices: stuck"
    )
    found = event("Node", node_name, "ClaimUnprepareFailed", message)
    found["metadata"] = {"name": f"wipe-{next(_numbers)}", "namespace": "default"}
    return found | {"reportingComponent": GPU, "eventTime": "2030-01-01T00:00:00Z"}


def exited(name, device):
    return [*running(name, device, "Job", containerStatuses=[EXITED]), failed_wipe(f"ml/{name}")]


def terminating(name, device):
    claim, user = running(name, device, "Job")
    user["metadata"]["deletionTimestamp"] = "2999-01-01T00:00:00Z"
    return [claim, user, failed_wipe(f"ml/{name}")]


@pytest.mark.parametrize(
    ("trouble", "summary", "detail"),
    [
        pytest.param(unhealthy, "an unhealthy device", "xid 79", id="unhealthy"),
        pytest.param(with_deadline, "a drain's deadline", "2040-01-01T00:00:00Z", id="deadline"),
        pytest.param(exited, "a failed unprepare", "its devices: stuck", id="exited"),
        pytest.param(terminating, "a failed unprepare", "its devices: stuck", id="deleted"),
    ],
)
def test_a_workload_says_what_is_known_of_its_pod(explain, trouble, summary, detail):
    objects = [*node("n1", 2), *JOB, *trouble("a", "n1/gpu-0"), *running("fine", "n1/gpu-1", "Job")]
    assert detail in explain("pod a", *objects).out
    done = explain("job app", *objects)
    assert done.rows[0].endswith(f"it has 1 pod with {summary}")
    assert detail in done.out
    assert "fine" not in done.out


def test_a_few_pods_of_each_kind_are_named_and_the_rest_are_counted(explain):
    sick = [item for n in range(9) for item in unhealthy(f"sick-{n}", f"n1/gpu-{n}")]
    objects = [*node("n1", 10), *JOB, *sick, *with_deadline("late", "n1/gpu-9")]
    done = explain("job app", *objects)
    assert "9 pods with an unhealthy device, and 1 pod with a drain's deadline" in done.rows[0]
    assert done.out.count("runs on n1") == 3
    assert "pod ml/late runs" in done.out
    assert "and 7 more pods" in done.out
    assert len(explain("job app -o json", *objects).json()["details"][-1]["facts"]["pods"]) == 7


def test_the_answer_for_a_workload_is_linear(explain):
    def cost(count):
        objects = [*JOB]
        for number in range(count):
            claim, user, _ = exited(f"p{number}", f"n{number}/gpu-0")
            wipe = failed_wipe(f"ml/p{number}", node_name=f"n{number}")
            objects += [*node(f"n{number}", 1), claim, user, wipe]
        assert f"{count} pods with a failed unprepare" in explain("job app", *objects).out
        return work.steps(lambda: explain("job app", *objects))

    assert cost(100) < 10 * cost(10)


def test_a_pod_that_has_exited_is_not_said_to_run(explain):
    done = explain("pod a", *node("n1", 1), *exited("a", "n1/gpu-0"))
    assert "has exited on n1, but cannot finish" in done.rows[0]


def test_a_pod_whose_init_container_has_failed_waits_for_the_wipe(explain):
    failed = {"name": "init", "state": {"terminated": {"exitCode": 1}}}
    objects = running("a", "n1/gpu-0", phase="Pending", initContainerStatuses=[failed])
    assert (
        "its devices: stuck" in explain("pod a", *node("n1", 1), *objects, failed_wipe("ml/a")).out
    )


def test_a_pod_with_a_container_left_still_runs(explain):
    claim, user, wipe = exited("a", "n1/gpu-0")
    user["spec"]["containers"].append({"name": "second", "image": "app"})
    assert explain("pod a", *node("n1", 1), claim, user, wipe).rows[0] == "pod ml/a runs on n1"


def waiting_for(holder):
    error = (
        f"device n1/gpu-0 is in use on this node by claim {holder}, until that claim is unprepared"
    )
    pending = running("next", "n1/gpu-0", phase="Pending")
    return [*pending, event("Pod", "next", "FailedPrepareDynamicResources", error)]


@pytest.mark.parametrize(
    "holder", ["ml/first (UID u1)", "with UID u1"], ids=["own namespace", "another"]
)
def test_a_pod_that_waits_for_an_earlier_claim_gets_its_event(explain, holder):
    wipes = failed_wipe("ml/first", "u1"), failed_wipe("ml/first-too", "u12")
    text = explain("pod next", *node("n1", KEPT, 1), *waiting_for(holder), *wipes).out
    assert "cannot unprepare claim ml/first (UID u1)" in text
    assert "first-too" not in text
    assert "a new pod would get another device" in text


def test_without_a_taint_no_other_device_is_promised(explain):
    wipe = failed_wipe("ml/first", "u1")
    text = explain("pod next", *node("n1", 2), *waiting_for("ml/first (UID u1)"), wipe).out
    assert "its devices: stuck" in text
    assert "another device" not in text


def test_without_the_events_of_the_node_the_taint_tells(explain):
    text = explain("pod next", *node("n1", KEPT, 1), *waiting_for("with UID u1")).out
    assert "has failed to unprepare an earlier claim" in text


def test_a_wipe_that_only_takes_long_is_no_failure(explain):
    wipe = failed_wipe("ml/other", "u2")
    text = explain("pod next", *node("n1", 2), *waiting_for("ml/first (UID u1)"), wipe).out
    assert "the kubelet retries" in text
    assert "stuck" not in text


@pytest.mark.parametrize(
    ("spec", "end"),
    [
        pytest.param({"evict": False}, "runs on n1", id="removed"),
        pytest.param({"deadline": "2041-01-01T00:00:00Z"}, "at 2041-01-01T00:00:00Z", id="moved"),
        pytest.param(
            {"deadline": "2040-01-01T01:00:00+01:00"}, "at 2040-01-01T00:00:00Z", id="kept"
        ),
        pytest.param({}, "at 2040-01-01T00:00:00Z", id="a snapshot without the spec"),
    ],
)
def test_the_deadline_follows_the_maintenance(explain, spec, end):
    maintenance = KIND | {"metadata": {"name": "fan"}, "spec": spec}
    done = explain("pod a", *node("n1", 1), *with_deadline("a", "n1/gpu-0"), maintenance)
    assert done.rows[0].endswith(end)

"""``dra explain`` says how a Job has ended, and quotes Kueue."""

import pytest

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.pending.waiting import explain_waiting
from dra_testing.objects.kueue import INCOMPLETE, NO_QUOTA, condition, gated_pod, kueue_workload
from dra_testing.objects.small_clusters import event, node, pod, running, stored, template, workload
from dra_testing.programs.command_line import dra, write

FULL = [*node("n1", 1), template(), *running("other", "n1/gpu-0")]


@pytest.fixture
def explain(tmp_path):
    def run(subject, *objects):
        return dra("explain", subject, "-n", "ml", "-f", write(tmp_path / "c", *FULL, *objects))

    return run


def job(*conditions, **spec):
    return stored(workload(kind="Job", **spec)) | {"status": {"conditions": list(conditions)}}


@pytest.mark.parametrize("pods", [[], [pod("p", owner="Job")]])
@pytest.mark.parametrize("condition_type", ["Failed", "FailureTarget"])
def test_a_failed_job_says_why_first_and_costs_nobody_a_pod(explain, condition_type, pods):
    failed = job(condition(condition_type, "True", "too late", "DeadlineExceeded"))
    result = explain("job/app", failed, *pods)
    assert result.out.startswith("job ml/app has failed: DeadlineExceeded: too late")
    assert "in use by pod ml/other" in result.out
    assert "delete a workload" not in result.out


def test_only_a_true_condition_ends_a_job(explain):
    assert "has completed" in explain("job/app", job(condition("Complete", "True"))).out
    assert "delete a workload" in explain("job/app", job(condition("Failed", "False"))).out


@pytest.mark.parametrize("kind", ["JobSet", "PyTorchJob", "RayJob", "TrainJob", "AppWrapper"])
def test_kueue_is_quoted_for_any_owner(explain, kind):
    queued = kueue_workload(kind, "big")
    result = explain(f"{kind.lower()}/big", queued)
    assert result.status == 0
    assert f"Workload big-1 says: {NO_QUOTA}" in result.rows[0]
    assert explain(f"{kind.lower()}/small", queued).status == 1
    assert explain("mpijob/big", queued).status == 1
    of_kubernetes = queued | {"apiVersion": "scheduling.k8s.io/v1alpha2"}
    assert explain(f"{kind.lower()}/big", of_kubernetes).status == 1


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        (condition("Admitted", "True"), "is admitted by Kueue"),
        (condition("Finished", "True", "oom", "Failed"), "has failed; Workload big-1 says: oom"),
        (condition("QuotaReserved", "True"), "is queued"),
    ],
)
def test_the_state_of_the_workload_decides(explain, state, expected):
    assert expected in explain("jobset/big", kueue_workload("JobSet", "big", state)).out


def test_a_job_needs_no_queue_label_but_its_own_workload(explain):
    queued = kueue_workload("Job", "app")
    assert NO_QUOTA in explain("job/app", job(suspend=True), queued).out
    queued["metadata"]["ownerReferences"][0]["uid"] = "earlier"
    assert "Kueue" not in explain("job/app", job(suspend=True), queued).out


def test_each_member_of_an_incomplete_group_gets_the_event_until_there_is_a_workload(explain):
    objects = [gated_pod("a", "g"), gated_pod("b", "g"), gated_pod("c", "another")]
    objects.append(event("Pod", "a", "ErrWorkloadCompose", INCOMPLETE))
    assert INCOMPLETE in explain("a", *objects).out
    assert INCOMPLETE in explain("b", *objects).out
    assert INCOMPLETE not in explain("c", *objects).out
    assert INCOMPLETE not in explain("a", *objects, kueue_workload("Pod", "a")).out


def test_an_annotation_can_name_the_group(explain):
    members = [gated_pod("a", "g"), gated_pod("b", "g")]
    for member in members:
        member["metadata"]["annotations"] = member["metadata"].pop("labels")
    warning = event("Pod", "a", "ErrWorkloadCompose", INCOMPLETE)
    assert INCOMPLETE in explain("b", *members, warning).out


def test_an_evicted_pod_that_has_ended_names_its_finalizer(explain):
    evicted = condition("DisruptionTarget", "True", "drained")
    _, ended = running("p", "n1/gpu-0", phase="Failed", conditions=[evicted])
    ended["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    ended["metadata"]["finalizers"] = ["kueue.x-k8s.io/managed"]
    assert explain("p", ended).out == (
        "pod ml/p has ended (Failed), but its finalizer kueue.x-k8s.io/managed keeps it; "
        "it was evicted: drained\n"
    )


def test_a_pod_does_not_look_at_the_workloads_of_other_pods():
    reads = []

    class Watched(dict):
        def __getitem__(self, key):
            reads.append(key)
            return super().__getitem__(key)

    pods = [gated_pod(f"p{number}") for number in range(100)]
    cluster = ClusterSnapshot(whole=False)
    cluster.add([*FULL, *pods])
    cluster.add(Watched(kueue_workload("Pod", f"p{number}")) for number in range(100))
    (group,) = explain_waiting(pods, cluster).details
    assert NO_QUOTA in group.details[0].text
    assert len(reads) < 10 * len(pods)

"""``dra simulate`` with the workloads of JobSet, LeaderWorkerSet, Kubeflow and KubeRay."""

import pytest

from dra_core.workloads.custom_workloads import KINDS
from dra_testing.objects.builders import request, resource
from dra_testing.objects.small_clusters import (
    HOST,
    node,
    pod,
    pod_spec,
    running,
    template,
    workload,
)
from dra_testing.programs.command_line import dra, write

POD = {"spec": pod_spec()}
JOB = {
    "name": "w",
    "replicas": 2,
    "template": {"spec": {"parallelism": 3, "completions": 2, "template": POD}},
}
WORKERS = {"Worker": {"replicas": 3, "template": POD}}
MPI = {"mpiReplicaSpecs": {"Launcher": {"template": POD}, **WORKERS}}
RAY = {
    "headGroupSpec": {"template": POD},
    "workerGroupSpecs": [
        {"groupName": "w", "minReplicas": 1, "numOfHosts": 2, "template": POD},
        {"groupName": "capped", "replicas": 5, "maxReplicas": 1, "template": POD},
        {"groupName": "off", "replicas": 5, "suspend": True, "template": POD},
    ],
}
JOB_SET = ("jobset.x-k8s.io/v1alpha2", "JobSet")
LEADER_WORKER_SET = ("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet")
PYTORCH = ("kubeflow.org/v1", "PyTorchJob")
RAY_CLUSTER = ("ray.io/v1", "RayCluster")


def kubeflow(label):
    return {"training.kubeflow.org/job-name": "app", f"training.kubeflow.org/{label}": "worker"}


def ray(cluster):
    return {"ray.io/cluster": cluster, "ray.io/node-type": "worker", "ray.io/group": "w"}


#: A spec for four pods, and the labels that the controller gives one of them.
EXAMPLES = {
    JOB_SET: (
        {"replicatedJobs": [JOB]},
        {"jobset.sigs.k8s.io/jobset-name": "app", "jobset.sigs.k8s.io/replicatedjob-name": "w"},
    ),
    ("leaderworkerset.x-k8s.io/v1", "LeaderWorkerSet"): (
        {"replicas": 2, "leaderWorkerTemplate": {"size": 2, "workerTemplate": POD}},
        {
            "leaderworkerset.sigs.k8s.io/name": "app",
            "leaderworkerset.sigs.k8s.io/worker-index": "1",
        },
    ),
    ("kubeflow.org/v2beta1", "MPIJob"): (MPI, kubeflow("job-role")),
    ("kubeflow.org/v1", "MPIJob"): (MPI, kubeflow("replica-type")),
    ("kubeflow.org/v1", "PyTorchJob"): (
        {"pytorchReplicaSpecs": {"Master": {"template": POD}, **WORKERS}},
        kubeflow("replica-type"),
    ),
    ("ray.io/v1", "RayCluster"): (RAY, ray("app")),
    ("ray.io/v1", "RayJob"): ({"rayClusterSpec": RAY}, ray("app-x7k2p")),
    ("ray.io/v1", "RayCronJob"): (
        {"jobTemplate": {"rayClusterSpec": RAY}},
        ray("app-29000000-x7k2p"),
    ),
    ("ray.io/v1", "RayService"): ({"rayClusterConfig": RAY}, ray("app-raycluster-x7k2p")),
}


def manifest(kind, spec, name="app", **metadata):
    return resource(kind[1], name, spec, kind[0], namespace="ml", **metadata)


def simulate(folder, *objects, gpus=1):
    claims = template(request("gpu", count=gpus))
    file = write(folder / "all.yaml", *node("n1", 4), claims, *objects)
    return dra("simulate", "-f", file, "-o", "json").json()["workloads"]


def topics(answer):
    return [caveat["facts"]["topic"] for caveat in answer["caveats"]]


def texts(findings):
    return [text for item in findings for text in (item["text"], *texts(item["details"]))]


def tried(findings):
    return {text for text in texts(findings) if text.endswith("(tried)")}


def job(spec, pods, name="w", **fields):
    inner = {"parallelism": pods, "template": {"spec": spec}}
    return {"name": name, "template": {"spec": inner}, **fields}


def job_set(*jobs, **metadata):
    return manifest(JOB_SET, {"replicatedJobs": list(jobs)}, **metadata)


def groups(spec, count, size):
    group = {"size": size, "workerTemplate": {"spec": spec}}
    return manifest(LEADER_WORKER_SET, {"replicas": count, "leaderWorkerTemplate": group})


def with_rule(kind, labels, **term):
    term |= {"topologyKey": HOST, "labelSelector": {"matchLabels": labels}}
    return pod_spec(affinity={kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})


@pytest.mark.parametrize("kind", KINDS, ids="/".join)
def test_pods_are_counted_once(kind, tmp_path):
    spec, labels = EXAMPLES[kind]
    claim, worker = running("p", "n1/gpu-0")
    worker["metadata"]["labels"] = labels

    (own,) = simulate(tmp_path, claim, worker, manifest(kind, spec))
    assert (own["replicas"], own["fitting"], own["kept"]) == (4, 4, 1)

    (other,) = simulate(tmp_path, claim, worker, manifest(kind, spec, "other"))
    assert (other["replicas"], other["fitting"], other["kept"]) == (4, 3, 0)
    assert other["cause"] == "each device for request gpu is in use"
    has_submitter = kind[1] in ("RayJob", "RayCronJob")
    assert topics(other) == (["controller"] if has_submitter else [])


def test_kueue_is_named(tmp_path):
    queued = manifest(JOB_SET, EXAMPLES[JOB_SET][0], labels={"kueue.x-k8s.io/queue-name": "q"})
    (answer,) = simulate(tmp_path, queued)
    assert "queue" in [caveat["facts"]["topic"] for caveat in answer["caveats"]]


@pytest.mark.parametrize(
    ("jobs", "cause"),
    [
        (JOB, "is not a list"),
        ([JOB, 3], "spec.replicatedJobs[1]: 3 is not an object"),
        ([JOB | {"replicas": "2"}], "spec.replicatedJobs[0].replicas: '2' must be a whole number"),
        ([JOB | {"replicas": 10**9}], "use at most 100000"),
        ([job(pod_spec(), 100_000, f"j{n}") for n in range(3)], "it has 300000 replicas"),
        ([job(pod_spec(), 10**4000, replicas=10**4000)], "from 0 to 2147483647"),
        (
            [JOB | {"template": {"spec": {"paralelism": 20, "template": POD}}}],
            "spec.paralelism: unknown field, did you mean 'parallelism'?",
        ),
        ([job(pod_spec(), 1, replica=3)], "did you mean 'replicas'?"),
        ([JOB | {"name": None}], "name: is required"),
        ([JOB, {"name": "b"}], "[1].template.spec.template.spec.containers: is required"),
        (
            [JOB | {"template": {"spec": {"template": {"spec": pod_spec(nodeSelektor={})}}}}],
            "template.spec.nodeSelektor: unknown field",
        ),
    ],
)
def test_a_mistake_is_named_and_stops_no_other_workload(jobs, cause, tmp_path):
    wrong, other = simulate(tmp_path, manifest(JOB_SET, {"replicatedJobs": jobs}), workload())
    assert cause in wrong["cause"]
    assert other["fitting"] == 1


@pytest.mark.parametrize("name", ["", None, 7])
def test_a_workload_needs_a_name(name, tmp_path):
    workload = manifest(RAY_CLUSTER, RAY)
    workload["metadata"]["name"] = name
    (answer,) = simulate(tmp_path, workload)
    assert "would refuse" in answer["cause"]
    assert "metadata.name" in answer["cause"]


@pytest.mark.parametrize("kind", KINDS, ids="/".join)
def test_a_change_is_tried_on_all_roles(kind, tmp_path):
    (answer,) = simulate(tmp_path, *node("n2", 4), manifest(kind, EXAMPLES[kind][0]), gpus=8)
    assert tried(answer["reasons"]) == {"2 of 4 replicas would fit with count: 4 (tried)"}


def test_a_change_leaves_the_claim_template_of_another_role_alone(tmp_path):
    eight = template(request("gpu", count=8), name="eight")
    large = pod_spec(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "eight"}])
    roles = job_set(job(pod_spec(), 1, "small"), job(large, 2))
    (answer,) = simulate(tmp_path, *node("n2", 4), *node("n3", 4), eight, roles)
    assert tried(answer["reasons"]) == {"would fit with count: 4 (tried)"}
    (answer,) = simulate(tmp_path, *node("n2", 4), eight, roles)
    assert tried(answer["reasons"]) == {"2 of 3 replicas would fit with count: 4 (tried)"}


def test_no_role_is_told_to_wait_for_another_one(tmp_path):
    (answer,) = simulate(tmp_path, manifest(PYTORCH, EXAMPLES[PYTORCH][0]), gpus=4)
    assert answer["fitting"] == 1
    assert not [text for text in texts(answer["reasons"]) if "delete a workload" in text]


def ray_apart():
    spec = with_rule("podAntiAffinity", {"ray.io/cluster": "app"})
    workers = {"groupName": "g", "replicas": 4, "template": {"spec": spec}}
    return manifest(RAY_CLUSTER, RAY | {"workerGroupSpecs": [workers]})


def apart_by(key):
    return with_rule("podAntiAffinity", {}, matchLabelKeys=[key])


WITH_FIRST_JOB = with_rule("podAffinity", {"job-name": "app-w-0"})


@pytest.mark.parametrize(
    ("item", "fitting"),
    [
        (ray_apart(), 2),
        (job_set(job(WITH_FIRST_JOB, 4)), 4),
        (job_set(job(WITH_FIRST_JOB, 2, "follower"), job(pod_spec(), 1)), 3),
        (job_set(job(apart_by("jobset.sigs.k8s.io/job-key"), 3, replicas=2)), 4),
        (groups(apart_by("leaderworkerset.sigs.k8s.io/group-index"), 3, 2), 6),
        (groups(apart_by("leaderworkerset.sigs.k8s.io/group-key"), 2, 3), 4),
    ],
)
def test_new_pods_have_the_labels_of_their_controller(item, fitting, tmp_path):
    (answer,) = simulate(tmp_path, *node("n2", 4), item)
    assert answer["fitting"] == fitting
    assert "labels" not in topics(answer)


def test_a_selected_label_that_is_not_known_is_named(tmp_path):
    key = "batch.kubernetes.io/job-completion-index"
    (answer,) = simulate(tmp_path, job_set(job(apart_by(key), 2)))
    assert [c["facts"] for c in answer["caveats"]] == [{"topic": "labels", "labels": [key]}]


def test_a_pod_template_that_is_not_counted_is_named(tmp_path):
    roles = {"Master": {"template": POD}, "worker": {"replicas": 20, "template": POD}}
    (answer,) = simulate(tmp_path, manifest(PYTORCH, {"pytorchReplicaSpecs": roles}))
    assert answer["reasons"][0]["code"] == "not-simulated"
    assert "spec.pytorchReplicaSpecs.worker.template" in answer["cause"]

    roles["worker"]["template"] = {"spec": pod_spec(resourceClaims=[])}
    (answer,) = simulate(tmp_path, manifest(PYTORCH, {"pytorchReplicaSpecs": roles}))
    assert answer["caveats"][0]["facts"]["paths"] == ["spec.pytorchReplicaSpecs.worker.template"]


def in_order(order):
    return manifest(
        JOB_SET, {"replicatedJobs": [JOB], "startupPolicy": {"startupPolicyOrder": order}}
    )


AFTER_W = job(pod_spec(), 1, "b", dependsOn=[{"name": "w", "status": "Complete"}])


@pytest.mark.parametrize(
    ("item", "feature"),
    [
        (job_set(JOB, AFTER_W), "dependsOn"),
        (
            job_set(JOB, annotations={"alpha.jobset.sigs.k8s.io/exclusive-topology": HOST}),
            "exclusive",
        ),
        (job_set(JOB, labels={"schedule": "nightly"}), None),
        (in_order("InOrder"), "wait for others"),
        (in_order("AnyOrder"), None),
        (manifest(RAY_CLUSTER, RAY | {"enableInTreeAutoscaling": True}), "autoscaling"),
        (manifest(RAY_CLUSTER, RAY | {"enableInTreeAutoscaling": False}), None),
    ],
)
def test_a_caveat_needs_its_feature_in_the_manifest(item, feature, tmp_path):
    (answer,) = simulate(tmp_path, item)
    assert topics(answer) == (["controller"] if feature else [])
    assert all(feature in text for text in texts(answer["caveats"]))


@pytest.mark.parametrize("nodes", [0, 2, 4])
def test_each_pod_of_a_compute_domain_takes_the_channel_of_a_node(nodes, tmp_path):
    channels = "compute-domain-default-channel.nvidia.com"
    cluster = [item for n in range(nodes) for item in node(f"c{n}", 1, driver=channels)]
    domain = {"channel": {"resourceClaimTemplate": {"name": "channel"}, "allocationMode": "All"}}
    spec = pod_spec(resourceClaims=[{"name": "c", "resourceClaimTemplateName": "channel"}])
    kind = ("resource.nvidia.com/v1beta1", "ComputeDomain")
    (answer,) = simulate(tmp_path, *cluster, manifest(kind, domain), job_set(job(spec, 4)))
    assert answer["fitting"] == nodes
    assert not answer["caveats"]
    assert not tried(answer["reasons"])


@pytest.mark.parametrize(("entry", "fitting"), [("gpu", 6), ("other", 4)])
def test_pods_share_the_claim_that_their_pod_group_has_too(entry, fitting, tmp_path):
    claims = {"resourceClaims": [{"name": entry, "resourceClaimTemplateName": "gpu"}]}
    group = manifest(("scheduling.k8s.io/v1beta1", "PodGroup"), claims, "all")
    spec = pod_spec(schedulingGroup={"podGroupName": "all"})
    (answer,) = simulate(tmp_path, group, job_set(job(spec, 3), job(spec, 3, "b")))
    assert answer["fitting"] == fitting


def test_a_pod_group_that_is_not_in_the_files_is_known_by_its_claim(tmp_path):
    members = job_set(job(pod_spec(schedulingGroup={"podGroupName": "all"}), 6))
    (answer,) = simulate(tmp_path, members)
    assert "may also share a claim of the PodGroup" in answer["caveats"][-1]["text"]

    claim, _ = running("all-gpu-x7k2p", "n1/gpu-0")
    claim["metadata"]["ownerReferences"] = [{"kind": "PodGroup", "name": "all"}]
    claim["status"]["reservedFor"] = [{"resource": "podgroups", "name": "all", "uid": "g"}]
    (answer,) = simulate(tmp_path, claim, members)
    assert answer["fitting"] == 6


@pytest.mark.parametrize(
    ("kind", "spec"),
    [
        (
            ("apps.nvidia.com/v1alpha1", "NIMService"),
            {"draResources": [{"resourceClaimName": "c"}]},
        ),
        (("trainer.kubeflow.org/v1alpha1", "TrainJob"), {"runtimeRef": {"name": "torch"}}),
    ],
)
def test_a_kind_without_a_pod_template_is_not_passed_over(kind, spec, tmp_path):
    unknown, _ = simulate(tmp_path, manifest(kind, spec), workload())
    assert unknown["reasons"][0]["code"] == "not-simulated"


@pytest.mark.parametrize("kind", KINDS, ids="/".join)
def test_explain_finds_the_pods_by_their_labels(kind, tmp_path):
    pods = [pod("a"), pod("b")]
    for item in pods:
        item["metadata"]["labels"] = EXAMPLES[kind][1]
    file = write(tmp_path / "all.yaml", *node("n1", 4), template(request("gpu", count=8)), *pods)
    answer = dra("explain", f"{kind[1].lower()}/app", "-n", "ml", "-f", file, "-o", "json").json()
    assert answer["facts"] == {"pods": 2, "waiting": 2}
    assert tried([answer]) == {"1 of 2 replicas would fit with count: 4 (tried)"}
    other = dra("explain", f"{kind[1]}.{kind[0].partition('/')[0]}/ml/other", "-f", file)
    assert other.status == 1
    assert "ml/other has no pods" in other.err
    assert "it may have failed or finished" in other.err


def test_explain_finds_a_pod_in_a_namespace_that_is_named_like_a_kind(tmp_path):
    item = pod("a")
    item["metadata"]["namespace"] = "jobset"
    file = write(tmp_path / "all.yaml", *node("n1", 4), item)
    assert dra("explain", "jobset/a", "-f", file).out.startswith("pod jobset/a is pending")

"""``dra simulate`` with the workloads of JobSet, LeaderWorkerSet, Kubeflow and KubeRay."""

import pytest

from dra_core.cluster.custom_workloads import KINDS
from dra_testing.command_line import dra, resource, write
from dra_testing.small_clusters import node, pod_spec, running, template, workload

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


def simulate(folder, *objects):
    file = write(folder / "all.yaml", *node("n1", 4), template(), *objects)
    return dra("simulate", "-f", file, "-o", "json").json()["workloads"]


@pytest.mark.parametrize("kind", KINDS, ids="/".join)
def test_pods_are_counted_once(kind, tmp_path):
    spec, labels = EXAMPLES[kind]
    claim, pod = running("p", "n1/gpu-0")
    pod["metadata"]["labels"] = labels

    (own,) = simulate(tmp_path, claim, pod, manifest(kind, spec))
    assert (own["replicas"], own["fitting"], own["kept"]) == (4, 4, 1)

    (other,) = simulate(tmp_path, claim, pod, manifest(kind, spec, "other"))
    assert (other["replicas"], other["fitting"], other["kept"]) == (4, 3, 0)
    assert other["cause"] == "each device for request gpu is in use"
    assert [caveat["facts"]["topic"] for caveat in other["caveats"]] == ["controller"]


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

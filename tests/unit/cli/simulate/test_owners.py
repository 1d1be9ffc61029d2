"""A workload replaces its own pods, and not those of a workload with a similar name."""

import json

import pytest

from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.workloads import owners, workloads
from dra_testing.objects.builders import resource
from dra_testing.objects.small_clusters import node, pod_spec, running, template, workload
from dra_testing.programs.command_line import dra

JOB = {"spec": {"template": {"spec": pod_spec(restartPolicy="Never")}}}
CRON_JOB = resource(
    "CronJob", "app", {"schedule": "0 2 * * *", "jobTemplate": JOB}, "batch/v1", namespace="ml"
)
DEPLOYMENT = workload(strategy={"type": "Recreate"})


def pod_of(kind, name, **labels):
    claim, pod = running("user", "n/gpu-0")
    pod["metadata"]["ownerReferences"] = [{"kind": kind, "name": name, "uid": "u"}]
    pod["metadata"]["labels"] = {"app": "app", **labels}
    return claim, pod


def made_by(maker, kind, name):
    references = [{"kind": maker, "name": "app"}] if maker else []
    metadata = {"name": name, "namespace": "ml", "uid": "u", "ownerReferences": references}
    return workload(kind=kind, name=name) | {"metadata": metadata}


@pytest.mark.parametrize(
    ("applied", "holder", "status"),
    [
        (CRON_JOB, pod_of("Job", "app-29453760"), 0),
        (CRON_JOB, pod_of("Job", "app-large"), 1),
        (CRON_JOB, pod_of("Job", "app-20260104"), 1),
        (DEPLOYMENT, pod_of("ReplicaSet", "app-5d4f", **{"pod-template-hash": "5d4f"}), 0),
        (DEPLOYMENT, pod_of("ReplicaSet", "app-canary"), 1),
        (DEPLOYMENT, pod_of("ReplicaSet", "app-5d4f", **{"rollouts-pod-template-hash": "5d4f"}), 1),
    ],
    ids=["own Job", "other Job", "Job with a date", "own ReplicaSet", "bare one", "Argo Rollout"],
)
def test_the_only_gpu_is_freed_only_from_the_workloads_own_pod(applied, holder, status):
    objects = [*node("n", 1), template(), *holder, applied]
    result = dra("simulate", "-f", "-", stdin=json.dumps({"kind": "List", "items": objects}))
    assert result.status == status, result.out


@pytest.mark.parametrize(
    ("applied", "owner", "belongs"),
    [
        (CRON_JOB, made_by("CronJob", "Job", "by-hand"), True),
        (CRON_JOB, made_by("", "Job", "app-29453760"), False),
        (DEPLOYMENT, made_by("Deployment", "ReplicaSet", "adopted"), True),
        (DEPLOYMENT, made_by("Rollout", "ReplicaSet", "app-1"), False),
    ],
    ids=["manual Job", "lookalike Job", "adopted ReplicaSet", "ReplicaSet of another kind"],
)
def test_an_owner_that_was_read_decides_also_in_a_snapshot(applied, owner, belongs):
    _, pod = pod_of(owner["kind"], owner["metadata"]["name"], **{"pod-template-hash": "1"})
    cluster = ClusterSnapshot(whole=True)
    cluster.add([owner])
    assert workloads.belongs(pod, applied, cluster) is belongs
    saved = owners.for_snapshot(pod, cluster)
    assert workloads.belongs(saved, applied, ClusterSnapshot(whole=True)) is belongs


@pytest.mark.parametrize(
    ("maker", "labels", "status"),
    [("", {"app": "app"}, 0), ("", {"app": "other"}, 1), ("Rollout", {"app": "app"}, 1)],
    ids=["selected", "not selected", "not an orphan"],
)
def test_a_deployment_adopts_the_orphaned_replica_sets_that_it_selects(maker, labels, status):
    """As after ``kubectl delete deployment --cascade=orphan``."""
    owner = made_by(maker, "ReplicaSet", "app-1")
    owner["metadata"]["labels"] = labels
    holder = pod_of("ReplicaSet", "app-1", **{"pod-template-hash": "1"})
    objects = [*node("n", 1), template(), *holder, owner, DEPLOYMENT]
    result = dra("simulate", "-f", "-", stdin=json.dumps({"kind": "List", "items": objects}))
    assert result.status == status, result.out

"""A new workload gets the same pods in a cluster as in its snapshot."""

import pytest

from dra_testing.objects.builders import resource
from dra_testing.objects.small_clusters import node, pod_spec, running, template, workload
from dra_testing.programs.command_line import dra, write
from testcluster import kubeconfig

JOB_POD = pod_spec(restartPolicy="Never")
SCHEDULE = {"schedule": "0 2 * * *", "jobTemplate": {"spec": {"template": {"spec": JOB_POD}}}}
CRON_JOB = resource("CronJob", "app", SCHEDULE, "batch/v1", namespace="ml")
DEPLOYMENT = workload(strategy={"type": "Recreate"})


def create(api, item):
    root = "/api/v1" if item["apiVersion"] == "v1" else f"/apis/{item['apiVersion']}"
    scope = "/namespaces/ml" if "namespace" in item["metadata"] else ""
    plural = item["kind"].lower() + ("es" if item["kind"].endswith("s") else "s")
    path = f"{root}{scope}/{plural}"
    stored = api.ok("POST", path, item)
    if "status" in item:
        api.ok(
            "PUT", f"{path}/{item['metadata']['name']}/status", stored | {"status": item["status"]}
        )
    return stored


def replica_set(label):
    item = workload(kind="ReplicaSet", name="app-1")
    item["metadata"]["labels"] = {"app": label}
    return item


@pytest.mark.parametrize(
    ("applied", "owner", "status"),
    [
        (DEPLOYMENT, replica_set("app"), 0),
        (DEPLOYMENT, replica_set("other"), 1),
        (CRON_JOB, workload(JOB_POD, "Job", "app-29453760"), 1),
    ],
    ids=["adopted ReplicaSet", "ReplicaSet that is not selected", "lookalike Job"],
)
def test_the_owner_of_a_pod_is_read(embedded_api, tmp_path, applied, owner, status):
    create(embedded_api, resource("Namespace", "ml", {}, "v1"))
    uid = create(embedded_api, owner)["metadata"]["uid"]
    claim, pod = running("user", "n/gpu-0", "Deployment")
    pod["metadata"]["ownerReferences"][0] |= {
        "apiVersion": owner["apiVersion"],
        "kind": owner["kind"],
        "name": owner["metadata"]["name"],
        "uid": uid,
    }
    for item in (*node("n", 1), template(), claim, pod):
        create(embedded_api, item)
    live = f"--kubeconfig={kubeconfig.write(tmp_path / 'config', embedded_api.url)}"
    assert dra("snapshot", tmp_path / "cluster.json", live).status == 0
    manifest = write(tmp_path / "app.json", applied)
    for source in (["-f", tmp_path / "cluster.json"], [live]):
        result = dra("simulate", *source, "-f", manifest)
        assert result.status == status, (source, result)

"""DeviceRepairs and ``dra repair`` on a control plane, with the operator's own permissions."""

import json
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from dra_core.control import maintenance
from dra_core.repair import device_repair, repair_policy
from dra_testing.api.namespace import RESOURCES
from dra_testing.objects import builders
from dra_testing.objects.builders import resource_slice
from dra_testing.operator import operator_process
from dra_testing.operator.operator_process import USER
from dra_testing.programs.command_line import dra
from dra_testing.repair.card_simulation import DRIVER, XID, Card
from dra_testing.repair.nvidia_simulation import RECIPES
from testcluster.errors import ApiError
from testcluster.polling import wait_for
from testcluster.repository import MANIFESTS

pytestmark = pytest.mark.control_plane

NAMESPACE = "/api/v1/namespaces/dragoman-repair"
#: Seconds. The garbage collector of Kubernetes looks for new resources twice a minute.
LONG = 120.0


@pytest.fixture(scope="module")
def cluster(pytestconfig, tmp_path_factory):
    folder = tmp_path_factory.mktemp("repairs")
    with operator_process.repairing(pytestconfig, folder, "--request-reboots") as (made, _):
        reboots = MANIFESTS / "components/operator-reboots"
        made.apply(reboots / "rbac.yaml", reboots / "reboot-admission.yaml")
        spec = {"schedulerName": "none", "containers": [{"name": "c", "image": "none"}]}
        template = {"metadata": {"name": "check"}, "template": {"spec": spec}}
        made.api("POST", f"{NAMESPACE}/podtemplates", template)
        yield made


def publish(cluster, card):
    body = resource_slice(card.node, *card.devices(), driver=DRIVER)
    path = f"{RESOURCES}/resourceslices/{body['metadata']['name']}?fieldManager=tests"
    cluster.api("PATCH", path, body, patch="apply")


def create_policy(cluster, name, node, **spec):
    when = {"taints": [{"key": XID, "needs": "Reboot"}], "for": "0s"}
    spec |= {"when": when, "devices": [{"node": node}], "test": {"template": "check"}}
    spec["waitTimeout"] = "1.5h"
    cluster.api(
        "POST", repair_policy.PATH, {**repair_policy.KIND, "metadata": {"name": name}, "spec": spec}
    )


def run(cluster, *arguments):
    return dra("repair", *arguments, f"--kubeconfig={cluster.kubeconfig}")


def pass_the_test(cluster):
    (pod,) = wait_for("a pod", lambda: cluster.api("GET", f"{NAMESPACE}/pods")["items"], LONG)
    path = f"{NAMESPACE}/pods/{pod['metadata']['name']}/status"
    cluster.api("PATCH", path, {"status": {"phase": "Succeeded"}})


@pytest.mark.any_cluster
def test_a_failed_card_outlives_its_policy_and_is_returned_by_its_test(cluster):
    def asks_for_reboot():
        conditions = cluster.api("GET", "/api/v1/nodes/a")["status"].get("conditions", ())
        return ("DeviceNeedsReboot", "True") in [(c["type"], c["status"]) for c in conditions]

    cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": "a"}})
    cluster.api("PATCH", "/api/v1/nodes/a/status", {"status": {"nodeInfo": {"bootID": "1"}}})
    card = Card("a", 0, 0, taint={"key": XID, "value": "79", "effect": "NoSchedule"})
    publish(cluster, card)
    create_policy(cluster, "a", "a")
    wait_for("the condition", asks_for_reboot, LONG)
    assert (
        " Failed (NeedsReboot), waits for reboot 0 - taint "
        in run(cluster, "list", card.address).rows[1]
    )

    cluster.api("DELETE", f"{repair_policy.PATH}/a")
    create_policy(cluster, "a", "a")
    card.taint = None
    publish(cluster, card)
    with ThreadPoolExecutor() as pool:
        passed = pool.submit(pass_the_test, cluster)
        done = run(cluster, "start", card.uuid, "--test-only", "--reason=new \x1b[2Jriser")
        passed.result()
    assert (done.status, done.rows[-1]) == (0, "Returned: back in service"), done
    assert done.rows[-2] == "Attempt 1: test pod Succeeded"
    assert not cluster.api("GET", maintenance.PATH)["items"]
    wait_for("the condition goes", lambda: not asks_for_reboot())
    assert "\x1b" not in run(cluster, "list", "-o", "wide").out
    (summary,) = run(cluster, "list", "--node=a", "--by=card", "-o", "json").json()["cards"]
    assert (summary["uuid"], summary["faults"], len(summary["repairs"])) == (card.uuid, 1, 2)


@pytest.mark.any_cluster
def test_start_says_what_is_wrong_before_it_creates_anything(cluster, tmp_path):
    def error(*arguments):
        done = run(cluster, "start", *arguments)
        assert done.status == 2
        return done.err

    publish(cluster, Card("b", 0, 0))
    assert "there is no published card 'gpu-9'" in error("gpu-9")
    assert "no DeviceRepairPolicy selects gpu.nvidia.com/b/gpu-0" in error("b/gpu-0")
    create_policy(cluster, "b", "b", dryRun=True)
    create_policy(cluster, "c", "b", dryRun=True)
    assert "b, c; choose one with --policy" in error("b/gpu-0")
    assert "add --ignore-dry-run" in error("b/gpu-0", "--policy=b")
    team = operator_process.EvictionHarness(cluster, tmp_path)
    team.pod_with("gpu-0", "train", driver=DRIVER, pool="b")
    assert f"in use by {team.name}/train" in error("b/gpu-0", "--policy=b", "--ignore-dry-run")
    listed = run(cluster, "list", "--node=b", "-o", "json").json()
    assert listed == {"repairs": [], "awaitingApproval": []}
    assert "a node with --node" in run(cluster, "list", "b").err


def test_start_has_a_role_of_its_own(cluster):
    def start(user):
        kubeconfig = cluster.kubeconfig_for(user)
        return dra("repair", "start", "r/gpu-0", "--test-only", f"--kubeconfig={kubeconfig}")

    for name in ("explain", "repair-start"):
        cluster.kubectl("apply", "-k", str(MANIFESTS / "overlays" / name))
        cluster.kubectl(
            "create", "clusterrolebinding", name, f"--user={name}", f"--clusterrole=dra-{name}"
        )
    publish(cluster, Card("r", 0, 0))
    create_policy(cluster, "r", "r")
    wait_for("a viewer is refused", lambda: "the role dra-repair-start" in start("explain").err)
    with ThreadPoolExecutor() as pool:
        passed = pool.submit(pass_the_test, cluster)
        done = start("repair-start")
        assert (done.status, done.rows[-1]) == (0, "Returned: back in service"), done
        passed.result()
    assert "403" not in done.err


def test_the_role_can_tell_that_a_job_would_fail(cluster, tmp_path):
    cluster.kubectl("apply", "-k", str(MANIFESTS / "overlays/repair-start"))
    binding = "--user=careful", "--clusterrole=dra-repair-start"
    cluster.kubectl("create", "clusterrolebinding", "careful", *binding)
    publish(cluster, Card("j", 0, 0))
    create_policy(cluster, "j", "j")
    team = operator_process.EvictionHarness(cluster, tmp_path)
    team.pod_with("gpu-0", "train", driver=DRIVER, pool="j")
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "none"}]}}
    spec = {"backoffLimit": 0, "managedBy": "example.com/nobody", "template": template}
    body = {"metadata": {"name": "train"}, "spec": spec}
    job = cluster.api("POST", f"/apis/batch/v1/namespaces/{team.name}/jobs", body)
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "train", "controller": True}
    metadata = {"ownerReferences": [owner | {"uid": job["metadata"]["uid"]}]}
    cluster.api("PATCH", f"/api/v1/namespaces/{team.name}/pods/train", {"metadata": metadata})
    kubeconfig = cluster.kubeconfig_for("careful")

    def refusal():
        done = dra("repair", "start", "j/gpu-0", "--timeout=1s", f"--kubeconfig={kubeconfig}")
        return done.status == 1 and done.err

    assert f"Job {team.name}/train would fail for good" in wait_for("the role applies", refusal)


def test_kubectl_waits_for_a_repair_and_cannot_change_its_spec(cluster):
    spec = {"policy": "later", "card": {"driver": DRIVER, "pool": "x", "device": "gpu-0"}}
    body = {**device_repair.KIND, "metadata": {"name": "repair-x"}, "spec": spec}
    cluster.kubectl("apply", "-f", "-", input=json.dumps(body))
    cluster.kubectl("wait", "--for=condition=Paused", "devicerepair/repair-x", "--timeout=100s")
    for change in ({"testOnly": True}, {"card": {"device": "gpu-1"}}):
        with pytest.raises(ApiError, match="cannot be changed"):
            cluster.api("PATCH", f"{device_repair.PATH}/repair-x", {"spec": change})
    create_policy(cluster, "later", "x")
    cluster.kubectl("wait", "--for=condition=Finished", "devicerepair/repair-x", "--timeout=100s")
    listed = cluster.kubectl(
        "get", "devicerepairs", "-l", f"{repair_policy.LABEL}=later", "-o", "wide"
    )
    assert "the card is not published" in listed


@pytest.mark.parametrize(
    "patch",
    [
        {"metadata": {"labels": {"a": "b"}}},
        {"status": {"capacity": {"cpu": "1"}}},
        {"status": {"conditions": [{"type": "Ready", "status": "False"}]}},
    ],
)
def test_the_operator_may_change_nothing_else_of_a_node(cluster, patch):
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "guarded"}}
    cluster.api("PATCH", "/api/v1/nodes/guarded?fieldManager=tests", node, patch="apply")

    def refusal():
        path = "/api/v1/nodes/guarded/status?dryRun=All"
        reply = cluster.client.call("PATCH", path, patch, headers={"Impersonate-User": USER})
        return reply.code == 422 and reply.body["message"]

    assert "the operator may" in wait_for("the policy refuses it", refusal)


def test_only_the_monitors_claims_get_tolerations(cluster, tmp_path):
    def effects(namespace):
        body = builders.claim(
            "c", builders.request("own"), builders.request("all", adminAccess=True)
        )
        path = f"{RESOURCES}/namespaces/{namespace}/resourceclaims?dryRun=All"
        requests = cluster.api("POST", path, body)["spec"]["devices"]["requests"]
        return [[item["effect"] for item in r["exactly"].get("tolerations", ())] for r in requests]

    recipe = shutil.copytree(RECIPES, tmp_path / "repair") / "nvidia-taints-paused"
    file = recipe / "kustomization.yaml"
    file.write_text(file.read_text().replace("# - ../", "- ../"))
    applied = cluster.kubectl("apply", "-k", str(recipe), "-o", "yaml")
    assert "path: /run/nvidia/driver" in applied
    assert "pauseClients: true" in applied
    for name in ("gpu-operator", "other"):
        metadata = {"name": name, "labels": {"resource.kubernetes.io/admin-access": "true"}}
        cluster.api("POST", "/api/v1/namespaces", {"metadata": metadata})
    wait_for("tolerations", lambda: effects("gpu-operator") == [[], ["NoSchedule", "NoExecute"]])
    assert effects("other") == [[], []]
    cluster.kubectl("delete", "-k", str(recipe))

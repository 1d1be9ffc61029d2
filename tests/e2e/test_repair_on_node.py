"""The whole loop on a real node: driver and operator from their image and manifests."""

import json
import subprocess
import sys

import pytest

from dra_core.repair.repair_policy import KIND
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import request, template
from dra_testing.objects.pods import IMAGE, sleeping_pod
from dra_testing.programs.command_line import doctor
from dra_testing.repair.nvidia_simulation import RECIPES
from testcluster import fixtures, installation
from testcluster.driver_image import ensure_driver_image
from testcluster.installation import DAEMONSET, NAMESPACE, OPERATOR
from testcluster.polling import wait_for

pytestmark = pytest.mark.node

REPAIR = "dragoman-repair"
#: The pods write into the folder of the faults, since their logs go when the repair is over.
SCRIPTS = {
    "reset": 'echo "fix $REPAIR_DEVICE $REPAIR_NODE $REPAIR_FAULT" >>/f/log; rm /f/$REPAIR_DEVICE',
    "slow": "touch /f/begun; while test -e /f/begun; do sleep 0.2; done; rm /f/$REPAIR_DEVICE",
    "check": 'echo "test $(cd /dev; echo sim-gpu*)" >>/f/log; test ! -e /f/$REPAIR_DEVICE',
}


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    with fixtures.running(pytestconfig, node=True) as cluster:
        node = cluster.require_node()
        node.import_image(ensure_driver_image())
        cluster.kubectl(
            "apply", "-k", str(installation.operator_overlay(cluster, None, "operator-repair"))
        )
        installation.apply(cluster)
        quick = "DRA_DRIVER_HEALTH_INTERVAL=0.5", "DRA_DRIVER_HEALTH_RECOVERY=2"
        cluster.kubectl("-n", NAMESPACE, "set", "env", f"daemonset/{DAEMONSET}", *quick)
        level = "pod-security.kubernetes.io/enforce=privileged"
        cluster.kubectl("label", "namespace", REPAIR, level, "--overwrite")
        restarted = f"DRA_OPERATOR_DRIVER_DAEMONSET=gpu.example.com={NAMESPACE}/{DAEMONSET}"
        cluster.kubectl("-n", OPERATOR, "set", "env", f"deployment/{OPERATOR}", restarted)
        installation.wait_ready(cluster)
        cluster.kubectl("-n", OPERATOR, "rollout", "status", "deployment", "--timeout=120s")
        faults(cluster).mkdir()
        for name, script in SCRIPTS.items():
            container = {"name": "main", "image": IMAGE, "imagePullPolicy": "Never"}
            container["command"] = ["sh", "-c", script]
            container["volumeMounts"] = [{"name": "faults", "mountPath": "/f"}]
            volume = {"name": "faults", "hostPath": {"path": str(faults(cluster))}}
            spec = {"containers": [container], "volumes": [volume], "dnsPolicy": "Default"}
            body = {"metadata": {"name": name}, "template": {"spec": spec}}
            cluster.api("POST", f"/api/v1/namespaces/{REPAIR}/podtemplates", body)
        yield cluster


def faults(cluster):
    return cluster.require_node().plugins / "gpu.example.com" / "gpu-faults"


@pytest.fixture(scope="module")
def team(cluster):
    """Three pods with a GPU each."""
    namespace, labels = Namespace(cluster, "team"), {"app": "train"}
    spec = sleeping_pod("train", {"gpu": {"resourceClaimTemplateName": "one"}}, {"a": ["gpu"]})[
        "spec"
    ]
    spec = {
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": spec},
    }
    kind = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "train"}}
    namespace.apply(template("one", request("gpu")), kind | {"spec": spec | {"replicas": 3}})
    yield namespace
    namespace.delete("deployment", "train")
    namespace.close()


def devices(team):
    """The pod of each device, once all three run, never have been restarted, and are healthy."""

    def probe():
        found = {}
        for item in team.get("pods")["items"]:
            (container,) = item["status"].get("containerStatuses") or [{}]
            assert container.get("ready"), container
            assert container["restartCount"] == 0
            (claim,) = container.get("allocatedResourcesStatus") or [{"resources": [{}]}]
            assert claim["resources"][0].get("health") == "Healthy", claim
            found[claim["resources"][0]["resourceID"].rpartition("_")[2]] = item["metadata"]["name"]
        assert len(found) == 3, found
        return found

    return wait_for("three healthy pods", probe, 90, interval=0.5)


def allow(team, disruptions):
    spec = {"maxUnavailable": disruptions, "selector": {"matchLabels": {"app": "train"}}}
    kind = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget"}
    team.apply(kind | {"metadata": {"name": "keep"}, "spec": spec})


def dra(cluster, *arguments):
    command = [sys.executable, "-m", "dra_cli", *arguments, f"--kubeconfig={cluster.kubeconfig}"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


@pytest.mark.parametrize(
    ("when", "fault"),
    [
        ({"unhealthy": True}, "Unhealthy: too hot"),
        (
            {"taints": [{"key": "gpu.example.com/unhealthy", "values": ["simulated"]}]},
            "taint gpu.example.com/unhealthy=simulated:NoSchedule",
        ),
    ],
    ids=["status", "taint"],
)
def test_a_failed_gpu_is_drained_repaired_tested_and_returned(cluster, team, when, fault):
    before = devices(team)
    device = max(before)
    allow(team, 0)
    spec = {"when": when | {"for": "1s"}, "repair": {"template": "reset"}}
    spec["test"] = {"template": "check", "deviceClassName": "gpu.example.com"}
    team.apply({**KIND, "metadata": {"name": "gpus"}, "spec": spec})

    def policy_says(text):
        def probe():
            status = json.dumps(team.get("devicerepairpolicy", "gpus").get("status"))
            assert text in status, status
            return True

        wait_for(f"the policy says {text}", probe, 120, interval=0.5)

    (faults(cluster) / device).write_text("too hot")
    policy_says("disruption budget keep needs 3 healthy pods")
    for command in (["devices"], ["doctor"], ["explain", "pod", before[device], "-n", team.name]):
        printed = dra(cluster, *command)
        assert [
            device in line for line in printed.splitlines() if "Unhealthy: too hot" in line
        ] == [True], printed
    assert "device-unhealthy" in doctor(cluster.kubeconfig, device).out
    assert not (faults(cluster) / "log").exists()

    allow(team, 1)
    policy_says('"phase": "Returned"')
    node, log = cluster.require_node().name, faults(cluster) / "log"
    assert log.read_text().splitlines() == [
        f"fix {device} {node} {fault}",
        f"test sim-gpu{device.removeprefix('gpu-')}",
    ]
    assert devices(team).items() >= {d: name for d, name in before.items() if d != device}.items()
    assert "8 devices: 5 free, 3 used\n" in dra(cluster, "devices")
    left = "pods,resourceclaims,devicemaintenances,devicetaintrules"
    wait_for(
        "nothing is left", lambda: not cluster.kubectl_json("-n", REPAIR, "get", left)["items"]
    )
    (record,) = json.loads(dra(cluster, "repair", "list", device, "-o", "json"))["repairs"]
    (evicted,) = record["evictedPods"]
    assert (evicted["name"], evicted["owner"][:17]) == (before[device], "ReplicaSet/train-")
    team.delete("devicerepairpolicy", "gpus")
    cluster.kubectl("delete", "devicerepairs", "--all")  # or the next fault would be a relapse
    log.unlink()


def test_the_recipe_repairs_two_gpus_and_restarts_the_driver_under_a_running_pod(cluster, team):
    before = devices(team)
    spared, *failed = sorted(before)
    allow(team, 1)
    recipe = cluster.kubectl("kustomize", str(RECIPES / "simulated-gpu"))
    recipe = recipe.replace("busybox:1.37", IMAGE).replace("dryRun: true", "restartDriver: true")
    recipe = recipe.replace("/var/lib/kubelet/plugins", str(cluster.require_node().plugins))
    (cluster.run / "recipe.yaml").write_text(recipe.replace("for: 0s", "for: 0s\n    latch: true"))
    cluster.kubectl("apply", "-f", str(cluster.run / "recipe.yaml"))
    driver = cluster.kubectl("-n", NAMESPACE, "get", "pods", "-o", "name")
    for device in failed:
        (faults(cluster) / device).write_text("too hot")

    def returned():
        status = team.get("devicerepairpolicy", "simulated-gpu")["status"]
        ends = {item["device"]: item["phase"] for item in status["repairs"]}
        assert ends == dict.fromkeys(failed, "Returned"), status
        return True

    wait_for("both are returned", returned, 240, interval=0.5)
    assert cluster.kubectl("-n", NAMESPACE, "get", "pods", "-o", "name") != driver
    assert devices(team)[spared] == before[spared]
    wait_for(
        "nothing is held", lambda: not cluster.kubectl_json("get", "devicetaintrules")["items"]
    )
    team.delete("devicerepairpolicy", "simulated-gpu")


def test_a_gpu_that_comes_back_under_other_names_is_held_tested_and_returned(cluster, team):
    before = devices(team)
    device, begun = max(before), faults(cluster) / "begun"
    allow(team, 1)
    spec = {"when": {"taints": [{"key": "gpu.example.com/unhealthy"}], "for": "1s"}}
    spec |= {"repair": {"template": "slow"}}
    spec["test"] = {"template": "check", "deviceClassName": "gpu.example.com"}
    team.apply({**KIND, "metadata": {"name": "gpus"}, "spec": spec})
    (faults(cluster) / device).write_text("too hot")
    wait_for("the reset runs", begun.exists, 120)
    others = devices(team)

    path = "/spec/template/spec/containers/0/args/-"
    patch = json.dumps([{"op": "add", "path": path, "value": "--option=partitions=2"}])
    cluster.kubectl("-n", NAMESPACE, "patch", "daemonset", DAEMONSET, "--type=json", "-p", patch)
    names = {f"{device}-{end}" for end in ("full", "partition-0", "partition-1")}

    def held():
        rules = cluster.kubectl_json("get", "devicetaintrules")["items"]
        return {rule["spec"]["deviceSelector"]["device"] for rule in rules} - {device}

    wait_for("the new names are held", lambda: held() == names, 120, interval=0.5)
    begun.unlink()

    def returned():
        (repair,) = team.get("devicerepairpolicy", "gpus")["status"]["repairs"]
        assert (repair["phase"], repair["device"]) == ("Returned", f"{device}-full"), repair
        return True

    wait_for("it is returned", returned, 120, interval=0.5)
    assert (faults(cluster) / "log").read_text() == f"test sim-gpu{device.removeprefix('gpu-')}\n"
    assert not held()
    assert {item["metadata"]["name"] for item in team.get("pods")["items"]} == {*others.values()}

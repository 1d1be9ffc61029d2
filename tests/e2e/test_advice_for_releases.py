"""Follows the advice that needs the chart, such as uninstalling, beside a healthy pod."""

import json
import re

import pytest

from dra_testing.driver.node_folders import GPU
from dra_testing.driver.slice_watcher import slices_of
from dra_testing.e2e import advice
from dra_testing.e2e.advice import TIMEOUT, Deployment, Doctor, healthy_pod, shell
from dra_testing.host.device_plugin import DevicePlugin
from dra_testing.objects.builders import claim, request, resource, template
from dra_testing.objects.pods import sleeping_pod
from testcluster import helm, installation
from testcluster.driver_image import IMAGE, ensure_driver_image
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for

pytestmark = [pytest.mark.node, pytest.mark.timeout(1200)]

INSTALL = "start/install.md"
HOST = "host.dragoman.internal"
FUSE = request("fuse", "host-fuse")
GPU_REQUEST = request("gpu")
DISABLED = {"enabled": False}
ON_DELETE = """
import kopf

@kopf.on.delete("resource.k8s.io", "v1", "resourceclaims")
def deleted(logger, **_):
    logger.info("claim deleted")
"""


@pytest.fixture
def cluster(pytestconfig):
    image = ensure_driver_image()
    with running(pytestconfig, node=True, gates="none", device_plugins=True) as cluster:
        cluster.node.import_image(image)
        yield cluster


def pod_of_another_release(cluster, namespace="gpus"):
    flags = ("--wait", f"--namespace={namespace}")
    helm.install(cluster, *flags, release="gpus", driver={"profile": "gpu"}, operator=DISABLED)
    return healthy_pod(cluster, claim("healthy", request("gpu")))


def stop_workload(workload, listing):
    """Scales to zero, and waits until the ``dra devices`` command of a page lists no pod."""
    cluster = workload.namespace.cluster

    def is_listed():
        return workload.name in shell(cluster, listing, DRIVER=HOST, NODE=cluster.node.name)

    workload.running()
    assert is_listed()
    workload.scale(0)
    wait_for("no pod is listed", lambda: not is_listed(), TIMEOUT)


def remove_driver(workload):
    cluster = workload.namespace.cluster
    text = advice.section("operate/autoscalers-and-batch.md", "Remove the driver from nodes")
    stop_workload(workload, re.search(r"`(dra devices .*?)`", text)[1])
    helm.install(cluster, driver=DISABLED, operator=DISABLED)
    slices = re.search(r"kubectl get resourceslices .*", text)[0]
    wait_for("no slices", lambda: not shell(cluster, slices, DRIVER=HOST), TIMEOUT, interval=2)


def test_uninstalling_leaves_nothing_that_cannot_be_deleted(cluster, team):
    listing, uninstall, releases, delete_namespace, _ = advice.scripts(INSTALL, "Uninstall")
    helm.install(cluster, "--wait", operator={"handlers": ON_DELETE, "replicas": 1})
    web = Deployment(team, template("web", FUSE), replicas=2)

    with pod_of_another_release(cluster) as healthy:

        def finalizers():
            return str(healthy.get("resourceclaim", "healthy")["metadata"]["finalizers"])

        wait_for("kopf's finalizer", lambda: "kopf" in finalizers(), TIMEOUT)

        stop_workload(web, listing)
        assert "kopf.md#remove-it" in advice.section(INSTALL, "Uninstall")
        shell(cluster, "".join(advice.scripts("build/kopf.md", "Remove it")))
        shell(cluster, uninstall)
        assert not shell(cluster, releases)
        shell(cluster, delete_namespace)

        assert "kopf" not in finalizers()
        cluster.kubectl("delete", "namespace", team.name)


def test_uninstalling_spares_another_release_in_the_namespace(cluster, team):
    _, uninstall, releases, *_ = advice.scripts(INSTALL, "Uninstall")
    helm.install(cluster, "--wait", operator=DISABLED)

    with pod_of_another_release(cluster, NAMESPACE):
        shell(cluster, uninstall)

        assert shell(cluster, releases).split() == ["gpus"]
        Deployment(team, template("web", request("gpu"))).running()


def test_uninstalling_without_helm_leaves_no_pod_behind(cluster, team):
    overlay = str(installation.overlay(cluster, host=True))
    cluster.kubectl("apply", "-k", overlay)
    _, apply_sets = advice.scripts("start/install-gitops.md", "Without Helm")
    shell(cluster, f"echo 'sets: {{fuse: {{enabled: true}}}}' > sets.yaml\n{apply_sets}")
    web = Deployment(team, claim("web", FUSE), replicas=2)

    with pod_of_another_release(cluster):
        stop_workload(web, advice.scripts(INSTALL, "Uninstall")[0])
        cluster.kubectl("delete", "-k", overlay)

        assert not web.pods()
        cluster.kubectl("delete", "namespace", team.name)


def test_removing_the_driver_from_a_node_leaves_no_pod_behind(cluster, team):
    helm.install(cluster, "--wait", operator=DISABLED)
    web = Deployment(team, template("web", FUSE), replicas=2)

    with pod_of_another_release(cluster):
        remove_driver(web)

        assert not web.pods()
        assert slices_of(cluster, GPU)
        cluster.kubectl("delete", "namespace", team.name)


def test_the_driver_gives_way_to_a_device_plugin(cluster, team, request):
    helm.install(cluster, "--wait", operator=DISABLED)
    web = Deployment(team, template("web", FUSE))
    plugin = DevicePlugin(cluster.node.device_plugins, "devic.es/fuse", "/dev/fuse", 10)
    request.addfinalizer(plugin.stop)

    with pod_of_another_release(cluster):
        assert "#a-device-plugin-runs-beside-a-driver" in Doctor(cluster).advice("device-plugin")
        remove_driver(web)

        Doctor(cluster).wait_until_cured("device-plugin")
        assert not web.pods()
        team.apply(plugin_user("user", "devic.es/fuse"))
        team.running("user", timeout=TIMEOUT)
        assert "FROM_PLUGIN" in team.sh("user", "a", "env")


def plugin_user(name, resource_name):
    user = sleeping_pod(name, {}, {"a": []})
    user["spec"]["containers"][0]["resources"] = {"limits": {resource_name: 1}}
    return user


def test_the_kubelet_forgets_a_plugin_that_another_driver_has_replaced(cluster, team, request):
    """Takes over 5 minutes, for which the kubelet lists a removed plugin."""
    node = cluster.node
    checkpoint = node.device_plugins / "kubelet_internal_checkpoint"

    def start_plugin(resource_name):
        plugin = DevicePlugin(node.device_plugins, resource_name, "/dev/fuse", 2)
        request.addfinalizer(plugin.stop)
        return plugin

    def is_dropped():
        capacity = cluster.kubectl_json("get", "node", node.name)["status"]["capacity"]
        return capacity.get("example.com/gpu", "0") == "0"

    former = start_plugin("example.com/gpu")
    start_plugin("example.com/other")
    team.apply(plugin_user("old", "example.com/gpu"), plugin_user("other", "example.com/other"))
    team.running("old", "other", timeout=TIMEOUT)
    former.stop()
    driver = {"profile": "gpu", "deviceClass": {"extendedResourceName": "example.com/gpu"}}
    helm.install(cluster, "--wait", driver=driver, operator=DISABLED)
    wait_for("the plugin is dropped", is_dropped, 400.0, interval=5)
    team.delete("pod", "old")

    with healthy_pod(cluster, claim("healthy", GPU_REQUEST)):
        team.apply(plugin_user("new", "example.com/gpu"))
        (finding,) = wait_for("the cause", lambda: Doctor(cluster).findings("former-plugin"), 90.0)
        assert "stop the workloads of all device plugins" in str(finding)

        team.delete("pod", "other")
        node.stop_kubelet()
        checkpoint.unlink()
        node.start_kubelet()
        start_plugin("example.com/other")  # a real plugin registers again by itself
        team.apply(plugin_user("other", "example.com/other"))

        _, other = team.running("new", "other", timeout=TIMEOUT)
        assert "GPU_DEVICE" in team.sh("new", "a", "env")
        assert other["metadata"]["uid"] in checkpoint.read_text()


def test_the_operator_moves_with_its_settings_and_without_a_second_driver(cluster, team):
    own = request("own", "host-own")
    sets = {"own": {"nodes": ["/dev/loop-control"], "shares": 2}}
    operator = {"replicas": 1, "repair": {"enabled": True}}
    helm.install(cluster, "--wait", sets=sets, operator=operator)
    classes = cluster.kubectl("get", "deviceclasses", "-o=name")

    with healthy_pod(cluster, claim("healthy", own)):
        shell(cluster, "dra cordon node-1/tun")
        (script,) = advice.scripts(INSTALL, "Move the operator to another release")
        shell(cluster, script, NEW_RELEASE="ops")

        (deployment,) = cluster.kubectl_json("get", "deployments", "-A")["items"]
        assert deployment["metadata"]["name"] == "ops-dragoman-operator"
        assert "--repair-namespace" in json.dumps(deployment["spec"])
        assert len(cluster.kubectl_json("get", "daemonsets", "-A")["items"]) == 1
        assert "tun" in shell(cluster, "dra devices --state maintenance")
        shell(cluster, "dra drain node-1/fuse --timeout=3m")

        helm.run(cluster, "uninstall", "ops")
        assert cluster.kubectl("get", "deviceclasses", "-o=name") == classes
        Deployment(team, template("web", own)).running()


@pytest.mark.parametrize(
    "changes",
    [
        ["image.tag=next", "driver.podLabels.team=a"],
        ["image.tag=missing", "image.tag=also-missing"],
    ],
    ids=["a-change-after-the-upgrade", "two-bad-tags"],
)
def test_a_rollback_reaches_the_last_working_revision(cluster, team, changes):
    history, roll_back = advice.scripts("operate/upgrade.md", "Roll back")
    cluster.node.ctr("images", "tag", IMAGE, "localhost/dragoman:next")
    helm.install(cluster, "--wait", "--set=image.pullPolicy=Never", operator={"replicas": 1})

    with healthy_pod(cluster, claim("healthy", FUSE)):
        for change in changes:
            helm.run(cluster, "upgrade", "dragoman", helm.CHART, "--reuse-values", "--set", change)

        (revision,) = (n for n in (1, 2, 3) if "tag: dev" in shell(cluster, history, REVISION=n))
        shell(cluster, roll_back, REVISION=revision)

        images = ("get", "pods", "-n", NAMESPACE, "-o=jsonpath={..spec.containers[*].image}")
        wait_for("the old image", lambda: set(cluster.kubectl(*images).split()) == {IMAGE}, TIMEOUT)
        Deployment(team, template("web", FUSE)).running()


def test_the_label_of_the_notes_replaces_a_stricter_level(cluster, team):
    cluster.kubectl("create", "namespace", NAMESPACE)
    cluster.kubectl("label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=baseline")

    with pod_of_another_release(cluster):
        notes = helm.install(cluster, operator=DISABLED)
        events = ("get", "events", "-n", NAMESPACE)
        wait_for("the refusal", lambda: "violates PodSecurity" in cluster.kubectl(*events), TIMEOUT)

        label = re.search(r"kubectl label .*", notes)[0]
        assert label in advice.section(INSTALL, "Prerequisites")
        shell(cluster, label)

        Deployment(team, template("web", FUSE)).running()


def test_a_stuck_repair_is_ended_once_its_fault_has_cleared(cluster, team):
    def repairs():
        return cluster.kubectl("get", "devicemaintenances", "-o=jsonpath={.items[*].metadata.name}")

    def stuck_repair():
        assert "Testing" in cluster.kubectl("get", "devicerepairs")
        return repairs()

    runbook = advice.section("operate/runbooks.md", "DeviceRepairsStuck")
    uncordon = re.search(r"fault has cleared, and run `(.*?)`", runbook)[1]
    driver = {"profile": "gpu", "options": {"count": "2"}}
    operator = {"replicas": 1, "repair": {"enabled": True}}
    helm.install(cluster, "--wait", driver=driver, operator=operator)
    # This test of the card never ends.
    check = {
        "metadata": {"name": "check"},
        "template": {"spec": sleeping_pod("", {}, {"a": []})["spec"]},
    }
    cluster.api("POST", "/api/v1/namespaces/dragoman-repair/podtemplates", check)
    taint = f"{GPU}/unhealthy"
    policy = {"when": {"taints": [{"key": taint}], "for": "0s"}, "test": {"template": "check"}}
    team.apply(resource("DeviceRepairPolicy", "gpus", policy, "dragoman.internal/v1alpha1"))

    with healthy_pod(cluster, claim("healthy", request("gpu"))):
        fault = cluster.node.plugins / GPU / "gpu-faults" / "gpu-1"
        fault.parent.mkdir(exist_ok=True)
        fault.touch()
        first = wait_for("a repair", stuck_repair, TIMEOUT)
        shell(cluster, uncordon, REPAIR=first)
        wait_for("a new repair", lambda: stuck_repair() not in ("", first), TIMEOUT)

        fault.unlink()
        wait_for("the fault has cleared", lambda: taint not in str(slices_of(cluster, GPU)), 300.0)
        shell(cluster, uncordon, REPAIR=repairs())

        Deployment(team, claim("web", request("gpu"))).running()
        assert team.allocated("web") == ["gpu-1"]
        assert not repairs()

"""Follows the advice for changed or missing drivers and permissions, beside a healthy pod."""

import json
import re
import sys

import pytest

from dra_testing.driver.slice_watcher import slices_of
from dra_testing.e2e import advice
from dra_testing.e2e.advice import TIMEOUT, Deployment, Doctor, shell
from dra_testing.host.device_plugin import DevicePlugin
from dra_testing.objects.builders import claim, device_class, request, resource_slice, template
from dra_testing.objects.pods import sleeping_pod
from testcluster import helm
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for

pytestmark = [pytest.mark.node, pytest.mark.timeout(900)]

PAGE = "operate/troubleshooting.md"
#: Doctor knows the device plugin of this vendor.
DRIVER = "gpu.nvidia.com"
CARD = request("card", DRIVER)
SOURCE = """
from dra_driver import api

class Cards:
    SUMMARY = "cards"
    DRIVER_NAME = "cards.example.com"
    OPTIONS = (
        api.Option("pool", "", "Name the pool."),
        api.Option("cards", "card-0", "List the cards."),
        api.Option("broken", "", "Fail to prepare this card."),
    )

    def __init__(self, context):
        self.options = context.options()
        self.node = context.node_name

    def pools(self):
        devices = tuple(api.Device(name) for name in self.options["cards"].split(","))
        return [api.Pool(self.options["pool"] or self.node, devices)]

    def prepare(self, claim, results):
        if results[0].device == self.options["broken"]:
            raise api.PreparationFailed("the card does not answer")
        return [api.ContainerEdits(env={"CARD": result.device}) for result in results]

    def unprepare(self, claim):
        pass

raise SystemExit(api.main(profiles={"cards": Cards}))
"""


@pytest.fixture
def cluster(pytestconfig):
    with running(pytestconfig, node=True, gates="none", device_plugins=True) as cluster:
        yield cluster


@pytest.fixture
def start(cluster, start_driver, tmp_path):
    """Starts the driver of SOURCE on the node, with these options."""
    node = cluster.node
    (tmp_path / "cards.py").write_text(SOURCE)

    def start(name=DRIVER, **options):
        cluster.kubectl("apply", "-f-", input=json.dumps(device_class(name, name)))
        process = start_driver(
            f"--node-name={node.name}",
            f"--kubeconfig={cluster.kubeconfig}",
            f"--kubelet-root={node.kubelet_root}",
            f"--cdi-dir={node.cdi_dir}",
            f"--driver-name={name}",
            *(f"--option={key}={value}" for key, value in options.items()),
            program=(sys.executable, str(tmp_path / "cards.py")),
        )
        process.wait_for("registered with the kubelet", timeout=TIMEOUT)
        wait_for("the slices", lambda: slices_of(cluster, name), TIMEOUT)
        return process

    return start


@pytest.fixture(autouse=True)
def healthy_pod(cluster, start):
    start("healthy.example.com")
    with advice.healthy_pod(cluster, claim("healthy", request("card", "healthy.example.com"))):
        yield


def listing(cluster, page, heading, **placeholders):
    """Runs the ``dra devices`` command of a section, and returns both of its streams."""
    command = re.search(r"dra devices --[^`\n]*", advice.section(page, heading))[0]
    command = command.replace("host.dragoman.internal", DRIVER)
    return shell(cluster, f"{command} 2>&1", DRIVER=DRIVER, NODE=cluster.node.name, **placeholders)


def stop_driver(cluster, process):
    process.stop()
    wait_for("the kubelet deletes the slices", lambda: not slices_of(cluster, DRIVER), TIMEOUT)


def test_a_pool_is_renamed_without_giving_a_card_to_two_pods(cluster, team, start):
    driver = start(pool="cards")
    web = Deployment(team, template("web", CARD))
    web.running()
    waiting = Deployment(team, template("waiting", CARD), replicas=0)
    # The driver of another node publishes the same pool.
    cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": "node-2"}})
    rival = resource_slice("node-2", {"name": "card-0"}, driver=DRIVER)
    rival["spec"]["pool"]["name"] = "cards"
    team.apply(rival)

    fix = Doctor(cluster).advice("pool-of-several-nodes")
    assert fix.startswith("first stop the workloads")
    assert fix.endswith("#rename-a-pool")

    def old_pool():
        return listing(cluster, PAGE, "Rename a pool", POOL="cards")

    assert "team/web" in old_pool()
    web.scale(0)
    wait_for("no device is in use", lambda: "team/web" not in old_pool(), TIMEOUT)
    driver.stop()
    start()
    team.delete("resourceslice", rival["metadata"]["name"])
    wait_for("the old pool is gone", lambda: "card-0" not in old_pool(), TIMEOUT)
    (name,) = web.start()

    Doctor(cluster).wait_until_cured("pool-of-several-nodes")
    assert "CARD=card-0" in team.sh(name, "a", "env")
    waiting.scale(1)
    events = ("get", "events", "-n", "team")
    wait_for("no card is left", lambda: "cannot allocate" in cluster.kubectl(*events), TIMEOUT)
    assert [item["status"]["phase"] for item in waiting.pods()] == ["Pending"]


def test_the_workloads_of_a_removed_plugin_get_the_devices_of_the_driver(
    cluster, team, start, request
):
    start()
    plugin = DevicePlugin(cluster.node.device_plugins, "nvidia.com/gpu", "/dev/fuse")
    request.addfinalizer(plugin.stop)
    user = sleeping_pod("legacy", {}, {"a": []})
    user["spec"]["containers"][0]["resources"] = {"limits": {"nvidia.com/gpu": 1}}
    wait_for("the plugin's resource", lambda: allocatable(cluster) == "1", TIMEOUT)
    team.apply(user)
    team.running("legacy", timeout=TIMEOUT)
    assert "FROM_PLUGIN" in team.sh("legacy", "a", "env")

    fix = Doctor(cluster).advice("plugin-beside-driver")
    assert "#a-device-plugin-runs-beside-a-driver" in fix
    team.delete("pod", "legacy")
    plugin.stop()
    wait_for("the plugin is gone", lambda: allocatable(cluster) == "0", TIMEOUT)
    (patch,) = advice.scripts(PAGE, "A device plugin runs beside a driver")
    shell(cluster, patch, CLASS=DRIVER, RESOURCE="nvidia.com/gpu")
    team.apply(user)

    team.running("legacy", timeout=TIMEOUT)
    assert "CARD=card-0" in team.sh("legacy", "a", "env")


def allocatable(cluster):
    node = cluster.kubectl_json("get", "node", cluster.node.name)
    return node["status"]["allocatable"].get("nvidia.com/gpu")


def test_only_a_pod_that_never_started_is_deleted_by_force(cluster, team, start):
    driver = start(cards="card-0,card-1", broken="card-1")
    web = Deployment(team, claim("web", CARD))
    (started,) = web.running()
    database = Deployment(team, claim("database", CARD))
    events = ("get", "events", "-n", "team")
    wait_for("the failure", lambda: "does not answer" in cluster.kubectl(*events), TIMEOUT)
    (never_started,) = (item["metadata"]["name"] for item in database.pods())
    stop_driver(cluster, driver)
    web.scale(0)
    database.scale(0)

    doctor = Doctor(cluster)
    wait_for("both pods are stuck", lambda: len(doctor.findings("pod-overdue")) == 2, TIMEOUT)
    assert "#a-pod-stays-terminating" in doctor.advice("pod-overdue")
    check, force = advice.scripts(PAGE, "A pod stays Terminating")
    names = {"NODE": cluster.node.name, "NAMESPACE": "team"}
    assert "containerd://" in shell(cluster, check, POD=started, **names)
    _, node = shell(cluster, check, POD=never_started, **names).splitlines()
    assert node.split()[1] == "Ready"
    shell(cluster, force, POD=never_started, **names)

    def is_allocated(name):
        return "allocation" in team.get("resourceclaim", name).get("status", {})

    wait_for("the claim is pending", lambda: not is_allocated("database"), TIMEOUT)
    assert is_allocated("web")


def test_the_check_before_removing_a_driver_names_its_pods_while_it_is_down(cluster, team, start):
    driver = start(pool="cards")
    web = Deployment(team, template("web", CARD))
    (name,) = web.running()
    stop_driver(cluster, driver)
    web.scale(0)

    def checks():
        return [
            listing(cluster, "start/install.md", "Uninstall"),
            listing(cluster, "operate/autoscalers-and-batch.md", "Remove the driver from nodes"),
        ]

    for output in checks():
        assert re.search(f"not listed: .* in use by pod team/{name};", output)
    start(pool="cards")

    wait_for("no pod is named", lambda: name not in "".join(checks()), TIMEOUT, interval=1)
    assert "not listed" not in "".join(checks())
    wait_for("the pod is gone", lambda: not web.pods())


def test_applying_the_chart_again_restores_an_edited_role(cluster):
    helm.install(cluster, driver={"enabled": False}, operator={"replicas": 0})
    account = f"--as=system:serviceaccount:{NAMESPACE}:dragoman-operator"

    def may_watch_slices():
        question = ("auth", "can-i", "watch", "resourceslices", "--all-namespaces", account)
        return "yes" in cluster.kubectl(*question, check=False)

    wait_for("the permission", may_watch_slices)
    role = cluster.kubectl_json("get", "clusterrole", "dragoman-operator")
    role["rules"] = [rule for rule in role["rules"] if rule["resources"] != ["resourceslices"]]
    cluster.kubectl("replace", "-f-", input=json.dumps(role))
    wait_for("the permission is lost", lambda: not may_watch_slices())

    page = "operate/runbooks.md"
    assert "#apply-the-chart-again" in advice.section(page, "DeviceOperatorBlind")
    (upgrade,) = advice.scripts(page, "Apply the chart again")
    if "conflict" in shell(cluster, f"{upgrade.strip()} 2>&1 || true"):  # only with Helm 4
        flag = re.search(r"`(--force.*?)`", advice.section(page, "Apply the chart again"))[1]
        shell(cluster, f"{upgrade.strip()} {flag}")

    wait_for("the permission is back", may_watch_slices)

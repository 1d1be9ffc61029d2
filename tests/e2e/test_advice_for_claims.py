"""Follows the advice about claims, taints and a node's files, always beside a healthy pod."""

import json
import re
import shutil
from contextlib import contextmanager

import pytest

from dra_testing.driver.node_folders import GPU
from dra_testing.driver.slice_watcher import slices_of
from dra_testing.e2e import advice
from dra_testing.e2e.advice import TIMEOUT, Deployment, Doctor, shell, user_of
from dra_testing.objects.builders import (
    claim,
    device_class,
    request,
    resource,
    resource_slice,
    taint,
    taint_rule,
    template,
)
from testcluster.errors import ClusterError
from testcluster.fixtures import running
from testcluster.polling import wait_for

pytestmark = pytest.mark.node

PAGE = "operate/troubleshooting.md"
OTHER = "other.example.com"


class Driver:
    """A driver for simulated GPUs that runs as a process on the node."""

    def __init__(self, cluster, start_driver, name):
        self.cluster = cluster
        self.name = name
        self.folder = cluster.node.plugins / name
        self._start_driver = start_driver
        cluster.kubectl("apply", "-f-", input=json.dumps(device_class(name, name)))

    def start(self, *flags, count=4):
        node = self.cluster.node
        self.process = self._start_driver(
            f"--node-name={node.name}",
            f"--kubeconfig={self.cluster.kubeconfig}",
            f"--kubelet-root={node.kubelet_root}",
            f"--cdi-dir={node.cdi_dir}",
            f"--driver-name={self.name}",
            "--profile=gpu",
            f"--option=count={count}",
            *flags,
        )
        self.process.wait_for("registered with the kubelet", timeout=TIMEOUT)
        wait_for("the slices", lambda: slices_of(self.cluster, self.name), TIMEOUT)

    def wait_until_unregistered(self):
        log = self.cluster.record.layout.log("kubelet")
        line = re.compile(f'"Unregistered DRA plugin".* driverName="{self.name}"')
        wait_for(f"the kubelet has lost {self.name}", lambda: line.search(log.read_text()), TIMEOUT)

    def restart(self, *flags, count=4):
        self.process.stop()
        self.start(*flags, count=count)


@pytest.fixture
def cluster(request):
    with running(request.config, node=True, gates=getattr(request, "param", "none")) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def driver(cluster, start_driver):
    """Offers four GPUs. The healthy pod has gpu-0."""
    driver = Driver(cluster, start_driver, GPU)
    driver.start()
    with advice.healthy_pod(cluster, claim("healthy", gpu(0))):
        yield driver


def gpu(*indexes, driver=GPU):
    expression = f"device.attributes['{driver}'].index in {list(indexes)}"
    return request("gpu", driver, selectors=[{"cel": {"expression": expression}}])


def rule(name, **selector):
    return taint_rule(name, selector, taint(effect="NoSchedule"))


def parameters(strategy):
    return [{"opaque": {"driver": GPU, "parameters": {"sharing": {"strategy": strategy}}}}]


def wait_for_event(team, text):
    events = ("get", "events", "-n", team.name)
    wait_for(text, lambda: text in team.cluster.kubectl(*events), TIMEOUT, interval=1)


def follow(workload, script):
    names = {"DEPLOYMENT": workload.name, "CLAIM": workload.name, "REPLICAS": workload.replicas}
    return shell(workload.namespace.cluster, script, NAMESPACE=workload.namespace.name, **names)


def deallocate(workload):
    stop, look, _ = advice.scripts(PAGE, "Move pods to other devices")
    follow(workload, stop)
    wait_for("the claim is pending", lambda: "pending" in follow(workload, look), TIMEOUT)


def reallocate(workload):
    deallocate(workload)
    follow(workload, advice.scripts(PAGE, "Move pods to other devices")[-1])
    workload.running()


def recreate_claim(workload):
    save, recreate = advice.scripts(PAGE, "Recreate a claim that is in use")
    follow(workload, save)
    follow(workload, recreate)
    workload.running()


@contextmanager
def occupied(team, index):
    """Keeps other pods off a GPU during the block."""
    source = claim("occupant", gpu(index))
    team.apply(source, user_of("occupant", source))
    team.running("occupant", timeout=TIMEOUT)
    yield
    team.delete("pod,resourceclaim", "occupant")


def test_a_claim_that_was_deleted_by_mistake_is_created_again(cluster, team):
    web = Deployment(team, claim("web", gpu(1)), replicas=2)
    web.running()
    web.kubectl("delete", "resourceclaim", "web", "--wait=false")

    assert "#recreate-a-claim-that-is-in-use" in Doctor(cluster).advice("claim-deleted")
    recreate_claim(web)

    Doctor(cluster).wait_until_cured("claim-deleted")
    assert team.allocated("web") == ["gpu-1"]


def test_a_claim_that_refuses_patches_is_created_again(cluster, team):
    source = claim("web", gpu(1))
    source["spec"]["devices"]["config"] = parameters("TimeSlicing")
    web = Deployment(team, source, replicas=0)
    team.delete("resourceclaim", "web")
    # Unlike kubectl, this client writes JSON with spaces.
    cluster.api("POST", "/apis/resource.k8s.io/v1/namespaces/team/resourceclaims", source)
    web.replicas = 2
    web.start()
    with pytest.raises(ClusterError, match="immutable"):
        web.kubectl("label", "resourceclaim", "web", "team=a")

    text = advice.section(PAGE, "A claim refuses every patch")
    assert "#recreate-a-claim-that-is-in-use" in text
    cluster.kubectl("apply", "-f-", input=re.search(r"(?s)```yaml\n(.*?)```", text)[1])
    recreate_claim(web)

    assert "labeled" in web.kubectl("label", "resourceclaim", "web", "team=a")


def test_an_unused_claim_recovers_with_the_controller_manager(cluster, team):
    source = claim("batch", gpu(1))
    team.apply(source, user_of("first", source))
    team.running("first", timeout=TIMEOUT)
    cluster.stop_component("kube-controller-manager")
    team.delete("pod", "first")

    assert Doctor(cluster).advice("claim-unused").startswith("get kube-controller-manager running")
    cluster.start_component("kube-controller-manager")

    Doctor(cluster).wait_until_cured("claim-unused")
    team.apply(user_of("second", source))
    team.running("second", timeout=TIMEOUT)


def test_a_rule_is_kept_for_a_broken_card_that_returns(cluster, driver, team):
    team.apply(rule("broken", driver=GPU, device="gpu-3"))
    driver.restart(count=3)

    assert Doctor(cluster).advice("rule-without-devices").startswith("keep the rule if")
    driver.restart(count=4)

    Doctor(cluster).wait_until_cured("rule-without-devices")
    with occupied(team, 2):
        web = Deployment(team, claim("web", gpu(2, 3)))
        wait_for_event(team, "cannot allocate all claims")
    web.running()
    assert team.allocated("web") == ["gpu-2"]


def test_a_rule_for_all_devices_is_narrowed(cluster, team):
    team.apply(rule("broken", driver=GPU))
    assert "driver, pool and device" in Doctor(cluster).advice("rule-for-all-devices")
    web = Deployment(team, claim("web", gpu(1, 2)))
    wait_for_event(team, "cannot allocate all claims")

    team.apply(rule("broken", driver=GPU, pool=cluster.node.name, device="gpu-1"))

    Doctor(cluster).wait_until_cured("rule-for-all-devices")
    web.running()
    assert team.allocated("web") == ["gpu-2"]


@pytest.mark.parametrize("place", ["class", "claim", "template"])
def test_invalid_parameters_are_corrected(team, place):
    def objects(strategy):
        tuned = device_class("tuned", GPU)
        source = claim("web", request("gpu", "tuned"))
        if place == "class":
            tuned["spec"]["config"] = parameters(strategy)
        else:
            source["spec"]["devices"]["config"] = parameters(strategy)
        if place == "template":
            source = resource("ResourceClaimTemplate", "web", {"spec": source["spec"]})
        return tuned, source

    tuned, source = objects("TimeSlizing")
    team.apply(tuned)
    web = Deployment(team, source, replicas=2)
    wait_for_event(team, "invalid parameters")

    assert "scale" in advice.section(PAGE, "Correct invalid parameters")
    web.stop()
    wait_for("no allocation", lambda: "allocated" not in web.kubectl("get", "resourceclaims"))
    if place != "class":
        team.delete(source["kind"], "web")
    team.apply(*objects("TimeSlicing"))
    assert len(web.start()) == 2


def test_pods_with_a_named_claim_leave_a_tainted_device(cluster, team):
    web = Deployment(team, claim("web", gpu(1, 2)), replicas=2)
    web.running()
    (tainted,) = team.allocated("web")
    team.apply(rule("broken", driver=GPU, device=tainted))
    web.delete_pods()
    web.running()
    assert team.allocated("web") == [tainted]

    assert "#move-pods-to-other-devices" in advice.section(PAGE, "Pods stay on a tainted device")
    reallocate(web)

    assert team.allocated("web") != [tainted]
    Doctor(cluster).wait_until_cured("tainted-in-use")


@pytest.mark.parametrize(
    ("cluster", "code"),
    [
        ("none", "tainted-in-use"),
        ("none,DRADeviceTaints=false,DRADeviceTaintRules=false", "device-removed"),
    ],
    ids=["taints", "no-taints"],
    indirect=["cluster"],
)
def test_pods_with_a_named_claim_leave_a_removed_device(cluster, driver, team, code):
    with occupied(team, 1):
        web = Deployment(team, claim("web", gpu(1, 3)), replicas=2)
        web.running()
    driver.restart(count=3)
    web.delete_pods()
    assert team.allocated("web") == ["gpu-3"]

    assert "#move-pods-to-other-devices" in Doctor(cluster).advice(code)
    reallocate(web)

    assert team.allocated("web") == ["gpu-1"]
    Doctor(cluster).wait_until_cured(code)


def test_waiting_pods_leave_a_driver_that_is_gone_for_good(cluster, start_driver, team):
    other = Driver(cluster, start_driver, OTHER)
    other.start("--option=uuid-seed=other")
    choices = [{"name": "a", "deviceClassName": OTHER}, {"name": "b", "deviceClassName": GPU}]
    other.process.stop()
    # A pod that the kubelet has begun to prepare would need the driver to terminate.
    other.wait_until_unregistered()
    web = Deployment(team, claim("web", {"name": "gpu", "firstAvailable": choices}), replicas=2)
    Doctor(cluster).advice("device-gone")
    web.delete_pods()
    assert Doctor(cluster).findings("device-gone")

    runbook = advice.section("operate/runbooks.md", "DeviceDriverMissing")
    assert "#move-pods-to-other-devices" in runbook
    reallocate(web)

    Doctor(cluster).wait_until_cured("device-gone")


def test_pods_with_a_named_claim_leave_a_node_that_is_powered_off(cluster, team):
    with occupied(team, 1):
        # No kubelet reports for this node, so Kubernetes finds it dead within a minute.
        status = {"allocatable": {"pods": "9"}, "conditions": [{"type": "Ready", "status": "True"}]}
        cluster.api("POST", "/api/v1/nodes", {"metadata": {"name": "dead"}, "status": status})
        team.apply(resource_slice("dead", {"name": "gpu-9", "attributes": {"index": {"int": 9}}}))
        web = Deployment(team, claim("web", gpu(1, 9)), replicas=2)
        wait_for_event(team, "to dead")

    assert "#a-node-is-powered-off" in Doctor(cluster).advice("node-not-ready")
    taint = re.search(r"kubectl taint .*", advice.section(PAGE, "A node is powered off"))[0]
    shell(cluster, taint, NODE="dead")

    web.running()
    assert team.allocated("web") == ["gpu-1"]


@pytest.mark.parametrize("can_restart_scheduler", [True, False])
def test_two_claims_of_one_device_are_separated(cluster, team, can_restart_scheduler):
    first = Deployment(team, claim("first", gpu(1, 2)))
    pods = first.running()
    second = Deployment(team, claim("second", gpu(1, 2)), replicas=0)
    # Another scheduler allocates the same GPU.
    original = team.get("resourceclaim", "first")
    path = "/apis/resource.k8s.io/v1/namespaces/team/resourceclaims/second"
    cluster.api("PATCH", path, {"metadata": {"finalizers": original["metadata"]["finalizers"]}})
    status = {"allocation": original["status"]["allocation"]}
    cluster.api("PATCH", f"{path}/status", {"status": status})
    second.replicas = 2
    second.scale(2)
    wait_for_event(team, "FailedPrepareDynamicResources")

    assert "#two-claims-have-the-same-device" in Doctor(cluster).advice("allocated-twice")
    deallocate(second)
    if can_restart_scheduler:
        cluster.stop_component("kube-scheduler")
        cluster.start_component("kube-scheduler")
        assert first.running() == pods
    else:
        deallocate(first)
        first.start()
    second.start()

    assert team.allocated("first") != team.allocated("second")
    Doctor(cluster).wait_until_cured("allocated-twice")


def test_scaling_down_frees_a_device_for_a_pending_pod(team):
    web = Deployment(team, claim("web", gpu(1)))
    web.running()
    waiting = Deployment(team, template("waiting", gpu(1)))
    wait_for_event(team, "cannot allocate all claims")
    web.delete_pods()
    web.running()

    assert "scale down" in advice.section(PAGE, "A pod stays Pending")
    web.stop()

    waiting.running()


def test_scaling_down_makes_room_in_a_quota(cluster, team):
    cluster.kubectl("-n", "team", "create", "quota", "pods", "--hard=pods=2")
    web = Deployment(team, template("web", request("gpu")), replicas=2)
    web.running()
    waiting = Deployment(team, template("waiting", request("gpu")))

    assert "scale down" in Doctor(cluster).advice("pods-not-created")
    web.scale(1)

    waiting.running()
    Doctor(cluster).wait_until_cured("pods-not-created")


def test_a_device_of_two_drivers_is_excluded_where_it_is_unused(cluster, start_driver):
    other = Driver(cluster, start_driver, OTHER)
    other.start(count=1)

    assert "no pod uses" in Doctor(cluster).advice("published-twice")
    other.restart(count=0)

    Doctor(cluster).wait_until_cured("published-twice")
    assert not Doctor(cluster).findings("tainted-in-use")


def test_restarting_its_writer_repairs_an_invalid_cdi_file(cluster, driver, team):
    doctor = Doctor(cluster, on_node=True)
    web = Deployment(team, claim("web", gpu(1)))
    (name,) = web.running()
    driver.process.stop()
    cdi_file(team, "web").write_text("{")
    stop_container(team, name)
    wait_for_event(team, "unresolvable CDI devices")

    assert doctor.advice("cdi-invalid").startswith("restart the program that wrote it")
    driver.start()

    doctor.wait_until_cured("cdi-invalid")
    team.running(name, timeout=TIMEOUT)
    assert team.environment(name, "a")


def test_the_outdated_one_of_two_cdi_files_is_moved_away(cluster, team, tmp_path):
    doctor = Doctor(cluster, on_node=True)
    web = Deployment(team, claim("web", gpu(1)))
    (name,) = web.running()
    current = cdi_file(team, "web")
    outdated = shutil.copy(current, current.with_name("backup.json"))
    current.unlink()
    wait_for("the driver restores its own file", current.exists, TIMEOUT)
    stop_container(team, name)
    wait_for_event(team, "unresolvable CDI devices")

    assert "outdated" in doctor.advice("cdi-conflict")
    shutil.move(outdated, tmp_path)

    doctor.wait_until_cured("cdi-conflict")
    team.running(name, timeout=TIMEOUT)
    assert team.environment(name, "a")


def cdi_file(team, name):
    uid = team.get("resourceclaim", name)["metadata"]["uid"]
    return team.cluster.node.cdi_dir / f"k8s.{GPU}-claim_{uid}.json"


def stop_container(team, name):
    """Makes the kubelet create the pod's container again, which needs its CDI file."""

    def status():
        return team.get("pod", name)["status"]["containerStatuses"][0]

    team.cluster.node.crictl("stop", status()["containerID"].removeprefix("containerd://"))
    wait_for("the container has stopped", lambda: "running" not in status()["state"], TIMEOUT)


def test_doctor_leads_from_a_damaged_record_to_a_clean_node(cluster, driver, team):
    doctor = Doctor(cluster, on_node=True)
    web = Deployment(team, claim("web", gpu(1)))
    pods = web.running()
    uid = team.get("resourceclaim", "web")["metadata"]["uid"]
    record = driver.folder / "claims" / f"{uid}.json"
    driver.process.stop()
    record.write_text("{")

    shell(cluster, doctor.advice("record-damaged").partition("run: ")[2])
    assert "start the driver" in doctor.advice("record-damaged")
    driver.start()
    wait_for("a new record", lambda: "delete this file" in doctor.advice("record-damaged"), TIMEOUT)
    record.with_suffix(".damaged").unlink()

    doctor.wait_until_cured("record-damaged")
    assert web.running() == pods
    web.stop()
    assert not record.exists()


def test_only_the_forgotten_claim_without_a_pod_is_released(cluster, team):
    source = claim("ended", gpu(1))
    team.apply(source, user_of("ended", source))
    team.running("ended", timeout=TIMEOUT)
    cluster.node.stop_kubelet()
    (cluster.node.kubelet_root / "dra_manager_state").unlink()
    cluster.node.start_kubelet()
    team.delete("pod", "ended")
    Deployment(team, claim("later", gpu(2))).running()

    released = []
    for finding in Doctor(cluster, on_node=True).findings("claim-forgotten"):
        look = re.search(r"\((kubectl .*?)\)", finding["fix"])[1]
        if "reserved" not in shell(cluster, look):
            shell(cluster, finding["fix"].partition("run: ")[2])
            released.append(finding["text"])

    (text,) = released
    assert "team/ended" in text
    assert "gpu-1" in text
    assert not cdi_file(team, "ended").exists()
    Deployment(team, claim("next", gpu(1))).running()

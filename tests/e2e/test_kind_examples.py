"""``make kind`` of the drivers in ``examples``, from a wheel, in one cluster.

The tests run in order. The pods of each ``example.yaml`` stay on the worker until the last one.
"""

import contextlib
import json
import os
import re

import pytest

from dra_driver.linux.sysfs import parse_ranges
from dra_testing.e2e import kind_machine
from dra_testing.programs import installed_package
from testcluster.polling import wait_for

pytestmark = [pytest.mark.node, pytest.mark.timeout(1800)]

NAMES = ("cpus", "network", "scratch")
PODS = ("cpus-user", "network-a", "network-b", "scratch-user")
ALL_CPUS = set(range(os.cpu_count()))
SHOW_CPUS = "grep Cpus_allowed_list /proc/self/status"
#: It has the variables and the annotation of a claimant, but no claim.
NEIGHBOUR = """
apiVersion: v1
kind: Pod
metadata: {name: neighbour, annotations: {cpus.example.com/pinned: "true"}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: busybox:1.37
      command: [sleep, 1d]
      env: [{name: CLAIMED_CPU, value: "1"}, {name: CLAIM_UID, value: "%s"}]
      resources: {requests: {cpu: 10m}, limits: {cpu: 500m}}
"""
#: Its claim is prepared long before its container is created.
JOB = """
apiVersion: v1
kind: Pod
metadata: {name: job}
spec:
  restartPolicy: Never
  resourceClaims: [{name: cpu, resourceClaimTemplateName: cpu}]
  initContainers:
    - {name: first, image: "busybox:1.37", command: [sh, -c, "until [ -e /go ]; do sleep 1; done"]}
  containers:
    - name: main
      image: busybox:1.37
      command: [grep, Cpus_allowed_list, /proc/self/status]
      resources: {claims: [{name: cpu}]}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("examples")
    dra = installed_package.install(installed_package.wheel(folder / "dist"), folder / "venv")
    with kind_machine.running() as machine:
        machine.run(str(dra), "manifests", str(folder / "written"))
        for name in NAMES:
            project = folder / "written" / "examples" / name
            machine.run(str(dra), "manifests", str(project / "dragoman"))
            kind_machine.add_wheels(project / "dragoman")
            machine.run("make", "-C", str(project), "kind")
        uid = claim_of(machine, "cpus-user")["metadata"]["uid"]
        machine.kubectl("apply", "-f-", input=NEIGHBOUR % uid)
        machine.kubectl("wait", "--for=condition=Ready", "pods", "--all", "--timeout=180s")
        yield machine


def in_pod(cluster, pod, script):
    return cluster.kubectl("exec", pod, "--", "timeout", "20", "sh", "-ec", script)


def on_node(cluster, script):
    return cluster.run("docker", "exec", f"{cluster.name}-worker", "sh", "-ec", script)


def status(cluster, pod):
    return cluster.kubectl_json("get", "pod", pod)["status"]["containerStatuses"][0]


def claim_of(cluster, pod):
    name = cluster.kubectl(
        "get", "pod", pod, "-o=jsonpath={.status.resourceClaimStatuses[0].resourceClaimName}"
    )
    return cluster.kubectl_json("get", "resourceclaim", name)


def cpus_of(cluster, pod):
    return set(parse_ranges(in_pod(cluster, pod, SHOW_CPUS).split()[1]))


def kill_container(cluster, pod):
    container = status(cluster, pod)["containerID"].partition("://")[2]
    on_node(cluster, f"crictl stop --timeout=0 {container}")


def wait_for_driver(cluster, name):
    cluster.kubectl("-n", name, "rollout", "status", "daemonsets", "--timeout=180s")


@contextlib.contextmanager
def without_driver(cluster, name):
    daemonset = cluster.kubectl("-n", name, "get", "daemonsets", "-o=name").strip()

    def select(value):
        patch = {"spec": {"template": {"spec": {"nodeSelector": {"no-such-label": value}}}}}
        cluster.kubectl("-n", name, "patch", daemonset, f"--patch={json.dumps(patch)}")

    select("true")
    try:
        wait_for(
            "it is gone", lambda: not cluster.kubectl("-n", name, "get", "pods", "-oname"), 120
        )
        yield
    finally:
        select(None)
        wait_for_driver(cluster, name)


def the_cpu_is_exclusive(cluster):
    (result,) = claim_of(cluster, "cpus-user")["status"]["allocation"]["devices"]["results"]
    cpu = int(result["device"].removeprefix("cpu-"))
    assert cluster.kubectl("logs", "cpus-user") == f"Cpus_allowed_list:\t{cpu}\n"
    assert cpus_of(cluster, "cpus-user") == {cpu}
    assert cpus_of(cluster, "neighbour") == ALL_CPUS - {cpu}
    return True


def the_pods_reach_each_other(cluster):
    (source,) = claim_of(cluster, "network-a")["status"]["devices"]
    (target,) = claim_of(cluster, "network-b")["status"]["devices"]
    interface = source["networkData"]["interfaceName"]
    address = target["networkData"]["ips"][0].partition("/")[0]
    in_pod(cluster, "network-a", f"ping -c 1 -I {interface} {address}")
    assert target["networkData"]["hardwareAddress"] in in_pod(cluster, "network-a", "ip neigh")
    return True


def the_daemon_sees_what_the_pod_has_written(cluster):
    answer = in_pod(cluster, "scratch-user", "exec cat /scratch/*/daemon/usage")
    assert re.fullmatch(r"[1-9]\d+ of 16777216 bytes used\n", answer)
    return True


EFFECTS = (
    the_cpu_is_exclusive,
    the_pods_reach_each_other,
    the_daemon_sees_what_the_pod_has_written,
)


def wait_for_effects(cluster):
    for effect in EFFECTS:
        wait_for(effect.__name__, lambda effect=effect: effect(cluster), 180)


@pytest.mark.parametrize("effect", EFFECTS)
def test_the_pod_sees_the_effect(cluster, effect):
    assert wait_for(effect.__name__, lambda: effect(cluster), 60)


def test_a_resized_neighbour_stays_off_the_cpu(cluster):
    patch = {"spec": {"containers": [{"name": "main", "resources": {"limits": {"cpu": "600m"}}}]}}
    cluster.kubectl("patch", "pod/neighbour", "--subresource=resize", "-p", json.dumps(patch))
    quota = "cat /sys/fs/cgroup/cpu.max || cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us"
    wait_for("it is resized", lambda: in_pod(cluster, "neighbour", quota).startswith("60000"), 120)
    assert status(cluster, "neighbour")["restartCount"] == 0
    assert the_cpu_is_exclusive(cluster)


def test_the_effects_survive_a_restart_of_the_containers(cluster):
    for pod in PODS:
        kill_container(cluster, pod)
    wait_for("they restart", lambda: all(status(cluster, pod)["restartCount"] for pod in PODS), 120)
    wait_for_effects(cluster)
    assert in_pod(cluster, "scratch-user", "cat /scratch/*/data/starts").count("\n") == 2


def test_the_effects_survive_a_restart_of_the_drivers(cluster):
    before = [status(cluster, pod)["containerID"] for pod in PODS]
    for name in NAMES:
        cluster.kubectl("-n", name, "delete", "pods", "--all")
    for name in NAMES:
        wait_for_driver(cluster, name)
    wait_for_effects(cluster)
    assert [status(cluster, pod)["containerID"] for pod in PODS] == before


def test_the_effects_survive_a_restart_of_the_node(cluster):
    cluster.run("docker", "restart", f"{cluster.name}-worker")
    wait_for_effects(cluster)


def test_no_claimant_starts_after_a_crash_of_the_plugin(cluster):
    with without_driver(cluster, "cpus"):
        # A driver that is killed leaves this link.
        on_node(
            cluster, "ln -sT /dev /var/lib/kubelet/plugins/cpus.example.com/nri-plugin-is-connected"
        )
        kill_container(cluster, "cpus-user")
        wait_for("it fails", lambda: "has not pinned" in str(status(cluster, "cpus-user")), 180)
    wait_for_effects(cluster)


def test_a_pod_that_never_restarts_waits_for_the_plugin(cluster):
    cluster.kubectl("delete", "pod/cpus-user")
    cluster.kubectl("apply", "-f-", input=JOB)
    started = "--for=jsonpath={.status.initContainerStatuses[0].started}=true"
    cluster.kubectl("wait", "pod/job", started, "--timeout=180s")
    with without_driver(cluster, "cpus"):
        cluster.kubectl("exec", "job", "-c", "first", "--", "touch", "/go", check=False)
        wait_for("it waits", lambda: "nri-plugin-is-connected" in str(status(cluster, "job")), 120)
    cluster.kubectl("wait", "pod/job", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=180s")
    assert cluster.kubectl("logs", "job") == "Cpus_allowed_list:\t1\n"


def test_nothing_is_left_once_the_pods_are_gone(cluster):
    cluster.kubectl("delete", "pods", "--field-selector=metadata.name!=neighbour")
    assert cpus_of(cluster, "neighbour") == ALL_CPUS
    assert "dra-" not in on_node(cluster, "ip link")
    assert "/pads/" not in on_node(cluster, "cat /proc/mounts")
    assert "usaged.py" not in on_node(cluster, "ps -efww")
    folders = "/var/run/cdi /var/lib/kubelet/plugins/*/pads"
    assert on_node(cluster, f"find {folders} -mindepth 1") == ""

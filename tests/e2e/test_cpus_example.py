"""``examples/cpus`` as a process beside a real containerd, on a node that is busy."""

import contextlib
import sys

import pytest

from dra_driver.linux.sysfs import parse_ranges
from dra_testing.driver.slice_watcher import driver_kubeconfig
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, device_class, request
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs.program import Program
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = [pytest.mark.node, pytest.mark.timeout(900)]

CPUS = "cpus.example.com"


@pytest.fixture
def driver(cluster_node, tmp_path):
    node = cluster_node.require_node()
    arguments = [
        f"--node-name={node.name}",
        f"--kubeconfig={driver_kubeconfig(cluster_node, node.name)}",
        f"--kubelet-root={node.kubelet_root}",
        f"--cdi-dir={node.cdi_dir}",
        f"--option=nri-socket={cluster_node.layout.nri_socket}",
        f"--option=cpu-manager-state={node.kubelet_root / 'cpu_manager_state'}",
    ]
    environment = {"PYTHONPATH": str(REPOSITORY / "examples/cpus")}
    program = (sys.executable, "-m", "cpus_driver")
    with Program(arguments, tmp_path / "driver.log", environment, program) as running:
        running.wait_for("pool published", timeout=60.0)
        cluster_node.api("POST", "/apis/resource.k8s.io/v1/deviceclasses", device_class(CPUS, CPUS))
        yield running
    cluster_node.kubectl("delete", "deviceclass", CPUS)
    cluster_node.kubectl("delete", "resourceslices", f"--field-selector=spec.driver={CPUS}")


@pytest.fixture
def namespace(cluster_node, driver):
    with contextlib.closing(Namespace(cluster_node, "cpus-example")) as made:
        yield made


def plain(name):
    return sleeping_pod(name, {}, {"main": []})


def claimant(name):
    user = sleeping_pod(name, {"cpu": {"resourceClaimName": name}}, {"main": ["cpu"]})
    user["spec"]["restartPolicy"] = "Never"
    return claim(name, request("cpu", CPUS)), user


def cpus_of(namespace, name):
    line = namespace.sh(name, "main", "grep Cpus_allowed_list /proc/1/status")
    return set(parse_ranges(line.split()[1]))


@contextlib.contextmanager
def terminating_pod(namespace, seconds):
    slow = plain("slow")
    slow["spec"]["terminationGracePeriodSeconds"] = seconds
    script = "trap 'touch /stopping' TERM; until [ -e /end ]; do sleep 1; done"
    slow["spec"]["containers"][0]["command"] = ["sh", "-c", script]
    namespace.apply(slow)
    namespace.running("slow", timeout=60.0)
    try:
        namespace.cluster.kubectl("-n", namespace.name, "delete", "pod/slow", "--wait=false")
        wait_for("it is stopping", lambda: "stopping" in namespace.sh("slow", "main", "ls /"))
        yield
    finally:
        namespace.sh("slow", "main", "touch /end")


@contextlib.contextmanager
def short_jobs(namespace):
    spec = plain("job")["spec"] | {"restartPolicy": "Never"}
    spec["containers"][0]["command"] = ["true"]
    stream = {"parallelism": 4, "completions": 1000, "template": {"spec": spec}}
    metadata = {"name": "stream"}
    namespace.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": stream})
    try:
        wait_for("a pod ends", lambda: namespace.get("job", "stream")["status"]["succeeded"], 60)
        yield
    finally:
        namespace.delete("job", "stream")


def test_pods_start_beside_a_terminating_pod_and_the_cpu_is_exclusive(driver, namespace):
    neighbours = [f"plain-{number}" for number in range(4)]
    with terminating_pod(namespace, 800), short_jobs(namespace):
        namespace.apply(*claimant("claimant"), *map(plain, neighbours))
        namespace.running("claimant", *neighbours, timeout=90.0)
        namespace.apply(plain("later"))
        namespace.running("later", timeout=60.0)

        (device,) = namespace.allocated("claimant")
        cpu = int(device.removeprefix("cpu-"))
        assert cpus_of(namespace, "claimant") == {cpu}
        for name in (*neighbours, "later", "slow"):
            assert cpu not in cpus_of(namespace, name), name
    namespace.delete("pod", "claimant")
    assert cpu in cpus_of(namespace, "later")
    assert not driver.events("discovery failed")

"""Claims for CPUs on a real node, and the cgroups of their pods."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest

from dra_testing.driver.slice_watcher import driver_kubeconfig
from dra_testing.e2e import pod_cgroups
from dra_testing.e2e.namespace import Namespace
from dra_testing.objects.builders import claim, device_class, request
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs.program import Program
from testcluster.cluster import Cluster
from testcluster.polling import wait_for

pytestmark = pytest.mark.node

_numbers = itertools.count(1)
CPU = "cpu.example.com"
#: As the node has two CPUs or more, a simulated topology must not offer more than it has.
TOPOLOGY = "2x1"


@pytest.fixture(scope="module")
def cpu_driver(
    cluster_node: Cluster, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Program]:
    node = cluster_node.require_node()
    arguments = [
        "--profile=cpu",
        f"--node-name={node.name}",
        f"--kubeconfig={driver_kubeconfig(cluster_node, node.name)}",
        f"--kubelet-root={node.kubelet_root}",
        f"--cdi-dir={node.cdi_dir}",
        f"--option=topology={TOPOLOGY}",
    ]
    log = tmp_path_factory.mktemp("cpu") / "driver.log"
    driver = Program(arguments, log)
    driver.wait_for("registered with the kubelet", timeout=30.0)
    driver.wait_for("pool published", timeout=30.0)
    path = "/apis/resource.k8s.io/v1/deviceclasses"
    cluster_node.api("POST", path, device_class(CPU, CPU))
    yield driver
    cluster_node.kubectl("delete", "deviceclass", CPU)
    driver.finish()
    cluster_node.kubectl("delete", "resourceslices", "--all")


@pytest.fixture
def namespace(cluster_node: Cluster, cpu_driver: Program) -> Iterator[Namespace]:
    made = Namespace(cluster_node, f"cpus-{next(_numbers)}")
    yield made
    made.close()


def quotas(pod_uid: str) -> list[int]:
    """The CPU limits of the pod and its containers."""
    found = []
    for file in ("cpu.cfs_quota_us", "cpu.max"):
        for path in pod_cgroups.files(f"pod{pod_uid}", file):
            text = path.read_text().split()[0]
            if text not in ("-1", "max"):
                found.append(int(text))
    return found


def test_a_claim_raises_the_limit_of_pod_and_container(
    cpu_driver: Program, namespace: Namespace
) -> None:
    one_cpu = request("cpus", CPU, capacity={"requests": {"cpus": "1"}})
    wanted = sleeping_pod("p", {"cpus": {"resourceClaimName": "one"}}, {"a": ["cpus"]})
    limits = {"limits": {"cpu": "100m", "memory": "32Mi"}}
    wanted["spec"]["containers"][0]["resources"] |= limits
    namespace.apply(claim("one", one_cpu), wanted)
    (found,) = namespace.running("p", timeout=60.0)
    (status,) = found["status"]["nodeAllocatableResourceClaimStatuses"]
    assert [(m["name"], m["quantity"]) for m in status["mapping"]] == [("cpu", "1")]
    (device,) = namespace.allocated("one")
    number = device.removeprefix("numa-")
    assert f"DRA_CPUS_NUMA_{number}=1" in namespace.sh("p", "a", "env")
    # 100m of its own and one CPU of the claim, in microseconds per 100 ms: pod and container.
    assert quotas(found["metadata"]["uid"]) == [110_000, 110_000]


def test_a_device_is_not_overcommitted(namespace: Namespace) -> None:
    """There are two NUMA nodes with one CPU each, so the third claim cannot be allocated."""
    one_cpu = request("cpus", CPU, capacity={"requests": {"cpus": "1"}})
    names = ("p1", "p2")
    for name in names:
        claimed = {"cpus": {"resourceClaimName": name}}
        namespace.apply(claim(name, one_cpu), sleeping_pod(name, claimed, {"a": ["cpus"]}))
    # Other pods may leave room for one pod only; then the message names cpu.
    namespace.running("p1", timeout=60.0)
    namespace.apply(
        claim("p3", one_cpu),
        sleeping_pod("p3", {"cpus": {"resourceClaimName": "p3"}}, {"a": ["cpus"]}),
    )

    def refused() -> bool:
        conditions = namespace.get("pod", "p3")["status"].get("conditions", [])
        return any(c.get("reason") == "Unschedulable" for c in conditions)

    wait_for("the third pod cannot be scheduled", refused, timeout=60.0)

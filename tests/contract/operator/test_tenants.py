"""Whatever pods and claims one user creates, the operator serves the others, within its memory."""

import contextlib
import os
import signal
import sys

import pytest

from dra_core.control import maintenance
from dra_operator.cache.kopf_settings import FINALIZER
from dra_testing.api.fault_proxy import FaultProxy, administrator
from dra_testing.objects import large_objects
from dra_testing.objects.large_objects import WIDE, compact
from dra_testing.operator import attaching_processes
from dra_testing.operator.attaching_processes import AttachingHarness, FabricProcess
from dra_testing.operator.operator_process import DRIVER, NODE, EvictionHarness, Operator
from dra_testing.programs import process_figures
from testcluster import fixtures
from testcluster.api import METADATA
from testcluster.errors import ApiError
from testcluster.polling import slowdown, wait_for
from testcluster.repository import MANIFESTS

pytestmark = [
    pytest.mark.control_plane,
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="needs /proc"),
]

#: The chart's limit is 700. The rest is for the cluster's ordinary objects.
MEMORY_MIB = 350
ONLY_METADATA = {"Accept": METADATA}


@pytest.fixture(scope="module")
def cluster(pytestconfig):
    off = (
        "-node-lifecycle-controller,-device-taint-eviction-controller,-garbage-collector-controller"
    )
    with fixtures.running(pytestconfig, controllers=f"*,{off}") as made:
        attaching_processes.install(made)
        made.apply(MANIFESTS / "components/operator/devicemaintenance.yaml")
        wait_for("the CRD", lambda: made.api("GET", maintenance.PATH), forgiving=(ApiError,))
        yield made


class Tenant(EvictionHarness):
    def __init__(self, cluster, folder):
        super().__init__(cluster, folder)
        self.created = []

    def create(self, item):
        path = self._pods if item["kind"] == "Pod" else self._claims
        self.cluster.client.ok("POST", path, compact(item), headers=ONLY_METADATA)
        self.created.append(f"{path}/{item['metadata']['name']}")

    def edit_claim(self, name, **metadata):
        self.cluster.api("PATCH", f"{self._claims}/{name}", {"metadata": metadata})

    def close(self):
        """Deletes one object at a time, because the response would have all of them."""
        for path in self.created:
            self.cluster.client.ok("DELETE", path, headers=ONLY_METADATA)
        super().close()


@pytest.fixture
def tenant(cluster, tmp_path):
    made = Tenant(cluster, tmp_path)
    yield made
    made.close()


@pytest.fixture
def start_operator(cluster, tmp_path):
    with FabricProcess(tmp_path / "fabric.log", "--latency=0") as fabric:
        flags = "--mode=evict", "--no-leader-election", "--hold-share=1"
        fabrics = {attaching_processes.DRIVER: fabric}
        yield lambda: attaching_processes.operator(cluster, tmp_path / "log", fabrics, *flags)


def serve_another_tenant(cluster, folder):
    """Returns once another tenant's eviction, drain and attachment have finished."""
    other = EvictionHarness(cluster, folder)
    other.slice("s", {"name": "broken"}, {"name": "drained"})
    other.pod_with("broken", "evicted")
    other.pod_with("drained", "moved")
    other.rule("r", device="broken")
    wait_for("the eviction", lambda: "evicted" not in other.remaining())
    wait_for("the rule is done", lambda: other.condition("r").get("status") == "False", 60)

    spec = {"devices": [{"driver": DRIVER, "pool": other.name, "device": "drained"}]}
    drain = maintenance.KIND | {"metadata": {"name": other.name}, "spec": spec}
    cluster.api("POST", maintenance.PATH, drain)
    path = f"{maintenance.PATH}/{other.name}"
    wait_for("the drain evicts the pod", lambda: not other.remaining(), 60)
    as_kubelet = f"/api/v1/namespaces/{other.name}/pods/moved?gracePeriodSeconds=0"
    cluster.api("DELETE", as_kubelet)
    wait_for("the drain", lambda: cluster.api("GET", path)["status"]["phase"] == "Done", 60)
    cluster.api("DELETE", path)
    other.close()

    attached = AttachingHarness(cluster)
    attached.slice(1)
    attached.pod("attached")
    wait_for("the attachment", lambda: attached.node("attached"), 60)
    attached.close()


def one_claim_named_40000_times(tenant):
    tenant.create(large_objects.claim("c"))
    tenant.create(large_objects.pod("p", ["c"] * 40_000, NODE))


def pods_that_name_many_claims(tenant):
    for number in range(15):
        names = [f"{number:x}-{claim:x}" for claim in range(45_000)]
        tenant.create(large_objects.pod(f"p{number}", names, NODE))


def claims_with_nested_parameters(tenant):
    for number in range(70):
        tenant.create(large_objects.claim_with_parameters(f"c{number}"))


def claims_with_long_owners(tenant):
    owners = [large_objects.owner(name=WIDE + "x" * 700_000)]
    for number in range(120):
        tenant.create(large_objects.claim(f"c{number}", ownerReferences=owners))


def edits_of_a_claim_with_the_former_finalizer(tenant):
    tenant.create(large_objects.claim("c", finalizers=["dragoman.invalid/unused"]))
    for number in range(400):
        tenant.edit_claim("c", annotations={"note": f"{number}{WIDE}" + "x" * 250_000})


@pytest.mark.parametrize(
    "create",
    [
        one_claim_named_40000_times,
        pods_that_name_many_claims,
        claims_with_nested_parameters,
        claims_with_long_owners,
        pytest.param(edits_of_a_claim_with_the_former_finalizer, marks=pytest.mark.any_cluster),
    ],
)
def test_the_others_are_served_also_after_a_restart(create, tenant, start_operator, tmp_path):
    with start_operator() as operator:
        operator.wait_synced()
        create(tenant)
        serve_another_tenant(tenant.cluster, tmp_path)
        assert process_figures.peak(operator.pid) < MEMORY_MIB

    with start_operator() as operator:
        operator.wait_for("caches synced", timeout=60 * slowdown())
        serve_another_tenant(tenant.cluster, tmp_path)
        assert process_figures.peak(operator.pid) < MEMORY_MIB
        assert not [item for item in operator.records() if item.get("level") == "error"]


@pytest.mark.any_cluster
def test_a_backlog_of_large_events_takes_little_memory(tenant, tmp_path):
    """The proxy enlarges the events, because it is faster than an API server that stores them."""
    cluster = tenant.cluster
    long_name = compact(WIDE + "x" * 1_400_000)
    owners = [large_objects.owner(name="MARK")]
    flags = "--mode=evict", "--no-leader-election"
    with (
        contextlib.closing(FaultProxy(administrator(cluster), tmp_path)) as proxy,
        Operator(cluster, tmp_path / "log", *flags, account=proxy.kubeconfig) as operator,
    ):
        proxy.rewrite = lambda line: line.replace(b'"MARK"', long_name)
        operator.wait_synced()
        before = process_figures.memory(operator.pid)
        os.kill(operator.pid, signal.SIGSTOP)
        try:
            for number in range(50):
                tenant.create(large_objects.claim(f"c{number}", ownerReferences=owners))
                tenant.create(large_objects.pod(f"p{number}", ["c0"], NODE, ownerReferences=owners))
        finally:
            os.kill(operator.pid, signal.SIGCONT)

        tenant.pod_with("dev-0", "victim")
        tenant.rule("broken")
        wait_for("the eviction", lambda: "victim" not in tenant.remaining(), 60)
        assert process_figures.peak(operator.pid) - before < 200


@pytest.mark.any_cluster
def test_no_object_can_have_the_finalizer_of_the_operator(tenant):
    for item in (large_objects.claim("c"), large_objects.pod("p", ["c"])):
        item["metadata"]["finalizers"] = [FINALIZER]
        with pytest.raises(ApiError, match="finalizers"):
            tenant.create(item)

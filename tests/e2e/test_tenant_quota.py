"""The installed chart, within its memory limits, beside a namespace full of the largest objects."""

import itertools
import re

import pytest
import yaml

from dra_testing.e2e.namespace import Namespace
from dra_testing.objects import large_objects
from dra_testing.objects.builders import claim, request, taint, taint_rule
from dra_testing.objects.large_objects import WIDE, compact
from dra_testing.objects.pods import sleeping_pod
from dra_testing.programs.command_line import dra
from testcluster import helm
from testcluster.api import METADATA
from testcluster.driver_image import ensure_driver_image
from testcluster.errors import ApiError
from testcluster.fixtures import running
from testcluster.installation import NAMESPACE
from testcluster.polling import wait_for
from testcluster.repository import REPOSITORY

pytestmark = pytest.mark.node

GPU = "gpu.example.com"
#: The namespace in the example of SECURITY.md.
TENANT = "team-a"
PATHS = {
    "Pod": f"/api/v1/namespaces/{TENANT}/pods",
    "ResourceClaim": f"/apis/resource.k8s.io/v1/namespaces/{TENANT}/resourceclaims",
}
LONG = 300


@pytest.fixture
def cluster(pytestconfig):
    image = ensure_driver_image()
    controllers = "*,-device-taint-eviction-controller"
    with running(pytestconfig, node=True, controllers=controllers) as made:
        made.node.import_image(image)
        yield made


def create(cluster, item):
    cluster.client.ok("POST", PATHS[item["kind"]], compact(item), headers={"Accept": METADATA})


def with_a_share(body):
    """Makes a claim ask for a small share of a GPU."""
    share = {"requests": {"memory": "1Gi", "compute": "1"}}
    body["spec"]["devices"]["requests"] = [request("r", capacity=share)]
    return body


def user_of(name, claim_names):
    claims = {item: {"resourceClaimName": item} for item in claim_names}
    return sleeping_pod(name, claims, {"a": list(claims)})


def largest_claims():
    long_owner = large_objects.owner(name=WIDE + "x" * 1_400_000)
    for number in itertools.count():
        yield large_objects.claim_with_parameters(f"parameters-{number}")
        yield large_objects.claim(f"labels-{number}")
        yield large_objects.claim(f"owner-{number}", ownerReferences=[long_owner])


def largest_pods():
    for number in itertools.count():
        claim_names = [f"{number:x}-{entry:x}" for entry in range(40_000)]
        yield large_objects.pod(f"claims-{number}", claim_names)
        yield large_objects.pod(f"labels-{number}", ["none"])
        for name, text in (("wide", WIDE + "x" * 1_400_000), ("escaped", "<" * 1_400_000)):
            body = large_objects.pod(f"{name}-{number}", ["none"])
            body["spec"]["schedulerName"] = text
            yield body


def create_largest(cluster, objects, count):
    """Creates the objects. Those named "labels-…" then get as many labels as fit."""
    for item in itertools.islice(objects, count):
        create(cluster, item)
        name = item["metadata"]["name"]
        if name.startswith("labels-"):
            large_objects.add_labels(cluster.client, f"{PATHS[item['kind']]}/{name}")


def apply_full_quota(tenant):
    """It comes last, because it counts a pod twice that etcd takes only without managedFields."""
    page = (REPOSITORY / "SECURITY.md").read_text()
    quota = yaml.safe_load(re.search(r"(?s)```yaml\n(.*?)```", page)[1])
    tenant.apply(quota)

    def used():
        return tenant.get("quota", quota["metadata"]["name"])["status"].get("used")

    wait_for("the quota is full", lambda: used() == quota["spec"]["hard"], LONG)
    for item in (large_objects.claim("further"), large_objects.pod("further", [])):
        with pytest.raises(ApiError, match="exceeded quota"):
            create(tenant.cluster, item)


def serve_another_tenant(cluster, name):
    """Returns once another tenant's pods were prepared, evicted and drained."""
    other = Namespace(cluster, name)
    devices = {}
    for user in ("evicted", "drained"):
        other.apply(claim(user, request("r")), user_of(user, [user]))
        other.running(user, timeout=LONG)
        (devices[user],) = other.allocated(user)

    selector = {"driver": GPU, "device": devices["evicted"]}
    confirmed = {"dragoman/confirmed": "true"}
    rule = taint_rule(name, selector, taint(), annotations=confirmed)
    cluster.api("POST", "/apis/resource.k8s.io/v1/devicetaintrules", rule)
    wait_for("the eviction", lambda: len(other.get("pods")["items"]) == 1, LONG)

    flags = f"--kubeconfig={cluster.kubeconfig}", f"--timeout={LONG}s"
    drained = dra("drain", devices["drained"], "--yes", *flags)
    assert drained.status == 0, drained
    assert other.get("pods")["items"] == []


def our_pods(cluster):
    return cluster.kubectl_json("get", "pods", "-n", NAMESPACE)["items"]


def check_no_restart_within_limits(cluster):
    read_limit = "cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes; true"
    limits = []
    for item in our_pods(cluster):
        (status,) = item["status"]["containerStatuses"]
        assert (status["restartCount"], status["ready"]) == (0, True), status
        command = "exec", "-n", NAMESPACE, item["metadata"]["name"], "--", "sh", "-c", read_limit
        limits.append(int(cluster.kubectl(*command)) // 2**20)
    assert sorted(limits) == [300, 700, 700]


@pytest.mark.timeout(3000)
def test_no_pod_of_ours_restarts_beside_a_namespace_that_has_filled_its_quota(cluster):
    driver = {"profile": "gpu", "options": {"shared": "yes"}}
    operator = {"mode": "evict", "explainPendingAfter": 30}
    helm.install(cluster, "--wait", driver=driver, operator=operator)
    tenant = Namespace(cluster, TENANT)

    at_limit = [f"at-limit-{number}" for number in range(16)]
    for name in at_limit:
        body = large_objects.claim_with_parameters(name, driver=GPU, entries=5, items=112)
        create(cluster, with_a_share(body))
    create(cluster, with_a_share(large_objects.claim_with_parameters("too-large", driver=GPU)))
    create(cluster, user_of("runs", at_limit))
    create(cluster, user_of("refused", ["too-large"]))
    tenant.running("runs", timeout=LONG)
    events = "get", "events", "-n", TENANT, "--field-selector=involvedObject.name=refused"
    wait_for("the refusal", lambda: "limit of 6 MiB" in cluster.kubectl(*events), LONG)

    create_largest(cluster, largest_claims(), 50 - len(at_limit) - 1)
    create_largest(cluster, largest_pods(), 50 - 2)
    apply_full_quota(tenant)

    serve_another_tenant(cluster, "before")
    check_no_restart_within_limits(cluster)

    earlier = {item["metadata"]["uid"] for item in our_pods(cluster)}
    cluster.kubectl("rollout", "restart", "-n", NAMESPACE, "daemonset,deployment")
    for workload in ("daemonset/dragoman-driver", "deployment/dragoman-operator"):
        cluster.kubectl("rollout", "status", "-n", NAMESPACE, workload, f"--timeout={LONG}s")
    wait_for("only the new pods are left", lambda: len(our_pods(cluster)) == 3, LONG)

    serve_another_tenant(cluster, "after")
    check_no_restart_within_limits(cluster)
    assert earlier.isdisjoint(item["metadata"]["uid"] for item in our_pods(cluster))
    assert tenant.running("runs")

"""How much of a node's cpu and memory the devices of a pod need, and whether the node has that."""

import pytest

from dra_core import wire
from dra_core.allocation.placement import node_resources
from dra_core.allocation.placement.feasible_nodes import scheduling_context
from dra_core.allocation.reasons import Code
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.pending.progress import explain_pod
from dra_testing.objects import builders
from dra_testing.objects.small_clusters import GPU, node

FEATURE = "DRAExtraNodeAllocatableResources"
RESOURCE = "example.com/gpu"


def needs(**resources):
    return {"nodeAllocatableResources": resources}


CORES = {"allowMultipleAllocations": True, "capacity": {"cores": {"value": "8"}}}
BY_CORE = {"mapping": {"capacityKey": "cores", "capacityMultiplier": "500m"}}
TWO_CPUS = {"mapping": {"deviceMultiplier": "2"}}
PER_POD = {"overhead": {"perPod": "1Gi"}}
PER_CONTAINER = {"overhead": {"perContainer": "1"}}
DEVICES = {
    "plain": {},
    "socket": needs(cpu=TWO_CPUS),
    "cores": CORES | needs(cpu=BY_CORE),
    "per-pod": needs(memory=PER_POD),
    "per-container": needs(cpu=PER_CONTAINER),
    "mixed": needs(cpu=TWO_CPUS, memory=PER_POD),
    "of-136": {"nodeAllocatableResourceMappings": {"cpu": {}}},
}


def result(device, request="r", **fields):
    return builders.result(GPU, "n1", device, request, **fields)


def claim(name, *results, pods=None):
    status = builders.allocated(*results, pods=pods)
    return builders.claim(name, builders.request("r"), namespace="ml", uid=name, status=status)


def container(name, *uses, requests=None, limits=None, **fields):
    """``uses`` are ``CLAIM`` or ``CLAIM/REQUEST``."""
    claims = [dict(zip(("name", "request"), use.split("/"), strict=False)) for use in uses]
    resources = {"claims": claims, "requests": requests, "limits": limits}
    if resources := {key: value for key, value in resources.items() if value}:
        fields["resources"] = resources
    return {"name": name, **fields}


def pod(*containers, claims=("a",), status=None, **spec):
    spec["containers"] = list(containers or [container("main", *claims)])
    spec["resourceClaims"] = [builders.from_claim(name, name) for name in claims]
    return builders.pod("p", spec, namespace="ml", uid="p", status=status or {})


def cluster_of(*claims, minor=37, **node_status):
    """The node n1 has 8 CPUs and all DEVICES."""
    node_status.setdefault("allocatable", {"memory": "64Gi"})
    devices = [device | {"name": name} for name, device in DEVICES.items()]
    cluster = ClusterSnapshot(whole=True)
    cluster.minor = minor
    cluster.add([*node("n1", *devices, **node_status), *claims])
    return cluster


def attempt(subject, *claims, **options):
    """Tries the pod with its allocated claims on n1."""
    cluster = cluster_of(*claims, **options)
    allocated = [wire.claim_from_json(item) for item in claims]
    fleet = cluster.fleet()
    context = scheduling_context(subject, allocated, fleet, cluster.devices, cluster.classes)
    return context.attempt([], fleet.nodes["n1"])


def cpu(amount):
    return {"mapping": [{"name": "cpu", "quantity": amount}]}


#: The allocated devices, and what they add to the status of a pod.
AMOUNTS = {
    "a multiplier for the device": ([result("socket")], cpu("2")),
    "no multiplier, as in 1.36": ([result("of-136")], cpu("1")),
    "consumed capacity": ([result("cores", consumedCapacity={"cores": "3"})], cpu("1500m")),
    "two devices": ([result("socket"), result("of-136")], cpu("3")),
    "after devices without needs": ([result("gone"), result("plain"), result("socket")], cpu("2")),
    "overhead for the pod": (
        [result("per-pod")],
        {"overhead": [{"name": "memory", "perPod": "1Gi"}]},
    ),
    "overhead for each container": (
        [result("per-container")],
        {"overhead": [{"name": "cpu", "perContainer": "1"}]},
    ),
}


@pytest.mark.parametrize("case", AMOUNTS)
def test_the_status_of_a_pod_has_what_its_devices_need(case):
    results, expected = AMOUNTS[case]
    (status,) = attempt(pod(), claim("a", *results)).statuses
    assert status == {"resourceClaimName": "a", "containers": ["main"], **expected}


def test_each_claim_lists_the_containers_that_use_it():
    containers = [
        container("without-resources"),
        container("without-claims", requests={"cpu": "1"}),
        container("first", "a"),
        container("both", "a", "b"),
    ]
    claims = claim("a", result("socket")), claim("b", result("per-pod"))
    statuses = attempt(pod(*containers, claims=("a", "b")), *claims).statuses
    assert [status["containers"] for status in statuses] == [["first", "both"], ["both"]]


def test_without_a_pod_the_overhead_of_one_container_counts():
    cluster = ClusterSnapshot(whole=True)
    cluster.add(node("n1", DEVICES["per-container"], allocatable={"cpu": "500m"}))
    wanted = builders.claim("a", builders.request("r"))
    fleet = cluster.fleet()
    context = scheduling_context(None, [], fleet, cluster.devices, cluster.classes)
    found = context.attempt([wire.claim_from_json(wanted)], fleet.nodes["n1"])
    assert found.short.startswith("the claim needs 1 of the node's cpu")


@pytest.mark.parametrize(
    ("minor", "expected"),
    [
        (36, {"resources": {"cpu": "2"}}),
        (37, cpu("2") | {"overhead": [{"name": "memory", "perPod": "1Gi"}]}),
    ],
)
def test_the_status_has_the_fields_of_its_version(minor, expected):
    statuses = attempt(pod(), claim("a", result("mixed"))).statuses
    entry = {"resourceClaimName": "a", "containers": ["main"], **expected}
    status = node_resources.status_for(statuses, minor)
    assert status == {"nodeAllocatableResourceClaimStatuses": [entry]}


@pytest.mark.parametrize(("minor", "amount"), [(37, "3"), (38, "1")])
def test_admin_access_needs_no_cpu_from_138_on(minor, amount):
    monitoring = claim("a", result("socket", adminAccess=True), result("of-136"))
    found = attempt(pod(), monitoring, minor=minor, allocatable={"cpu": "500m"})
    assert found.short.startswith(f"the claim needs {amount} of the node's cpu")


def test_138_finds_a_capacity_whose_name_the_allocation_has_qualified():
    qualified = claim("a", result("cores", consumedCapacity={f"{GPU}/cores": "4"}))
    status = attempt(pod(), qualified, minor=38).statuses[0]
    assert status["requests"] == {"cpu": "2"}


SIDECAR = container("sidecar", "a", restartPolicy="Always")
LARGE_INIT = container("large", requests={"cpu": "4"}, limits={"cpu": "4"})
#: The containers and init containers, and the CPUs that a device with one CPU for each container
#: of its request adds to the pod's requests and limits.
OVERHEADS = {
    "two users": ([container("x", "a"), container("y", "a/r")], [], "2", "2"),
    "others beside the user": (
        [
            container("x", "a"),
            container("other-request", "a/other"),
            container("other-claim", "b"),
            container("without-claims", requests={"cpu": "1"}),
            container("without-resources"),
        ],
        [],
        "1",
        "1",
    ),
    "only an init container": ([container("x")], [container("init", "a")], "1", "1"),
    "below the peak of a large init container": (
        [container("x", "a")],
        [container("init", "a"), LARGE_INIT],
        "1",
        "1",
    ),
    "a sidecar below that peak": ([container("x", "a")], [LARGE_INIT, SIDECAR], "2", "2"),
    "an init container that raises only the peak of the limits": (
        [container("x", requests={"cpu": "2"}, limits={"cpu": "2"})],
        [container("init", "a", requests={"cpu": "1"}, limits={"cpu": "4"})],
        "0",
        "1",
    ),
}


@pytest.mark.parametrize("case", OVERHEADS)
def test_138_adds_the_overhead_of_containers_as_it_adds_their_requests(case):
    containers, init_containers, request, limit = OVERHEADS[case]
    subject = pod(*containers, claims=("a", "b"))
    if init_containers:
        subject["spec"]["initContainers"] = init_containers
    claims = claim("a", result("per-container")), claim("b", result("plain"))
    status = attempt(subject, *claims, minor=38).statuses[0]
    assert status["requests"] == {"cpu": request}
    assert status["limits"] == {"cpu": limit}


def test_138_counts_the_other_needs_of_a_device_once_for_all_containers():
    subject = pod(container("x", "a"), container("y", "a"))
    status = attempt(subject, claim("a", result("mixed")), minor=38).statuses[0]
    total = {"cpu": "2", "memory": "1Gi"}
    assert status == {"containerName": "", "requests": total, "limits": total}


def test_138_has_no_status_for_the_overhead_of_a_device_that_no_container_uses():
    unused = claim("a", result("per-container"))
    assert attempt(pod(container("x")), unused, minor=38).statuses == []


def test_138_finds_the_containers_of_an_extended_resource_in_the_status_of_the_pod():
    requests = {"x": "r", "y": "other", "z": "other"}
    mappings = [
        {"containerName": name, "resourceName": RESOURCE, "requestName": request}
        for name, request in requests.items()
    ]
    extended = {"resourceClaimName": "generated", "requestMappings": mappings}
    containers = [container(name, limits={RESOURCE: "1"}) for name in requests]
    subject = pod(*containers, claims=(), status={"extendedResourceClaimStatus": extended})
    status, own = attempt(subject, claim("generated", result("per-container")), minor=38).statuses
    assert own["containerName"] == "x"
    assert status["requests"] == {"cpu": "1"}


@pytest.mark.parametrize(
    ("features", "device", "fits"),
    [
        pytest.param(["Other", FEATURE], "socket", True, id="declared"),
        pytest.param(["Other"], "socket", False, id="not declared"),
        pytest.param(["Other"], "plain", True, id="not needed"),
        pytest.param([], "socket", True, id="a node from a file that declares nothing"),
    ],
)
def test_a_node_of_138_must_declare_that_it_counts_the_needs_of_devices(features, device, fits):
    found = attempt(pod(), claim("a", result(device)), minor=38, declaredFeatures=features)
    assert found.fits is fits
    assert (FEATURE in found.short) is not fits


@pytest.mark.parametrize(
    ("own_request", "short"),
    [
        ("3", ""),
        ("2900m", "the pod-level request for cpu is 2900m, but the containers and devices need 3"),
    ],
)
def test_a_request_of_the_whole_pod_must_cover_containers_and_devices(own_request, short):
    main = container("main", "a", requests={"cpu": "1"})
    subject = pod(main, resources={"requests": {"cpu": own_request}})
    assert attempt(subject, claim("a", result("socket"))).short == short


def test_a_shortage_has_the_sum_of_all_claims():
    claims = claim("a", result("socket")), claim("b", result("of-136"))
    found = attempt(pod(claims=("a", "b")), *claims, allocatable={"cpu": "2500m"})
    assert found.short == "the claims need 3 of the node's cpu, but only 2500m is free on n1"


def test_devices_are_not_blamed_for_a_resource_that_only_containers_need():
    subject = pod(container("main", "a", requests={"cpu": "100"}))
    assert attempt(subject, claim("a", result("per-pod"))).short == ""


@pytest.mark.parametrize(
    ("device", "is_shareable"),
    [("socket", False), ("of-136", False), ("mixed", False), ("per-pod", True), ("plain", True)],
)
def test_only_a_claim_whose_devices_are_no_cpu_or_memory_can_have_two_pods(device, is_shareable):
    cluster = cluster_of(claim("a", result(device), pods={"first": "first"}))
    codes = [finding.code for finding in explain_pod(pod(), cluster).details]
    assert (Code.CLAIM_OF_ONE_POD not in codes) is is_shareable

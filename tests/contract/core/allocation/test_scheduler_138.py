"""Where the scheduler of Kubernetes 1.38 decides otherwise than that of 1.37.

Each case has the outcome for both versions. ``dra``, the sandbox and the real control planes must
arrive at it.
"""

from __future__ import annotations

import json
from unittest import mock

import pytest

from dra_core.cluster.snapshot import HEADER
from dra_core.workloads import quotas
from dra_testing.differential.scheduler_cases import (
    PENDING,
    Case,
    create,
    files,
    outcome_of,
    path_of,
    sandbox_control_plane,
    scheduled,
)
from dra_testing.objects import builders
from dra_testing.objects.builders import request, resource
from dra_testing.plugins.suites import on_version
from dra_testing.programs.command_line import dra, write
from testcluster.polling import wait_for

VERSIONS = ("1.37", "1.38")
REAL = [on_version(version) for version in VERSIONS]
ADMIN = {"adminAccess": True}
SHARED = {"allowMultipleAllocations": True, "capacity": {"memory": {"value": "16Gi"}}}
POLICY = {"default": "1Gi", "validValues": ["1Gi", "2Gi"]}
WITH_POLICY = SHARED | {"capacity": {"memory": {"value": "16Gi", "requestPolicy": POLICY}}}
ONE_CPU = {"nodeAllocatableResources": {"cpu": {"mapping": {"deviceMultiplier": "1"}}}}


def memory(amount):
    return {"capacity": {"requests": {"memory": amount}}}


def partition(slots, *groups):
    consumed = {"counterSet": "card", "counters": {"slots": {"value": str(slots)}}}
    return {"consumesCounters": [consumed | ({"compatibilityGroups": groups} if groups else {})]}


def overhead(name, amount):
    return {"nodeAllocatableResources": {name: {"overhead": {"perPod": amount}}}}


CASES = {}


def outcomes(in_137, in_138):
    """None stands for a version whose API server refuses the objects."""

    def register(build):
        case = Case(build.__name__.replace("_", "-"))
        build(case)
        CASES[case.name] = case, {"1.37": in_137, "1.38": in_138}

    return register


@outcomes(PENDING, "a: d0")
def monitor_on_a_shared_device(case):
    case.node(SHARED)
    case.owner({"memory": "8Gi"})
    case.wants(ADMIN)


@outcomes(PENDING, "a: d0 d1")
def container_that_names_two_requests(case):
    case.node(ONE_CPU, ONE_CPU)
    case.wants({}, {}, resources={"claims": [{"name": "new", "request": r} for r in ("r0", "r1")]})


@outcomes("a: d0 d1", "a: d0 d1")
def container_that_names_the_whole_claim(case):
    case.node(ONE_CPU, ONE_CPU)
    case.wants({}, {})


@outcomes("a: d0(16Gi)", "a: d0")
def monitor_gets_no_share(case):
    case.node(SHARED)
    case.wants(ADMIN)


@outcomes(PENDING, "a: d0")
def monitor_beyond_the_policy(case):
    case.node(WITH_POLICY)
    case.wants(ADMIN | memory("8Gi"))


@outcomes(PENDING, PENDING)
def monitor_beyond_the_capacity(case):
    case.node(WITH_POLICY)
    case.wants(ADMIN | memory("17Gi"))


@outcomes(PENDING, "a: d0 d0(16Gi)")
def monitor_and_share_in_one_claim(case):
    case.node(SHARED)
    case.wants(ADMIN, {})


@outcomes(PENDING, "a: d0 d1 d2")
def monitor_of_all_partitions(case):
    case.node(partition(2), partition(1), partition(1), slots=2)
    case.owner()
    case.wants(ADMIN | {"allocationMode": "All"})


@outcomes(PENDING, "a: d0 d1")
def monitor_leaves_the_counters(case):
    case.node(partition(2), partition(2), slots=2)
    case.wants(ADMIN, {})


@outcomes(PENDING, "a: d0 d1")
def monitor_of_incompatible_partitions(case):
    case.node(partition(1, "x"), partition(1, "y"), slots=4)
    case.wants(ADMIN | {"count": 2})


@outcomes(PENDING, PENDING)
def first_share_after_a_monitor_needs_counters(case):
    case.node(partition(2), SHARED | partition(2), slots=2)
    case.owner()
    case.wants(ADMIN | memory("1Gi"), memory("1Gi"))


@outcomes(PENDING, "a: d0 d0")
def monitor_and_owner_in_one_pod(case):
    case.node({})
    case.claim("first", ADMIN)
    case.claim("second", {})
    case.uses("first", "second")


@outcomes(PENDING, PENDING)
def monitor_and_owner_in_one_claim(case):
    case.node({})
    case.wants(ADMIN, {})


@outcomes(PENDING, "a: d0")
def monitor_needs_no_cpu(case):
    case.node(overhead("cpu", "5"))
    case.wants(ADMIN)


@outcomes(PENDING, "a: d0")
def second_pod_of_a_monitor(case):
    case.node(ONE_CPU)
    case.owner(**ADMIN)
    case.uses("old")


@outcomes("a: d0", PENDING)
def device_that_is_no_longer_shared(case):
    case.node({})
    case.owner({"memory": "8Gi"})
    case.wants({})


@outcomes("a: d0(12Gi)", PENDING)
def share_with_the_drivers_domain(case):
    case.node(SHARED)
    case.owner({f"{case.driver}/memory": "8Gi"})
    case.wants(memory("12Gi"))


def _two_builds(case, kind):
    case.node(*({"attributes": {"firmware": {"version": f"1.0.0+{build}"}}} for build in "ab"))
    case.wants({"count": 2}, constraints=[{kind: f"{case.driver}/firmware"}])


@outcomes(PENDING, "a: d0 d1")
def builds_of_a_version_match(case):
    _two_builds(case, "matchAttribute")


@outcomes("a: d0 d1", PENDING)
def builds_of_a_version_are_not_distinct(case):
    _two_builds(case, "distinctAttribute")


@outcomes(None, "a: d0")
def storage_that_fits(case):
    case.node(overhead("ephemeral-storage", "6Gi"))
    case.wants({}, resources={"requests": {"ephemeral-storage": "4Gi"}})


@outcomes(None, PENDING)
def storage_that_is_lacking(case):
    case.node(overhead("ephemeral-storage", "6Gi"))
    case.wants({}, resources={"requests": {"ephemeral-storage": "5Gi"}})


@outcomes("a: d0", PENDING)
def kubelet_of_137(case):
    case.node(ONE_CPU, features=["DRANodeAllocatableResources"])
    case.wants({})


@outcomes("a: d0", "b: d0")
def scores_count_the_devices(case):
    case.node(overhead("cpu", "7"), cpu="8")
    case.node(overhead("cpu", "100m"), name="b", cpu="2")
    case.wants({}, resources={"requests": {"cpu": "1", "memory": "1Gi"}})


@outcomes("a: d0", PENDING)
def quota_for_requests(case):
    case.node(ONE_CPU)
    case.quota({"requests.cpu": "1400m"})
    case.wants({}, resources={"requests": {"cpu": "500m"}})


@outcomes("a: d0", PENDING)
def quota_for_limits(case):
    case.node(ONE_CPU)
    case.quota({"limits.cpu": "2500m"})
    case.wants({}, resources={"requests": {"cpu": "500m"}, "limits": {"cpu": "2"}})


@outcomes("a: d0", "a: d0")
def quota_with_room(case):
    case.node(ONE_CPU)
    case.quota({"requests.cpu": "1500m", "limits.cpu": "3"})
    case.wants({}, resources={"requests": {"cpu": "500m"}, "limits": {"cpu": "2"}})


def expected(version):
    return {name: known[version] for name, (_, known) in CASES.items() if known[version]}


def simulated(case, *arguments):
    (workload,) = dra("simulate", "-o", "json", *arguments).json()["workloads"]
    if not workload["fitting"]:
        return PENDING
    (pod,) = workload["pods"]
    return case.outcome(pod["node"], (claim["allocation"] for claim in pod["claims"]))


@pytest.mark.parametrize(("version", "name"), [(v, n) for v in VERSIONS for n in expected(v)])
def test_simulate_and_explain(tmp_path, version, name):
    case, known = CASES[name]
    arguments = files(tmp_path, case, version)
    assert simulated(case, *arguments) == known[version]
    explained = dra("explain", f"{name}/new", *arguments).out
    assert ("has devices for all requests" not in explained) == (known[version] == PENDING)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("monitor-beyond-the-capacity", "memory 16Gi, requested 17Gi"),
        ("device-that-is-no-longer-shared", "in use by"),
        ("share-with-the-drivers-domain", "memory: 8Gi of 16Gi left, requested 12Gi"),
        ("storage-that-is-lacking", "6Gi of the node's ephemeral-storage"),
        ("kubelet-of-137", "does not declare the feature DRAExtraNodeAllocatableResources"),
        ("quota-for-requests", "the namespace uses 500m, and the pod needs 1 more for its devices"),
    ],
)
def test_the_reason(tmp_path, name, text):
    case, _ = CASES[name]
    assert text in dra("explain", f"{name}/new", *files(tmp_path, case, "1.38")).out


def test_devices_shows_a_share_with_the_drivers_domain(tmp_path):
    case, _ = CASES["share-with-the-drivers-domain"]
    header = HEADER | {"metadata": {"name": "cluster"}, "spec": {"minor": 38, "kinds": []}}
    file = write(tmp_path / "snapshot.yaml", header, *case.objects)
    assert "memory 8Gi of 16Gi left" in dra("devices", "-f", file).out


def replicated(case, kind, own_cpu, **fields):
    """A template for one device, and a workload whose pods use it."""
    template = builders.template("t", request("r", case.driver), namespace=case.name)
    case.uses("t", resources={"requests": {"cpu": own_cpu}})
    pod = case.pod["spec"] | {"resourceClaims": [{"name": "t", "resourceClaimTemplateName": "t"}]}
    spec = {"template": {"metadata": {"labels": {"app": "work"}}, "spec": pod}, **fields}
    api = "batch/v1" if kind == "Job" else "apps/v1"
    return template, resource(kind, "work", spec, api, namespace=case.name)


@pytest.mark.parametrize(
    ("version", "own_cpu", "fitting", "topics"),
    [("1.37", "0", 4, []), ("1.38", "0", 2, []), ("1.38", "100m", 2, ["quota-order"])],
)
def test_replicas_within_a_quota(tmp_path, version, own_cpu, fitting, topics):
    case = Case("replicas")
    case.node(*[ONE_CPU] * 4, cpu="8")
    case.quota({"requests.cpu": "2500m"})
    arguments = files(tmp_path, case, version, *replicated(case, "Job", own_cpu, parallelism=4))
    (workload,) = dra("simulate", "-o", "json", *arguments).json()["workloads"]
    assert workload["fitting"] == fitting
    assert [caveat["facts"]["topic"] for caveat in workload["caveats"]] == topics
    assert ("ResourceQuota q allows 2500m" in (workload["cause"] or "")) == (fitting < 4)


def test_the_namespace_is_not_counted_anew_for_each_replica(tmp_path):
    def decoded_claims(replicas):
        case = Case("many")
        case.node(*[ONE_CPU] * replicas, cpu="64")
        case.quota({"requests.cpu": "100"})
        job = replicated(case, "Job", "100m", parallelism=replicas)
        with mock.patch.object(quotas, "claim_from_json", wraps=quotas.claim_from_json) as decode:
            printed = dra("simulate", *files(tmp_path, case, "1.38", *job)).out
        assert f"{replicas} of {replicas} " in printed
        return decode.call_count

    assert decoded_claims(10) <= 2 * decoded_claims(5)


def test_a_daemon_set_whose_quota_lasts_for_some_nodes(tmp_path):
    case = Case("daemons")
    for name in "ab":
        case.node(ONE_CPU, name=name)
    case.quota({"requests.cpu": "1500m"})
    daemons = replicated(case, "DaemonSet", "100m", selector={"matchLabels": {"app": "work"}})
    arguments = files(tmp_path, case, "1.38", *daemons)
    printed = dra("explain", "-n", case.name, "daemonset/work", *arguments).out
    assert "has devices for all requests" in printed


def test_what_an_earlier_attempt_left_in_the_pod_counts_once(tmp_path):
    """The scheduler writes this status before it binds the pod, which may then fail."""
    case, _ = CASES["quota-with-room"]
    extra = {"requests": {"cpu": "1"}, "limits": {"cpu": "1"}}
    pod = case.pod | {"status": {"phase": "Pending", "extraNodeAllocatableResources": [extra]}}
    printed = dra("explain", f"{case.name}/new", *files(tmp_path, case, "1.38", pod)).out
    assert "has devices for all requests" in printed


def allocate(case, version, **gates):
    """The answer of the allocator alone, for a scheduler with these feature gates."""
    question = {"objects": case.objects, "node": f"{case.name}-a", "claims": ["new"]}
    line = json.dumps(question | {"featureGates": gates})
    return dra("simulate", "--batch", "-", "--kubernetes-version", version, stdin=line).json()


def test_a_constraint_on_a_list_needs_its_feature_gate():
    case = Case("lists")
    case.node({"attributes": {"sockets": {"ints": [0, 1]}}})
    case.wants({}, constraints=[{"matchAttribute": f"{case.driver}/sockets"}])
    assert "allocation" in allocate(case, "1.37", DRAListTypeAttributes=False)["claims"][0]
    assert "DRAListTypeAttributes" in allocate(case, "1.38", DRAListTypeAttributes=False)["error"]


def test_no_allocator_ignores_skipped_node_operations():
    case = Case("operations")
    case.node({})
    case.objects[-1]["spec"]["skipNodeOperations"] = ["*"]
    case.wants({})
    off = {"DRAListTypeAttributes": False, "DRAOptionalNodeOperations": False}
    assert "allocation" in allocate(case, "1.37", **off)["claims"][0]
    assert "allocation" not in allocate(case, "1.38", **off)["claims"][0]


def test_a_negative_counter_from_before_the_upgrade_makes_the_pool_invalid(tmp_path):
    case = Case("negative")
    case.node(partition(-1), slots=2)
    case.wants({})
    assert "allocation" in allocate(case, "1.37")["claims"][0]
    assert "invalid resource pools" in allocate(case, "1.38")["error"]
    explained = dra("explain", "negative/new", *files(tmp_path, case, "1.38")).out
    assert "consumes a negative amount" in explained


#: The sandbox enforces no quota, and gives nodes no scores for their resources.
NOT_IN_THE_SANDBOX = {"quota-for-requests", "quota-for-limits", "scores-count-the-devices"}


@pytest.mark.slow
@pytest.mark.parametrize("version", VERSIONS)
def test_the_sandbox(version):
    wanted = {n: outcome for n, outcome in expected(version).items() if n not in NOT_IN_THE_SANDBOX}
    with sandbox_control_plane(version) as cluster:
        ours = {name: outcome_of(cluster, CASES[name][0]) for name in wanted}
    assert ours == wanted


@pytest.mark.parametrize("version", REAL)
def test_the_real_scheduler(make_control_plane, tmp_path, version):
    cluster = make_control_plane(version=version, without=("kube-controller-manager",))
    cases = [CASES[name][0] for name in expected(version)]
    # A scheduler that starts now knows all objects when it meets the first pod.
    cluster.stop_component("kube-scheduler")
    for case in cases:
        create(cluster, case)
    live = ("--kubeconfig", cluster.kubeconfig)
    ours = {
        case.name: simulated(case, *live, "-f", write(tmp_path / "pod.yaml", case.pod))
        for case in cases
    }
    for case in cases:
        cluster.api("POST", path_of(case.pod), case.pod)
    cluster.start_component("kube-scheduler")
    theirs = {
        case.name: wait_for(f"{case.name} is decided", lambda case=case: scheduled(cluster, case))
        for case in cases
    }
    assert theirs == expected(version)
    assert ours == theirs
    for name in (name for name, outcome in theirs.items() if outcome == PENDING):
        assert "is pending: " in dra("explain", f"{name}/new", *live).out


@pytest.mark.parametrize("version", REAL)
def test_the_real_controller_and_a_toleration_without_an_effect(make_control_plane, version):
    """Whether ``tolerationSeconds`` has a meaning without an effect, as ``dra lint`` says."""
    cluster = make_control_plane(version=version)
    tolerant, other = Case("tolerant"), Case("other")
    taint = {"key": "broken", "effect": "NoExecute"}
    toleration = {"key": "broken", "operator": "Exists", "tolerationSeconds": 3600}
    for case, wanted in ((tolerant, {"tolerations": [toleration]}), (other, {})):
        case.objects = [item for item in case.objects if item["kind"] != "ServiceAccount"]
        case.node({})
        case.wants(wanted)
        case.pod["spec"]["tolerations"] = [{"operator": "Exists"}]
        create(cluster, case)
        wait_for("the pod exists", lambda c=case: cluster.api("POST", path_of(c.pod), c.pod))
        wait_for("it has a node", lambda c=case: scheduled(cluster, c) == "a: d0")

    def is_evicted(case):
        return "deletionTimestamp" in cluster.api("GET", f"{path_of(case.pod)}/new")["metadata"]

    for case in (tolerant, other):
        rule = builders.taint_rule(case.name, {"driver": case.driver}, taint)
        cluster.api("POST", path_of(rule), rule)
    wait_for("the pod without a toleration is evicted", lambda: is_evicted(other))
    wait_for("the other is decided", lambda: is_evicted(tolerant) == (version == "1.37"))

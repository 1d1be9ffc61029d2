"""For a pod with several requests, ``dra`` says what keeps its devices from it."""

import pytest

from dra_core.allocation.explaining import obstacles
from dra_testing.objects import builders
from dra_testing.objects.builders import device_class, request, resource_slice
from dra_testing.objects.small_clusters import GPU, node, pod, pod_spec, running, template, workload
from dra_testing.programs import work
from dra_testing.programs.command_line import dra, write

NIC = "nic.example.com"
ROOT = "resource.kubernetes.io/pcieRoot"
SAME_ROOT = [{"matchAttribute": ROOT}]
DRAINED = "dragoman.internal/maintenance"


def on_roots(*roots):
    return [{"attributes": {ROOT: {"string": root}}} for root in roots]


def nics(node_name, *roots):
    devices = ({"name": f"nic-{n}", **device} for n, device in enumerate(on_roots(*roots)))
    return [resource_slice(node_name, *devices, driver=NIC), device_class(NIC, NIC)]


def rule(name, device, key="example.com/quarantined", effect="NoSchedule", pool="n1"):
    selector = {"driver": GPU, "pool": pool, "device": device}
    return builders.taint_rule(name, selector, builders.taint(key, effect))


def tainted(objects):
    """Taints the Node among the result of ``node``."""
    first, *others = objects
    return [first | {"spec": {"taints": [{"key": "team", "effect": "NoSchedule"}]}}, *others]


def incomplete_pool(*roots):
    """A second pool of GPUs on n1, which lacks one of its two slices."""
    devices = ({"name": f"extra-{n}", **device} for n, device in enumerate(on_roots(*roots)))
    extra = resource_slice("n1", *devices, count=2)
    extra["metadata"]["name"] = extra["spec"]["pool"]["name"] = "extra"
    return extra


def subrequests(name, *classes):
    options = [{"name": f"o{n}", "deviceClassName": item} for n, item in enumerate(classes)]
    return {"name": name, "firstAvailable": options}


def answer(tmp_path, objects, spec=None, command="explain", *flags):
    if command == "explain":
        file = write(tmp_path / "all.yaml", *objects, pod("p", spec))
        result = dra("explain", "ml/p", "-f", file, *flags)
        assert result.status == 0, result
    else:
        result = dra("simulate", "-f", write(tmp_path / "all.yaml", *objects, workload(spec)))
        assert result.status == 1, result
    return result


#: In each cluster, n1 has a free GPU on root a. Something keeps a GPU on root b from the pod.
REASONS = {
    "taint": (
        [*node("n1", *on_roots("a", "b")), rule("bad", "gpu-1")],
        "n1/gpu-1: untolerated taint example.com/quarantined:NoSchedule of DeviceTaintRule bad",
    ),
    "drain": (
        [*node("n1", *on_roots("a", "b")), rule("drain", "gpu-1", DRAINED, "NoExecute")],
        f"n1/gpu-1: untolerated taint {DRAINED}:NoExecute of DeviceTaintRule drain",
    ),
    "another pod": (
        [*node("n1", *on_roots("a", "b")), *running("other", "n1/gpu-1")],
        "n1/gpu-1: in use by pod ml/other",
    ),
    "node": (
        [*node("n1", *on_roots("a")), *tainted(node("n2", *on_roots("a", "b"))), *nics("n2", "b")],
        "the pod cannot run there: untolerated taint team:NoSchedule; on n2",
    ),
    "incomplete pool": (
        [*node("n1", *on_roots("a")), incomplete_pool("b")],
        f"extra/extra-0: pool extra of {GPU}: ",
    ),
}
TWO_CLAIMS = [{"name": name, "resourceClaimTemplateName": "gpu"} for name in ("one", "two")]
#: The claim template and the pod's spec.
PODS = {
    "two requests": (template(request("one"), request("two")), None),
    "two claims": (template(), pod_spec(resourceClaims=TWO_CLAIMS)),
    "subrequests": (template(subrequests("one", GPU, GPU), subrequests("two", GPU)), None),
    "a pair": (template(request("gpu"), request("nic", NIC), constraints=SAME_ROOT), None),
    "a pair with subrequests": (
        template(subrequests("gpu", GPU, GPU), request("nic", NIC), constraints=SAME_ROOT),
        None,
    ),
    "a request that fails alone": (template(request("gpu", count=2), request("nic", NIC)), None),
}


@pytest.mark.parametrize("command", ["explain", "simulate"])
@pytest.mark.parametrize("reason", REASONS)
@pytest.mark.parametrize("shape", PODS)
def test_the_reason_comes_before_any_suggestion(shape, reason, command, tmp_path):
    cluster, words = REASONS[reason]
    claim, spec = PODS[shape]
    if shape == "a request that fails alone":
        words = words.removeprefix("n1/gpu-1").removeprefix("extra/extra-0")
    out = answer(tmp_path, [*cluster, *nics("n1", "b"), claim], spec, command).out
    assert words in out.partition("would fit")[0]
    assert len(out.splitlines()) <= 7


@pytest.mark.parametrize("reason", REASONS)
@pytest.mark.parametrize("shape", ["a pair", "a pair with subrequests"])
def test_no_device_is_listed_if_the_constraint_can_never_be_met(shape, reason, tmp_path):
    cluster, words = REASONS[reason]
    elsewhere = [*nics("n1", "z"), *(nics("n2", "z") if reason == "node" else ())]
    out = answer(tmp_path, [*cluster, *elsewhere, PODS[shape][0]]).out
    assert "would fit without this constraint" in out
    assert words not in out
    assert "other devices" not in out


def test_a_pair_is_not_blamed_on_a_pod_if_a_second_pair_can_never_be_had(tmp_path):
    requests = [request("g0"), request("n0", NIC), request("g1"), request("n1", NIC)]
    pairs = [{"matchAttribute": ROOT, "requests": [f"g{n}", f"n{n}"]} for n in (0, 1)]
    cluster = [*node("n1", *on_roots("a", "x", "y")), *nics("n1", "a", "b")]
    busy = running("other", "n1/gpu-0")
    out = answer(tmp_path, [*cluster, *busy, template(*requests, constraints=pairs)]).out
    assert "would fit without these constraints" in out
    assert "ml/other" not in out


def test_only_the_pods_whose_devices_would_help_are_named(tmp_path):
    cluster = [*node("n1", *on_roots("a", "b", "c")), *nics("n1", "b")]
    busy = [*running("partner", "n1/gpu-1"), *running("bystander", "n1/gpu-2")]
    out = answer(tmp_path, [*cluster, *busy, PODS["a pair"][0]]).out
    assert "in use by pod ml/partner" in out
    assert "bystander" not in out


def test_no_busy_device_is_listed_if_no_node_has_enough_devices(tmp_path):
    claim = template(request("one"), request("two"), request("three"))
    out = answer(tmp_path, [*node("n1", 2), *running("other", "n1/gpu-1"), claim]).out
    assert "need 3 devices" in out
    assert "ml/other" not in out


def test_each_reason_that_is_in_the_way_is_named(tmp_path):
    claim = template(request("one"), request("two"), request("three"))
    cluster = [*node("n1", 3), *running("other", "n1/gpu-1"), rule("bad", "gpu-2")]
    first, *details = answer(tmp_path, [*cluster, claim]).rows
    assert "other devices are tainted or in use" in first
    assert details[0].startswith(f"{GPU}/n1/gpu-2: untolerated taint")
    assert details[1] == f"{GPU}/n1/gpu-1: in use by pod ml/other"


def test_a_taint_is_not_followed_by_the_advice_to_run_doctor(tmp_path):
    claim, _ = PODS["two requests"]
    assert "dra doctor" not in answer(tmp_path, [*REASONS["taint"][0], claim]).out
    # A cluster with a broken node looks like a full one.
    assert "dra doctor" in answer(tmp_path, [*REASONS["another pod"][0], claim]).out
    # The node that the pod may use can have lost a device, whatever other nodes have.
    assert "dra doctor" in answer(tmp_path, [*REASONS["node"][0], claim]).out


def test_a_pool_is_named_if_the_devices_may_be_in_its_missing_slice(tmp_path):
    claim = template(request("one"), request("two"), request("three"))
    out = answer(tmp_path, [*node("n1", 1), incomplete_pool("b"), claim]).out
    assert "other devices are in an incomplete pool" in out


def test_a_share_that_leaves_room_for_only_one_request_is_named(tmp_path):
    shared = {"allowMultipleAllocations": True, "capacity": {"memory": {"value": "80Gi"}}}
    other_claim, other_pod = running("other", "n1/gpu-0")
    share = {"shareID": "00000000-0000-4000-8000-000000000001"}
    share["consumedCapacity"] = {"memory": "40Gi"}
    other_claim["status"]["allocation"]["devices"]["results"][0] |= share
    capacity = {"requests": {"memory": "30Gi"}}
    claim = template(request("one", capacity=capacity), request("two", capacity=capacity))
    out = answer(tmp_path, [*node("n1", shared), other_claim, other_pod, claim]).out
    assert "n1/gpu-0: too little capacity left for all requests; used by pod ml/other" in out


def test_a_partition_that_leaves_room_for_only_one_request_is_named(tmp_path):
    half = {"consumesCounters": [{"counterSet": "card", "counters": {"units": {"value": "1"}}}]}
    the_node, devices, gpu_class = node("n1", half, half, half)
    counters = resource_slice("n1", count=2)
    counters["metadata"]["name"] = "counters"
    counters["spec"]["sharedCounters"] = [{"name": "card", "counters": {"units": {"value": "2"}}}]
    devices["spec"]["pool"]["resourceSliceCount"] = 2
    cluster = [the_node, devices, counters, gpu_class, *running("other", "n1/gpu-0")]
    out = answer(tmp_path, [*cluster, PODS["two requests"][0]]).out
    assert "pod ml/other" in out.partition("would fit")[0]


def test_an_extended_resource_counts_as_a_request(tmp_path):
    cluster, words = REASONS["taint"]
    resources = {"limits": {f"deviceclass.resource.kubernetes.io/{GPU}": "1"}}
    assert words in answer(tmp_path, [*cluster, template()], pod_spec(resources=resources)).out


def test_json_has_the_reasons_as_for_a_single_request(tmp_path):
    objects = [*REASONS["taint"][0], PODS["two requests"][0]]
    details = answer(tmp_path, objects, None, "explain", "-o", "json").json()["details"]
    (combination,) = (item for item in details if item["code"] == "combination")
    taint, change = combination["details"]
    assert (taint["code"], change["code"]) == ("taint", "change")
    assert taint["facts"]["examples"] == [f"{GPU}/n1/gpu-1"]
    assert taint["facts"]["reasons"][0]["rule"] == "bad"


def full_nodes(count):
    """Each node has one free GPU, and one in use."""
    names = [f"full-{number}" for number in range(count)]
    return [item for name in names for item in (*node(name, 2), *running(name, f"{name}/gpu-1"))]


def test_one_drained_node_is_not_lost_among_full_ones(tmp_path):
    drained = [*node("last", 2), rule("drain", "gpu-1", DRAINED, "NoExecute", pool="last")]
    result = answer(tmp_path, [*full_nodes(20), *drained, PODS["two requests"][0]])
    assert "last/gpu-1: untolerated taint" in result.out
    assert len(result.rows) <= 5


def test_the_search_for_reasons_is_a_small_part_of_the_work(tmp_path, monkeypatch):
    objects = [*full_nodes(30), template(request("one"), request("two"), request("three"))]
    answer(tmp_path, objects)
    with_reasons = work.steps(lambda: answer(tmp_path, objects))
    monkeypatch.setattr(obstacles, "find", lambda *_: [])
    assert with_reasons < 1.25 * work.steps(lambda: answer(tmp_path, objects))


def test_eight_pairs_on_a_busy_node_stay_within_the_limit_of_the_search(tmp_path):
    roots = "abcdefgh"
    requests = [r for n in roots for r in (request(f"gpu-{n}"), request(f"nic-{n}", NIC))]
    pairs = [{"matchAttribute": ROOT, "requests": [f"gpu-{n}", f"nic-{n}"]} for n in roots]
    busy = [item for n in range(7) for item in running(f"other-{n}", f"n1/gpu-{n}")]
    cluster = [*node("n1", *on_roots(*roots)), *nics("n1", *roots), *busy]
    out = answer(tmp_path, [*cluster, template(*requests, constraints=pairs)]).out
    assert "in use by pod ml/other-0, pod ml/other-1, pod ml/other-2 and 4 more" in out

"""Why a device is not allocated: one case for each rule, and how far a pod has come."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dra_cli.inputs.cluster import Subject, find, read_files
from dra_core.allocation.reasons import Code, Finding
from dra_core.cluster.snapshot import ClusterSnapshot
from dra_core.pending.progress import explain_claim, explain_pod
from dra_service.kube import snapshots
from dra_testing.objects import builders

DRIVER = "gpu.example.com"
V1 = "resource.k8s.io/v1"
BAD = {"key": "bad", "value": "ecc", "effect": "NoSchedule"}
ATTRIBUTES = f'device.attributes["{DRIVER}"]'


def device_class(name: str = "gpu", expression: str = f'device.driver == "{DRIVER}"') -> Any:
    return builders.class_selecting(name, expression)


def resource_slice(*devices: Any, node: str = "node-1", name: str = "", **pool: Any) -> Any:
    return builders.resource_slice(node, *devices, name=name or f"{node}-slice", **pool)


def resource_claim(name: str, *requests: Any, device: str = "", **more: Any) -> Any:
    """A claim with a request for each entry; ``device`` of node-1 is allocated to it."""
    listed = [{"name": f"r{i}", "exactly": item} for i, item in enumerate(requests)]
    found: Any = {"apiVersion": V1, "kind": "ResourceClaim", "metadata": {"name": name}}
    found["spec"] = {"devices": {"requests": listed, **more.pop("devices", {})}}
    if device:
        result = builders.result(DRIVER, "node-1", device, "r0") | more
        found["status"] = builders.allocated(result)
    return found


def wanted(**exactly: Any) -> Any:
    return {"deviceClassName": "gpu", **exactly}


def selecting(expression: str) -> Any:
    return wanted(selectors=[{"cel": {"expression": expression}}])


def memory(amount: str) -> Any:
    return wanted(capacity={"requests": {"memory": amount}})


def explain(claim: Any, *objects: Any) -> Finding:
    cluster = ClusterSnapshot(whole=True)
    cluster.add([device_class(), *objects, claim])
    return explain_claim(claim, cluster)


def texts(finding: Finding) -> Iterator[str]:
    yield finding.text
    for detail in finding.details:
        yield from texts(detail)


A100 = {"model": {"string": "A100"}}
SMALL = {"memory": {"value": "40Gi"}}
CARD = {"counterSet": "card", "counters": {"memory": {"value": "4Gi"}}}
SHARED = {"name": "a", "allowMultipleAllocations": True, "capacity": SMALL}
LIMITED = {"value": "8", "requestPolicy": {"default": "1", "validValues": ["1", "4"]}}
STEPS = {"value": "10", "requestPolicy": {"default": "4", "validRange": {"min": "4", "step": "4"}}}
TENTH = {"min": "100m", "step": "100m", "max": "800m"}
TENTHS = {"value": "800m", "requestPolicy": {"default": "100m", "validRange": TENTH}}

FAILS = "the selector of the request fails, so the claim gets no device at all"
UNKNOWN_SET = "invalid: device 'a' consumes counter set 'card', which the pool does not have"

#: The request, the device, the code, the text, and the change that would help.
CASES: dict[str, tuple[Any, Any, Code, str, str]] = {
    "attribute": (
        selecting(f'device.driver != "x" && {ATTRIBUTES}.model == "H100"'),
        {"name": "a", "attributes": A100},
        Code.SELECTOR,
        f'{ATTRIBUTES}.model == "H100" is false; found model "A100"',
        'with "A100" instead of "H100"',
    ),
    "optional attribute that is missing": (
        selecting(f'{ATTRIBUTES}.?model.orValue("") == "H100"'),
        {"name": "a"},
        Code.SELECTOR,
        f'{ATTRIBUTES}.?model.orValue("") == "H100" is false; found no model',
        "without this condition",
    ),
    "misspelt attribute": (
        selecting(f'{ATTRIBUTES}.modle == "A100"'),
        {"name": "a", "attributes": A100},
        Code.SELECTOR_ERROR,
        f"{FAILS}: no such key: modle; did you mean model?",
        "with model instead of modle",
    ),
    "misspelt domain": (
        selecting('device.attributes["gpu.exmaple.com"].model == "A100"'),
        {"name": "a", "attributes": A100},
        Code.SELECTOR_ERROR,
        f"{FAILS}: no such key: model; did you mean {ATTRIBUTES}.model?",
        "with gpu.example.com instead of gpu.exmaple.com",
    ),
    "version compared with text": (
        selecting(f"{ATTRIBUTES}.driver == '1.2.3'"),
        {"name": "a", "attributes": {"driver": {"version": "1.2.3"}}},
        Code.SELECTOR_ERROR,
        f"{FAILS}: no such overload; driver is a version, compare it with semver(…)",
        "with semver('1.2.3') instead of '1.2.3'",
    ),
    "total capacity": (
        memory("80Gi"),
        {"name": "a", "capacity": SMALL},
        Code.CAPACITY_TOTAL,
        "memory 40Gi, requested 80Gi",
        "with memory: 40Gi",
    ),
    "unknown capacity": (
        wanted(capacity={"requests": {"memroy": "1Gi"}}),
        {"name": "a", "capacity": SMALL},
        Code.CAPACITY_MISSING,
        "no capacity memroy; did you mean memory?",
        "with memory instead of memroy",
    ),
    "more than a policy allows": (
        wanted(capacity={"requests": {"cores": "5"}}),
        {"name": "a", "allowMultipleAllocations": True, "capacity": {"cores": LIMITED}},
        Code.CAPACITY_POLICY,
        "cores: at most 4 can be requested, requested 5",
        "with cores: 4",
    ),
    "more than there is after rounding": (
        wanted(capacity={"requests": {"cores": "9"}}),
        {"name": "a", "allowMultipleAllocations": True, "capacity": {"cores": STEPS}},
        Code.CAPACITY_TOTAL,
        "cores 10, requested 9 (rounded up to 12)",
        "with cores: 8",
    ),
    "a fraction of a step": (
        wanted(capacity={"requests": {"cores": "300m"}}),
        {"name": "a", "allowMultipleAllocations": True, "capacity": {"cores": TENTHS}},
        Code.FEATURE_GATE,
        "cores: 300m needs the feature gate DRAFractionalCapacityRange, which is off",
        "",
    ),
    "taint": (
        wanted(tolerations=[{"key": "bad", "value": "other"}]),
        {"name": "a", "taints": [BAD]},
        Code.TAINT,
        "untolerated taint bad=ecc:NoSchedule",
        "",
    ),
    "taint that is no fault": (
        wanted(),
        {"name": "a", "taints": [{"key": "team", "effect": "NoSchedule"}]},
        Code.TAINT,
        "untolerated taint team:NoSchedule",
        "with the toleration {key: team, operator: Exists, effect: NoSchedule} in the request",
    ),
    "counter set that does not exist": (
        wanted(),
        {"name": "a", "consumesCounters": [CARD]},
        Code.POOL_INVALID,
        f"pool node-1 of {DRIVER}: {UNKNOWN_SET}",
        "",
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_a_device_is_refused_with_its_reason(case: str) -> None:
    exactly, device, code, text, change = CASES[case]
    (request,) = explain(resource_claim("c", exactly), resource_slice(device)).details
    assert request.code is Code.NO_DEVICE_FITS
    (reason,) = request.details
    assert (reason.code, reason.text) == (code, f"1 of 1: {text}")
    assert [detail.text for detail in reason.details] == (
        [f"would fit {change} (tried)"] if change else []
    )


def test_a_used_device_with_a_step_of_zero_is_explained() -> None:
    """The API server rejects such a slice, but a file can contain it."""
    policy = {"default": "6", "validRange": {"min": "2", "step": "0"}}
    cores = {"value": "10", "requestPolicy": policy}
    device = {"name": "a", "allowMultipleAllocations": True, "capacity": {"cores": cores}}
    other = resource_claim(
        "other", wanted(), device="a", shareID="1", consumedCapacity={"cores": "6"}
    )
    (request,) = explain(resource_claim("c", wanted()), resource_slice(device), other).details
    (reason,) = request.details
    assert reason.code is Code.CAPACITY_LEFT
    assert "cores: 4 of 10 left, requested 6 by default" in reason.text


def test_devices_in_use_are_grouped_with_their_claims() -> None:
    names = ["a", "b", "c", "d", "e"]
    used = [resource_claim(f"by-{name}", device=name) for name in names]
    used[0]["status"]["reservedFor"] = [{"resource": "pods", "name": "train", "uid": "1"}]
    devices = ({"name": name} for name in names)
    (request,) = explain(resource_claim("c", wanted()), resource_slice(*devices), *used).details
    (reason,) = request.details
    assert reason.text == (
        "5 of 5: in use by pod default/train, claim default/by-b (no pods), "
        "claim default/by-c (no pods) and 2 more"
    )
    (admin,) = explain(
        resource_claim("c", wanted(adminAccess=True)), resource_slice({"name": "a"}), used[0]
    ).details
    assert admin.text == "node node-1 has devices for all requests"


def test_a_deletion_affects_only_objects_of_its_kind() -> None:
    cluster, claim = ClusterSnapshot(whole=True), resource_claim("c", device="a")
    cluster.add([device_class(), resource_slice({"name": "a"}), claim])
    cluster.change("DELETED", {"kind": "Pod", "metadata": claim["metadata"]})
    cluster.change("DELETED", device_class())
    assert (len(cluster.devices.allocated()), cluster.classes) == (1, {})


def test_a_snapshot_without_nodes_knows_those_that_still_have_slices() -> None:
    cluster = ClusterSnapshot(whole=True)
    first, second, other = resource_slice(), resource_slice(name="b"), resource_slice(node="node-2")
    cluster.add([first, second, other])
    cluster.change("DELETED", first)
    cluster.change("DELETED", other)
    assert [node["metadata"]["name"] for node in cluster.nodes()] == ["node-1"]


def test_a_shared_device_tells_how_much_of_its_capacity_is_left() -> None:
    consumed = {"shareID": "1", "consumedCapacity": {"memory": "30Gi"}}
    user = resource_claim("user", device="a", **consumed)
    (request,) = explain(resource_claim("c", memory("20Gi")), resource_slice(SHARED), user).details
    assert list(texts(request))[1:] == [
        "1 of 1: memory: 10Gi of 40Gi left, requested 20Gi; used by claim default/user (no pods)",
        "would fit with memory: 10Gi (tried)",
    ]
    user = resource_claim("user", device="a", **consumed | {"consumedCapacity": {"memory": "40Gi"}})
    every = resource_claim("c", wanted(allocationMode="All"))
    (request,) = explain(every, resource_slice(SHARED, {"name": "b"}), user).details
    assert "all devices are requested, but only 1 of 2 fit;" in request.text


def test_a_partition_tells_which_shared_counter_is_consumed() -> None:
    parts = ({"name": name, "consumesCounters": [CARD]} for name in ("a", "b"))
    partitions = resource_slice(*parts, count=2)
    counters = resource_slice(name="counters", count=2)
    card = {"name": "card", "counters": {"memory": {"value": "6Gi"}}}
    counters["spec"] |= {"sharedCounters": [card]}
    user = resource_claim("user", device="a")
    (request,) = explain(resource_claim("c", wanted()), partitions, counters, user).details
    short = "needs 4Gi of the shared counter memory, 2Gi left; used by claim default/user (no pods)"
    assert [detail.text for detail in request.details] == [
        "1 of 2: in use by claim default/user (no pods)",
        f"1 of 2: {short}",
    ]


def test_pools_that_are_incomplete_or_have_a_newer_generation() -> None:
    half = resource_slice({"name": "a"}, count=2)
    (request,) = explain(resource_claim("c", wanted()), half).details
    assert request.details[0].code is Code.POOL_INCOMPLETE
    assert "pool node-1 of gpu.example.com: incomplete: 1 of 2 slices" in request.details[0].text
    newer = resource_slice(name="newer", generation=2)
    (request,) = explain(
        resource_claim("c", wanted()), resource_slice({"name": "a"}), newer
    ).details
    assert request.details[0].text == (
        "1 of 1: only in an older generation of pool node-1 (1; the newest is 2)"
    )


def test_counts_that_no_node_can_satisfy() -> None:
    two = [resource_slice({"name": "a"}, node=node) for node in ("node-1", "node-2")]
    (request,) = explain(resource_claim("c", wanted(count=2)), *two).details
    assert list(texts(request)) == [
        (
            "request r0 of claim c (2 devices of class gpu): 2 of 2 devices fit, at most 1 on one "
            "node: 2 are free, but no node has 2"
            "; if you expect more devices, run dra doctor"
        ),
        "would fit with count: 1 (tried)",
    ]
    every = resource_claim("c", wanted(allocationMode="All"))
    both = resource_slice({"name": "a"}, {"name": "b"})
    (request,) = explain(every, both, resource_claim("user", device="a")).details
    assert "all devices are requested, but only 1 of 2 fit;" in request.text
    assert list(texts(request))[1:] == [
        "would fit with allocationMode: ExactCount and count: 1 (tried)",
        "1 of 2: in use by claim default/user (no pods)",
    ]


def test_partitions_without_a_common_compatibility_group() -> None:
    parts = (
        {"name": name, "consumesCounters": [{**CARD, "compatibilityGroups": [f"layout-{name}"]}]}
        for name in ("a", "b")
    )
    card = {"name": "card", "counters": {"memory": {"value": "40Gi"}}}
    counters = resource_slice(name="counters", count=2)
    counters["spec"]["sharedCounters"] = [card]
    user = resource_claim("user", device="a")
    devices = resource_slice(*parts, count=2)
    (request,) = explain(resource_claim("c", wanted()), counters, devices, user).details
    assert Code.COMPATIBILITY_GROUPS in [reason.code for reason in request.details]
    assert (
        "1 of 2: shares no compatibility group with other devices of counter set card, used by "
        "claim default/user (no pods)"
    ) in [reason.text for reason in request.details]


def test_a_feature_gate_of_the_scheduler_that_is_off() -> None:
    derived = [{"name": f"{DRIVER}/group", "expression": f"{ATTRIBUTES}.model"}]
    claim = resource_claim("c", wanted(), wanted(derivedAttributes=derived))
    off = frozenset({"DRADeviceBindingConditions", "DRADerivedAttributes"})
    cluster = ClusterSnapshot(whole=True, gates_off=off)
    device = {"name": "a", "bindingConditions": ["Attached"], "bindingFailureConditions": ["No"]}
    cluster.add([device_class(), resource_slice(device), claim])
    device_needs, request_needs = explain_claim(claim, cluster).details
    assert device_needs.details[0].code is Code.FEATURE_GATE
    assert "gate DRADeviceBindingConditions, which is off" in device_needs.details[0].text
    assert request_needs.code is Code.INVALID_REQUEST
    assert "gate DRADerivedAttributes, which is off" in request_needs.text


@pytest.mark.parametrize(
    ("counts", "devices", "text"),
    [
        ([10, 10], 16, "no node has enough devices for all of them together"),
        ([1] * 9, 8, "no node has enough devices for all of them together"),
        ([8] * 5, 128, "claim c requests 40 devices, but a claim can have at most 32"),
    ],
)
def test_too_many_devices_together_need_no_search(
    counts: list[int], devices: int, text: str
) -> None:
    claim = resource_claim("c", *(wanted(count=count) for count in counts))
    found = explain(claim, resource_slice(*({"name": f"d{i}"} for i in range(devices))))
    assert found.details[-1].code is Code.COMBINATION
    assert text in found.details[-1].text


def test_different_values_are_counted() -> None:
    """Of eighty devices any eight have different values, nine do not."""
    devices = ({"name": f"d{i}", "attributes": {"port": {"int": i % 8}}} for i in range(80))
    different = {"constraints": [{"distinctAttribute": f"{DRIVER}/port"}]}
    claim = resource_claim("c", wanted(count=9), devices=different)
    _, together, slow = explain(claim, resource_slice(*devices)).details
    assert "have at most 8 values, 9 are needed;" in together.details[0].text
    assert together.details[0].details[0].text == "would fit with count: 8 (tried)"
    assert slow.code is Code.SLOW_SEARCH


def test_devices_that_the_scheduler_would_not_find_in_time() -> None:
    """The counter is enough for the nine last devices, which its search does not reach."""

    def using(amount: int) -> Any:
        return [{"counterSet": "s", "counters": {"n": {"value": str(amount)}}}]

    devices = [{"name": f"d{i}", "consumesCounters": using(2 if i < 50 else 1)} for i in range(59)]
    counters = resource_slice(name="counters", count=2)
    counters["spec"]["sharedCounters"] = [{"name": "s", "counters": {"n": {"value": "9"}}}]
    claim = resource_claim("c", wanted(count=9))
    fits, slow = explain(claim, counters, resource_slice(*devices, count=2)).details
    assert (fits.code, slow.code) == (Code.FITS, Code.SLOW_SEARCH)
    assert 'likely to report "timed out trying to allocate devices"' in slow.text


def test_a_change_that_does_not_help_is_not_suggested() -> None:
    """Of the two devices that the request needs, one is too small and the other is in use."""
    devices = resource_slice({"name": "a", "capacity": SMALL}, {"name": "b", "capacity": SMALL})
    claim = resource_claim("c", {**memory("80Gi"), "count": 2})
    (request,) = explain(claim, devices, resource_claim("user", device="b")).details
    assert Code.CHANGE not in {part.code for reason in request.details for part in reason.details}


def test_alternatives_are_explained_one_by_one() -> None:
    claim = resource_claim("c")
    options = [{"name": "large", **memory("80Gi")}, {"name": "medium", **memory("60Gi")}]
    claim["spec"]["devices"]["requests"] = [{"name": "r", "firstAvailable": options}]
    device = {"name": "a", "capacity": SMALL}
    (request,) = explain(claim, resource_slice(device)).details
    assert request.text == "request r of claim c: none of 2 alternatives fits"
    assert [part.facts["request"] for part in request.details] == ["r/large", "r/medium"]
    options.append({"name": "small", **memory("20Gi")})
    (together,) = explain(claim, resource_slice(device)).details
    assert together.code is Code.FITS


def test_a_selector_that_fails_on_a_device_that_the_search_reaches_needs_a_check() -> None:
    devices = ({"name": "b"}, {"name": "a", "attributes": A100})
    claim = resource_claim("c", selecting(f'{ATTRIBUTES}.model == "A100"'))
    (request,) = explain(claim, resource_slice(*devices)).details
    assert request.code is Code.SELECTOR_ERROR
    assert request.text.endswith(
        "1 of 2 devices fits, but selector errors on other devices abort the allocation"
    )
    assert list(texts(request))[1:] == [
        f"1 of 2: {FAILS}: no such key: model; other devices have this field",
        f"would fit with has({ATTRIBUTES}.model) && before the selector (tried)",
    ]
    (request,) = explain(claim, resource_slice(*reversed(devices))).details
    assert request.code is Code.FITS


def test_a_constraint_that_excludes_the_combination() -> None:
    devices = ({"name": n, "attributes": {"numa": {"int": i}}} for i, n in enumerate("ab"))
    same = {"constraints": [{"matchAttribute": f"{DRIVER}/numa"}]}
    claim = resource_claim("c", wanted(), wanted(), devices=same)
    *requests, together = explain(claim, resource_slice(*devices)).details
    assert [request.code for request in requests] == [Code.FITS, Code.FITS]
    assert list(texts(together)) == [
        "devices match, but no node has enough devices that satisfy the constraints",
        (
            f"matchAttribute {DRIVER}/numa needs equal values; devices for r0 have 0, 1; "
            "devices for r1 have 0, 1; no two free devices of a node share a value"
            "; if you expect more devices, run dra doctor"
        ),
        "would fit without request r1 (tried)",
        "would fit without this constraint (tried)",
    ]


def test_a_derived_attribute_that_fails_ends_the_search() -> None:
    derived = {"name": f"{DRIVER}/group", "expression": f"{ATTRIBUTES}.gone"}
    same = {"constraints": [{"matchAttribute": f"{DRIVER}/group"}]}
    claim = resource_claim("c", wanted(derivedAttributes=[derived]), devices=same)
    _, together = explain(claim, resource_slice({"name": "a"})).details
    assert together.code is Code.SELECTOR_ERROR
    assert "no such key: gone" in together.text
    assert together.details[0].details[0].text == "would fit without this constraint (tried)"


def test_a_change_is_tried_where_devices_are_free() -> None:
    """Many nodes come first of which the devices are in use."""
    nodes = [f"node-{number}" for number in range(10, 25)]
    slices = [resource_slice({"name": "a", "attributes": A100}, node=node) for node in nodes]
    used = [resource_claim(f"by-{node}", device="a", pool=node) for node in nodes[:-1]]
    claim = resource_claim("c", selecting(f'{ATTRIBUTES}.model == "H100"'))
    (request,) = explain(claim, *slices, *used).details
    assert list(texts(request))[2:] == ['would fit with "A100" instead of "H100" (tried)']


def test_classes_that_do_not_exist_or_select_nothing() -> None:
    (request,) = explain(resource_claim("c", wanted(deviceClassName="gpus"))).details
    assert request.text == (
        "request r0 of claim c: DeviceClass gpus does not exist; did you mean gpu?"
    )
    (request,) = explain(resource_claim("c", wanted())).details
    assert request.code is Code.NO_DEVICES
    assert "there are no ResourceSlices; is a DRA driver running" in request.text
    nic = device_class("nic", 'device.driver == "nic.example.com"')
    claim = resource_claim("c", wanted(deviceClassName="nic"))
    (request,) = explain(claim, nic, resource_slice({"name": "a"})).details
    assert request.text.endswith(
        'no device belongs to the class: its selector device.driver == "nic.example.com" is false; '
        "is that driver running? Only gpu.example.com publishes devices"
    )
    large = device_class("nic", f'device.driver == "{DRIVER}" && has({ATTRIBUTES}.port)')
    (request,) = explain(claim, large, resource_slice({"name": "a"})).details
    assert request.text.endswith(f"its selector has({ATTRIBUTES}.port) is false (found no port)")


def test_if_the_selected_devices_are_in_use_the_advice_is_to_wait() -> None:
    user = resource_claim("user", wanted(), device="a")
    (request,) = explain(resource_claim("c", wanted()), user, resource_slice({"name": "a"})).details
    assert list(texts(request))[2:] == [
        (
            "first run dra doctor to check for lost devices and stopped drivers; if there are "
            "none, wait, or scale down or delete a workload that uses such a device"
        )
    ]
    two = resource_claim("c", wanted(count=2))
    (request,) = explain(two, user, resource_slice({"name": "a"})).details
    assert not list(texts(request))[2:]


# -- pods ------------------------------------------------------------------------------------------
def node(name: str = "node-1", **spec: Any) -> Any:
    status = {"allocatable": {"cpu": "4", "pods": "10"}}
    metadata = {"name": name, "labels": {"zone": name[-1]}}
    return {"kind": "Node", "metadata": metadata, "spec": spec, "status": status}


def pod(*claims: Any, status: Any = None, **spec: Any) -> Any:
    body = {"containers": [{"name": "main"}], "resourceClaims": list(claims), **spec}
    return {"kind": "Pod", "metadata": {"name": "p"}, "spec": body, "status": status or {}}


def limited(resource: str) -> Any:
    return {"name": "main", "resources": {"limits": {resource: "1"}}}


MINE = {"name": "gpu", "resourceClaimName": "mine"}
FROM_TEMPLATE = {"name": "gpu", "resourceClaimTemplateName": "one"}
FREE = [node(), resource_slice({"name": "a"})]
EVICTED = {"type": "DisruptionTarget", "status": "True", "message": "Device is tainted"}
TOLD = {"type": "PodScheduled", "status": "False", "message": "0/1 nodes: Insufficient cpu"}
TEMPLATE = {"apiVersion": V1, "kind": "ResourceClaimTemplate", "metadata": {"name": "one"}}


def event(reason: str, message: str, time: str = "") -> Any:
    involved = {"name": "p"}
    metadata = {"name": reason}
    return {
        "kind": "Event",
        "metadata": metadata,
        "involvedObject": involved,
        "reason": reason,
        "message": message,
        "lastTimestamp": time,
    }


def with_metadata(item: Any, **metadata: Any) -> Any:
    return {**item, "metadata": {**item["metadata"], **metadata}}


def on_node_1(claim: Any) -> Any:
    here = {"key": "metadata.name", "operator": "In", "values": ["node-1"]}
    selector = {"nodeSelectorTerms": [{"matchFields": [here]}]}
    claim["status"]["allocation"]["nodeSelector"] = selector
    return claim


ELSEWHERE = on_node_1(resource_claim("mine", wanted(), device="a"))
FULL = resource_claim("mine", wanted(), device="a")
FULL["status"]["reservedFor"] = [
    {"resource": "pods", "name": f"p{i}", "uid": str(i)} for i in range(256)
]


#: The pod, the objects of the cluster, and the code and text of the deepest reason.
PODS: dict[str, tuple[Any, list[Any], Code, str]] = {
    "no claims": (pod(status={"conditions": [TOLD]}), FREE, Code.NO_CLAIMS, "Insufficient cpu"),
    "missing claim": (pod(MINE), FREE, Code.CLAIM_MISSING, "mine does not exist in namespace"),
    "missing template": (pod(FROM_TEMPLATE), FREE, Code.TEMPLATE_MISSING, "one does not exist"),
    "no claim from the template yet": (
        pod(FROM_TEMPLATE),
        [*FREE, TEMPLATE],
        Code.CLAIM_NOT_CREATED,
        "is kube-controller-manager running?",
    ),
    "refused claim": (
        pod(FROM_TEMPLATE),
        [*FREE, TEMPLATE, event("FailedResourceClaimCreation", "exceeded quota")],
        Code.CLAIM_NOT_CREATED,
        "exceeded quota",
    ),
    "other reasons of the scheduler": (
        pod(MINE, status={"conditions": [TOLD]}),
        [*FREE, resource_claim("mine", wanted())],
        Code.SCHEDULER,
        "devices do not block scheduling; the scheduler says: 0/1 nodes: Insufficient cpu",
    ),
    "no node": (
        pod(MINE, nodeSelector={"zone": "9"}),
        [*FREE, resource_claim("mine", wanted())],
        Code.NODE,
        "no node has the label zone: 9; existing values: 1",
    ),
    "claim that is being deleted": (
        pod(MINE),
        [*FREE, with_metadata(resource_claim("mine", wanted()), deletionTimestamp="now")],
        Code.CLAIM_DELETED,
        "claim mine is being deleted; the pod needs a new one",
    ),
    "claim of too many pods": (
        pod(MINE),
        [*FREE, FULL],
        Code.CLAIM_FULL,
        "claim mine is in use by 256 pods, the limit",
    ),
    "claim on another node": (
        pod(MINE, nodeSelector={"zone": "2"}),
        [*FREE, node("node-2"), ELSEWHERE],
        Code.OTHER_NODES,
        "on a node where the pod cannot run (node-1: not selected by the pod's nodeSelector)",
    ),
    "deleted": (
        with_metadata(pod(), deletionTimestamp="now"),
        FREE,
        Code.POD_DELETED,
        "pod default/p is being deleted",
    ),
    "gated": (pod(schedulingGates=[{"name": "queue"}]), FREE, Code.POD_GATED, "gates: queue"),
    "failed on the node": (
        pod(nodeName="node-1", status={"phase": "Pending"}),
        [*FREE, event("FailedPrepareDynamicResources", "no such device")],
        Code.PREPARE_FAILED,
        "its devices are not prepared: no such device",
    ),
    "nodeName with a missing claim": (
        pod(MINE, nodeName="node-1"),
        [*FREE, event("FailedPrepareDynamicResources", "not found")],
        Code.CLAIM_MISSING,
        "mine does not exist in namespace",
    ),
    "nodeName with a claim on another node": (
        pod(MINE, nodeName="node-2"),
        [*FREE, node("node-2"), ELSEWHERE],
        Code.OTHER_NODES,
        "claim mine is allocated on another node; remove nodeName",
    ),
    "a resource that a device plugin may have": (
        pod(nodeName="node-1", containers=[limited("deviceclass.resource.kubernetes.io/gpu")]),
        FREE,
        Code.POD_STARTING,
        "is starting on node-1",
    ),
    "a resource without a class": (
        pod(containers=[limited("example.com/gpus")]),
        [*FREE, {**device_class("backing"), "spec": {"extendedResourceName": "example.com/gpu"}}],
        Code.CLASS_MISSING,
        "example.com/gpus, and no device plugin offers it; did you mean example.com/gpu?",
    ),
    "another scheduler": (
        pod(schedulerName="volcano"),
        FREE,
        Code.NO_CLAIMS,
        "scheduler volcano has not reported a reason",
    ),
    "no driver on the node": (
        pod(MINE, nodeName="node-1", status={"phase": "Pending"}),
        [
            resource_claim(MINE["resourceClaimName"], device="a"),
            event("FailedPrepareDynamicResources", f"DRA driver {DRIVER} is not registered"),
        ],
        Code.DRIVER_MISSING,
        f"driver {DRIVER} does not run on node-1; if it stays so, ask an administrator",
    ),
    "a driver that has crashed": (
        pod(MINE, nodeName="node-1", status={"phase": "Pending"}),
        [
            resource_claim(MINE["resourceClaimName"], device="a"),
            event(
                "FailedPrepareDynamicResources",
                "rpc error: code = Unavailable desc = connection error: desc = transport: Error "
                f"while dialing: dial unix /var/lib/kubelet/plugins/{DRIVER}/dra.sock: connect: "
                "connection refused",
            ),
        ],
        Code.DRIVER_MISSING,
        f"driver {DRIVER} does not run on node-1",
    ),
    "prepared at last": (
        pod(nodeName="node-1", status={"phase": "Pending"}),
        [
            *FREE,
            event("FailedPrepareDynamicResources", "no driver", "2026-01-01T00:00:01Z"),
            event("Failed", "cannot pull the image", "2026-01-01T00:00:02Z"),
        ],
        Code.POD_STARTING,
        "is starting on node-1; last Event: Failed: cannot pull the image",
    ),
    "scheduled after a failure": (
        pod(nodeName="node-1", status={"phase": "Pending"}),
        [*FREE, event("FailedScheduling", "0/3 nodes are available")],
        Code.POD_STARTING,
        "pod default/p is starting on node-1",
    ),
    "running": (
        pod(
            MINE,
            containers=[{"name": "main", "resources": {"claims": [{"name": "gpu"}]}}],
            nodeName="node-1",
            status={"phase": "Running"},
        ),
        [*FREE, resource_claim("mine", wanted(), device="a")],
        Code.ALLOCATED,
        "claim mine: r0 gpu.example.com/node-1/a",
    ),
    "ended": (pod(status={"phase": "Failed"}), FREE, Code.POD_FINISHED, "has ended (Failed)"),
    "extended resource": (
        pod(containers=[{"name": "m", "resources": {"limits": {"example.com/gpu": "2"}}}]),
        [
            *FREE,
            {
                **device_class("backing"),
                "spec": {**device_class()["spec"], "extendedResourceName": "example.com/gpu"},
            },
        ],
        Code.CHANGE,
        "would fit with example.com/gpu: 1",
    ),
}


@pytest.mark.parametrize("case", PODS)
def test_how_far_a_pod_has_come(case: str) -> None:
    subject, objects, code, text = PODS[case]
    cluster = ClusterSnapshot(whole=True)
    cluster.add([device_class(), *objects, subject])
    found = explain_pod(subject, cluster)
    while details := [detail for detail in found.details if detail.code is not Code.ADVICE]:
        found = details[-1]
    assert found.code is code
    assert text in found.text


def test_a_second_claim_needs_devices_on_the_node_of_the_first() -> None:
    claim = on_node_1(resource_claim("mine", wanted(), device="a"))
    cluster = ClusterSnapshot(whole=True)
    other = [node("node-2"), resource_slice({"name": "b"}, node="node-2")]
    cluster.add([*FREE, *other, device_class(), claim, resource_claim("second", wanted())])
    second = {"name": "second", "resourceClaimName": "second"}
    (found,) = explain_pod(pod(MINE, second), cluster).details
    assert [reason.text for reason in found.details] == [
        "1 of 2: in use by claim default/mine (no pods)",
        "1 of 2: the pod cannot run there: claim mine is allocated on another node; on node-2",
    ]


def test_a_request_that_fits_does_not_hide_one_that_does_not() -> None:
    device = {"name": "a", "capacity": SMALL}
    cluster = ClusterSnapshot(whole=True)
    claim = resource_claim("mine", memory("80Gi"), wanted())
    cluster.add([node(), resource_slice(device), device_class(), claim])
    found = explain_pod(pod(MINE, status={"conditions": [TOLD]}), cluster)
    assert [item.code for item in found.details] == [Code.NO_DEVICE_FITS, Code.FITS]


def test_partitions_that_fit_alone_but_not_together() -> None:
    sets = [{"name": "card", "counters": {"memory": {"value": "4Gi"}}}]
    parts = [{"name": name, "consumesCounters": [CARD]} for name in "ab"]
    counters = resource_slice(name="counters", count=2)
    counters["spec"]["sharedCounters"] = sets
    devices = resource_slice(*parts, count=2)
    (request,) = explain(resource_claim("c", wanted(count=2)), counters, devices).details
    assert "2 of 2 devices fit alone, but not 2 together;" in request.text
    assert request.details[0].text == "would fit with count: 1 (tried)"


@pytest.mark.parametrize("spec_of", ["1.37", "1.36"])
def test_devices_that_need_more_cpu_than_their_node_has_left(spec_of: str) -> None:
    """The node has 4 CPUs: another pod uses one and a half with its device."""
    mapping = {"capacityKey": "cores", "capacityMultiplier": "500m"}
    overhead = {"perPod": "100m", "perContainer": "200m"}
    new = {"nodeAllocatableResources": {"cpu": {"mapping": mapping, "overhead": overhead}}}
    old = {"capacityKey": "cores", "allocationMultiplier": "500m"}
    needs = new if spec_of == "1.37" else {"nodeAllocatableResourceMappings": {"cpu": old}}
    device = {"name": "a", "allowMultipleAllocations": True, "capacity": {"cores": {"value": "8"}}}
    used = {"name": "cpu", "quantity": "1"}
    other = pod(
        nodeName="node-1",
        containers=[{"name": "m", "resources": {"requests": {"cpu": "500m"}}}],
        status={"nodeAllocatableResourceClaimStatuses": [{"mapping": [used]}]},
    )
    other["metadata"]["name"] = "other"
    claims = {"claims": [{"name": "gpu"}]}
    subject = pod(
        MINE, containers=[{"name": "m", "resources": {"requests": {"cpu": "1"}, **claims}}]
    )

    def found(cores: str) -> Finding:
        claim = resource_claim("mine", wanted(capacity={"requests": {"cores": cores}}))
        cluster = ClusterSnapshot(whole=True)
        cluster.add([node(), resource_slice(device | needs), device_class(), claim, other, subject])
        assert cluster.nodes_with_needed_resources() == ["node-1"]
        return explain_pod(subject, cluster).details[0]

    assert found("2").code is Code.FITS
    short = found("4")
    assert short.code is Code.NODE_RESOURCES
    need = "2300m" if spec_of == "1.37" else "2"
    assert short.text.endswith(
        f"the claim needs {need} of the node's cpu and the containers need 1, but only 2500m is "
        "free on node-1"
    )


def test_a_claim_for_cpus_of_another_pod() -> None:
    needs = {"nodeAllocatableResources": {"cpu": {"mapping": {"deviceMultiplier": "1"}}}}
    claim = resource_claim("mine", wanted(), device="a")
    claim["status"]["reservedFor"] = [{"resource": "pods", "name": "user", "uid": "1"}]
    cluster = ClusterSnapshot(whole=True)
    cluster.add([node(), resource_slice({"name": "a", **needs}), device_class(), claim])
    (found,) = explain_pod(pod(MINE), cluster).details
    assert found.code is Code.CLAIM_OF_ONE_POD


class Server:
    """Answers lists with objects by URL path."""

    def __init__(self, **objects: Any) -> None:
        self.objects = objects
        self.pods_of: list[Any] = []

    def minor_version(self) -> int:
        return 37

    def pages(self, path: str, query: Any = None) -> Iterator[Any]:
        if path == "/api/v1/pods":
            self.pods_of.append(query)
        yield {"items": self.objects.get(path.rpartition("/")[2], [])}


def test_pods_are_read_where_devices_need_cpu_of_their_node() -> None:
    needs = {"nodeAllocatableResources": {"cpu": {"mapping": {"deviceMultiplier": "1"}}}}
    slices = [resource_slice({"name": "a", **needs}), resource_slice({"name": "b"}, node="node-2")]
    server: Any = Server(resourceslices=slices, pods=[pod(nodeName="node-1")])
    cluster = ClusterSnapshot(whole=True)
    snapshots.read(server, cluster, "", pytest.fail)
    assert server.pods_of == [{"fieldSelector": "spec.nodeName=node-1"}]
    assert cluster.fleet().used == {"node-1": {"pods": 10**9}}


def test_a_template_that_may_not_be_listed_is_not_missing() -> None:
    cluster = ClusterSnapshot(whole=True)
    cluster.unlisted.add("ResourceClaimTemplate")
    cluster.add([*FREE, device_class()])
    (found,) = explain_pod(pod(FROM_TEMPLATE), cluster).details
    assert found.code is Code.CLAIM_NOT_CREATED


def test_an_evicted_pod_tells_why() -> None:
    subject = pod(status={"conditions": [EVICTED]})
    subject["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    found = explain_pod(subject, ClusterSnapshot(whole=True))
    assert found.text == "pod default/p is being evicted: Device is tainted"


def test_a_claim_waits_for_binding_conditions_or_tells_their_failure() -> None:
    binds = {"bindingConditions": ["Attached"], "bindingFailureConditions": ["Broken"]}
    claim = resource_claim("mine", wanted(), device="a", **binds)
    cluster = ClusterSnapshot(whole=True)
    cluster.add([*FREE, device_class(), claim])
    (found,) = explain_pod(pod(MINE), cluster).details
    assert found.code is Code.BINDING
    assert "gpu.example.com has to set the condition Attached; nobody has set" in found.text
    broken = {"type": "Broken", "status": "True", "reason": "Cable", "message": "no link"}
    entry = {"driver": DRIVER, "pool": "node-1", "device": "a", "conditions": [broken]}
    claim["status"]["devices"] = [entry]
    (found,) = explain_pod(pod(MINE), cluster).details
    assert found.text == (
        "claim mine: device gpu.example.com/node-1/a cannot be attached: Broken: no link"
    )


@pytest.mark.parametrize("version", ["v1", "v1beta1"])
def test_manifests_are_explained_without_the_objects_of_a_cluster(version: str) -> None:
    """Claims are taken from the template, nodes from the slices; their labels are unknown."""
    cluster = ClusterSnapshot(whole=False)
    exactly = memory("80Gi")
    request = {"name": "gpu", **(exactly if version == "v1beta1" else {"exactly": exactly})}
    spec = {"spec": {"devices": {"requests": [request]}}}
    template = {**TEMPLATE, "apiVersion": f"resource.k8s.io/{version}", "spec": spec}
    devices = resource_slice({"name": "a", "capacity": SMALL})
    del devices["spec"]["nodeName"]
    zone = {"key": "zone", "operator": "In", "values": ["a"]}
    devices["spec"]["nodeSelector"] = {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}
    cluster.add([device_class(), devices, template])
    (found,) = explain_pod(pod(FROM_TEMPLATE), cluster).details
    assert "request gpu of claim from template one" in found.text
    assert [reason.text for reason in found.details] == ["1 of 1: memory 40Gi, requested 80Gi"]
    exactly["capacity"]["requests"]["memory"] = "40Gi"
    assert explain_pod(pod(FROM_TEMPLATE), cluster).details[0].code is Code.FITS


@pytest.mark.slow
def test_the_output_of_kubectl_for_a_large_cluster_is_read(tmp_path: Path) -> None:
    file = tmp_path / "cluster.json"
    items = [node(), resource_slice({"name": "a"}), resource_claim("mine", wanted())]
    file.write_text(json.dumps({"kind": "List", "items": items}) + " " * 2**26)
    cluster, subject = ClusterSnapshot(whole=False), Subject("ResourceClaim", "default", "mine")
    read_files([str(file)], cluster, pytest.fail)
    assert find(subject, cluster) == items[-1]


def test_a_claim_is_used_by_pods_that_reserved_it_and_others_wait() -> None:
    claim = resource_claim("mine", wanted(), device="a")
    claim["status"]["reservedFor"] = [{"resource": "pods", "name": "user", "uid": "1"}]
    cluster = ClusterSnapshot(whole=True)
    cluster.add([*FREE, device_class(), claim, pod(MINE)])
    found = explain_claim(claim, cluster)
    assert found.text == "claim default/mine is allocated and in use by pod user; waiting: pod p"


def test_a_class_without_devices_is_compared_with_devices_of_every_driver() -> None:
    """In a large cluster, the first driver alone has more devices than are compared."""
    others = resource_slice(*({"name": f"cpu-{number}"} for number in range(1001)), name="cpus")
    others["spec"]["driver"] = "cpu.example.com"
    misspelt = device_class("h100", f'device.driver == "{DRIVER}" && {ATTRIBUTES}.model == "H10"')
    claim = resource_claim("c", wanted(deviceClassName="h100"))
    gpus = resource_slice({"name": "a", "attributes": A100})
    (request,) = explain(claim, misspelt, others, gpus).details
    assert request.text.endswith('.model == "H10" is false (found model "A100")')


@pytest.mark.parametrize("order", ["abc", "cba"])
def test_the_newest_class_backs_a_resource_and_the_first_name_wins_a_tie(order: str) -> None:
    """Creation times have whole seconds, so classes of one manifest often have the same."""
    seconds = {"a": 0, "b": 1, "c": 1}
    cluster = ClusterSnapshot(whole=True)
    for name in order:
        made = device_class(name)
        made["metadata"]["creationTimestamp"] = f"2026-01-01T00:00:0{seconds[name]}Z"
        made["spec"]["extendedResourceName"] = "example.com/gpu"
        cluster.add([made])
    (request,) = explain_pod(pod(containers=[limited("example.com/gpu")]), cluster).details
    assert request.facts["class"] == "b"

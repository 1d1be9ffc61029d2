"""How ``dra explain`` words what it knows without the claims of other namespaces."""

import pytest

from dra_core.cluster.snapshot import HEADER
from dra_testing.objects import builders
from dra_testing.objects.builders import request
from dra_testing.objects.small_clusters import GPU, node, pod, pod_spec, running, template

KINDS = ["Node", "ResourceSlice", "DeviceClass", "DeviceTaintRule", "ResourceClaim", "Pod"]


def header(*, all_claims):
    spec = {"kinds": KINDS, "minor": 37, "allClaims": all_claims}
    return HEADER | {"metadata": {"name": "snapshot"}, "spec": spec}


def model(name):
    return {"attributes": {"model": {"string": name}}}


def of_model(name):
    return request(
        name, selectors=builders.selectors(f"device.attributes['{GPU}'].model == '{name}'")
    )


def shared_device():
    device = {"allowMultipleAllocations": True, "capacity": {"memory": {"value": "8Gi"}}}
    claim, user = running("own", "n1/gpu-0")
    share = {
        "shareID": "00000000-0000-4000-8000-000000000001",
        "consumedCapacity": {"memory": "1Gi"},
    }
    claim["status"]["allocation"]["devices"]["results"][0] |= share
    wanted = request("gpu", capacity={"requests": {"memory": "8Gi"}})
    return [*node("n1", device), claim, user, template(wanted)]


def partitions():
    def using(amount):
        return {
            "consumesCounters": [{"counterSet": "card", "counters": {"memory": {"value": amount}}}]
        }

    host, devices, device_class = node("n1", using("3Gi"), using("8Gi"))
    counters = builders.resource_slice("n1", name="counters")
    counters["spec"]["sharedCounters"] = [
        {"name": "card", "counters": {"memory": {"value": "8Gi"}}}
    ]
    for item in (devices, counters):
        item["spec"]["pool"]["resourceSliceCount"] = 2
    return [host, devices, counters, device_class, *running("own", "n1/gpu-0"), template()]


SAME_MODEL = [{"matchAttribute": f"{GPU}/model"}]
#: The objects, what an administrator reads, and what a tenant reads.
COUNTS = {
    "spread over nodes": (
        [*node("n1", 1), *node("n2", 1), template(request("gpu", count=2))],
        "2 of 2 devices fit, at most 1 on one node: 2 are free",
        "at most 2 of 2 devices can be allocated, at most 1 on one node: at most 2 are left",
    ),
    "one device": (
        [*node("n1", 1), template(request("gpu", count=2))],
        "the only device fits",
        "the only device matches",
    ),
    "all devices": (
        [*node("n1", 2), *running("own", "n1/gpu-0"), template(request("a", allocationMode="All"))],
        "but only 1 of 2 fit",
        "but at most 1 of 2 devices can be allocated",
    ),
    "two requests": (
        [*node("n1", 1), template(request("a"), request("b"))],
        "at most 1 are free on one node",
        "at most 1 are left on one node",
    ),
    "requests for different nodes": (
        [*node("n1", model("a")), *node("n2", model("b")), template(of_model("a"), of_model("b"))],
        "request a fits on n1",
        "request a is limited to n1",
    ),
    "a constraint": (
        [
            *node("n1", model("a"), model("b")),
            template(request("a", count=1), request("b"), constraints=SAME_MODEL),
        ],
        "no two free devices",
        "no two remaining devices",
    ),
    "capacity": (shared_device(), "memory: 7Gi of 8Gi left", "memory: at most 7Gi of 8Gi left"),
    "counters": (partitions(), "memory, 5Gi left", "memory, at most 5Gi left"),
}


@pytest.mark.parametrize(("objects", "exact", "bound"), COUNTS.values(), ids=COUNTS)
def test_what_is_left_is_an_upper_bound(explain, objects, exact, bound):
    assert exact in explain(header(all_claims=True), *objects)
    text = explain(header(all_claims=False), *objects)
    assert bound in text
    assert "free" not in text
    assert "fits alone" not in text


def test_the_remark_on_a_priority_stays_as_it_is(explain):
    urgent = pod("p", pod_spec(priority=1000, priorityClassName="urgent"))
    objects = [*node("n1", 1), *running("own", "n1/gpu-0"), template(), urgent]
    assert "does not preempt pods to free devices" in explain(header(all_claims=False), *objects)


def test_a_device_plugin_has_none_left(explain):
    resources = {"limits": {"example.com/fpga": "1"}, "requests": {"example.com/fpga": "1"}}
    user = pod("own", pod_spec(resources=resources, resourceClaims=[], nodeName="n1"))
    waiting = pod("p", pod_spec(resources=resources, resourceClaims=[]))
    objects = [*node("n1", 1, allocatable={"example.com/fpga": "1"}), user, waiting]
    assert "on n1: none left, requested 1" in explain(header(all_claims=False), *objects)

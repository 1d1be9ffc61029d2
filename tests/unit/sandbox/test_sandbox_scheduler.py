"""Decisions of the sandbox's scheduler."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace
from typing import Any

import pytest

from dra_core.allocation.allocator.devices import Devices
from dra_core.allocation.allocator.node_selectors import matches_node
from dra_core.allocation.allocator.search import search
from dra_core.allocation.placement.nodes import check_node
from dra_core.allocation.reasons import SelectorFailed, Unschedulable
from dra_core.wire import claim_from_json, model_codecs, read
from dra_sandbox.scheduler.nodes import Usage
from dra_sandbox.scheduler.placement import place
from dra_testing.objects import builders

DRIVER = "gpu.example.com"
NODE = {
    "metadata": {"name": "node-1", "labels": {"zone": "a", "size": "5"}},
    "spec": {},
    "status": {"allocatable": {"cpu": "2", "pods": "10"}},
}
CLASS: Any = read(
    {
        "apiVersion": "resource.k8s.io/v1",
        "kind": "DeviceClass",
        "metadata": {"name": "gpu"},
        "spec": {"selectors": [{"cel": {"expression": f"device.driver == '{DRIVER}'"}}]},
    }
)


def devices_with(*devices: dict[str, Any], count: int = 1, **spec: Any) -> Devices:
    """A pool with one slice on node-1."""
    found = Devices()
    pool = {"name": "node-1", "generation": 1, "resourceSliceCount": count}
    body = {"driver": DRIVER, "pool": pool, "nodeName": "node-1", "devices": list(devices), **spec}
    found.slice_changed("ADDED", builders.resource("ResourceSlice", "slice-1", body))
    return found


def chosen(devices: Devices, *requests: dict[str, Any], **more: Any) -> list[tuple[str, str]]:
    """Requests with their devices; raises Unschedulable."""
    listed = [
        {**request, "exactly": {"deviceClassName": "gpu", **request["exactly"]}}
        if "exactly" in request
        else request
        for request in requests
    ]
    spec = {"devices": {"requests": listed, **more}}
    claim = claim_from_json({"metadata": {"name": "claim"}, "spec": spec})
    found = search([claim], {"gpu": CLASS}, NODE, devices)
    return [(option.name, str(offer.id.device)) for option, offer in found]


def allocated(device: str, **more: Any) -> dict[str, Any]:
    return builders.allocated(builders.result(DRIVER, "node-1", device, **more))["allocation"]


def test_a_request_for_all_devices_fails_if_one_is_in_use() -> None:
    devices = devices_with({"name": "a"}, {"name": "b"})
    every = {"name": "r", "exactly": {"allocationMode": "All"}}
    assert chosen(devices, every) == [("r", "a"), ("r", "b")]
    devices.set_allocation("other", allocated("a"))
    with pytest.raises(Unschedulable, match="all devices of class gpu") as refused:
        chosen(devices, every)
    assert refused.value.devices == Counter({"in use": 1, "free": 1})


def test_a_selector_that_fails_on_another_suitable_node_ends_scheduling() -> None:
    devices = devices_with({"name": "a", "attributes": {"model": {"string": "A100"}}})
    pool = {"name": "node-2", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": DRIVER, "pool": pool, "nodeName": "node-2", "devices": [{"name": "b"}]}
    devices.slice_changed("ADDED", builders.resource("ResourceSlice", "slice-2", spec))
    cluster: Any = SimpleNamespace(classes={"gpu": CLASS}, devices=devices, usage=Usage())
    cluster.nodes = {f"node-{i}": {**NODE, "metadata": {"name": f"node-{i}"}} for i in (1, 2)}

    def placed(expression: str) -> str:
        exactly = {"deviceClassName": "gpu", "selectors": [{"cel": {"expression": expression}}]}
        requests = {"devices": {"requests": [{"name": "r", "exactly": exactly}]}}
        claim = claim_from_json({"metadata": {"name": "c", "uid": "c"}, "spec": requests})
        return place({"metadata": {}, "spec": {"containers": []}}, [claim], cluster).node

    model = f'device.attributes["{DRIVER}"].model'
    with pytest.raises(SelectorFailed, match="no such key: model"):
        placed(f'{model} == "A100"')
    assert placed(f'has({model}) && {model} == "A100"') == "node-1"


def test_admin_access_includes_devices_in_use() -> None:
    devices = devices_with({"name": "a"})
    devices.set_allocation("other", allocated("a"))
    assert chosen(devices, {"name": "r", "exactly": {"adminAccess": True}}) == [("r", "a")]


def test_an_incomplete_pool_is_not_used_but_reported() -> None:
    with pytest.raises(Unschedulable, match="pool node-1 incomplete: 1 of 2 slices"):
        chosen(devices_with({"name": "a"}, count=2), {"name": "r", "exactly": {}})


def test_shared_counters_limit_the_combinations_of_devices() -> None:
    def part(name: str, memory: str) -> dict[str, Any]:
        consumed = {"counterSet": "card", "counters": {"memory": {"value": memory}}}
        return {"name": name, "consumesCounters": [consumed]}

    devices = devices_with(
        part("whole", "8Gi"), part("half-1", "4Gi"), part("half-2", "4Gi"), count=2
    )
    pool = {"name": "node-1", "generation": 1, "resourceSliceCount": 2}
    card = {"name": "card", "counters": {"memory": {"value": "8Gi"}}}
    spec = {"driver": DRIVER, "pool": pool, "nodeName": "node-1", "sharedCounters": [card]}
    devices.slice_changed("ADDED", builders.resource("ResourceSlice", "slice-2", spec))
    two = {"name": "r", "exactly": {"count": 2}}
    assert chosen(devices, two) == [("r", "half-1"), ("r", "half-2")]


def test_a_shared_device_is_allocated_until_its_capacity_is_consumed() -> None:
    policy = {"default": "1", "validRange": {"min": "1", "max": "4", "step": "2"}}
    capacity = {"cpus": {"value": "8", "requestPolicy": policy}}
    shared = {"name": "numa-0", "allowMultipleAllocations": True, "capacity": capacity}
    devices = devices_with(shared)
    devices.set_allocation(
        "other", allocated("numa-0", shareID="1", consumedCapacity={"cpus": "3"})
    )

    def wanted(name: str, cpus: str) -> dict[str, Any]:
        return {"name": name, "exactly": {"capacity": {"requests": {"cpus": cpus}}}}

    two = [("a", "numa-0"), ("b", "numa-0")]
    assert chosen(devices, wanted("a", "2"), {"name": "b", "exactly": {}}) == two
    with pytest.raises(Unschedulable, match="together"):  # 2 are rounded up to 3
        chosen(devices, wanted("a", "2"), wanted("b", "2"))
    with pytest.raises(Unschedulable) as refused:
        chosen(devices, wanted("a", "4"))
    assert refused.value.devices == Counter({"without the capacity requested": 1})
    devices.set_allocation(
        "third", allocated("numa-0", shareID="2", consumedCapacity={"cpus": "5"})
    )
    with pytest.raises(Unschedulable) as refused:
        chosen(devices, wanted("a", "1"))
    assert refused.value.devices == Counter({"without enough capacity left": 1})


def test_a_distinct_attribute_selects_different_devices() -> None:
    devices = devices_with(
        *(
            {"name": name, "attributes": {"card": {"int": card}}}
            for name, card in (("a", 1), ("b", 1), ("c", 2))
        )
    )
    differ = {"distinctAttribute": f"{DRIVER}/card"}
    two = {"name": "r", "exactly": {"count": 2}}
    assert chosen(devices, two, constraints=[differ]) == [("r", "a"), ("r", "c")]


def test_a_constraint_that_excludes_one_of_all_devices_is_an_error() -> None:
    """Like kube-scheduler, it does not try the next subrequest."""
    devices = devices_with(
        *(
            {"name": name, "attributes": {"card": {"int": card}}}
            for name, card in (("a", 1), ("b", 2))
        )
    )
    same = {"matchAttribute": f"{DRIVER}/card"}
    options = [
        {"name": "all", "deviceClassName": "gpu", "allocationMode": "All"},
        {"name": "one", "deviceClassName": "gpu"},
    ]
    with pytest.raises(Unschedulable, match="constraint would not be satisfied"):
        chosen(devices, {"name": "r", "firstAvailable": options}, constraints=[same])


@pytest.mark.parametrize(
    ("requirement", "matches"),
    [
        ({"key": "zone", "operator": "In", "values": ["a", "b"]}, True),
        ({"key": "zone", "operator": "NotIn", "values": ["a"]}, False),
        ({"key": "none", "operator": "NotIn", "values": ["a"]}, True),
        ({"key": "none", "operator": "Exists"}, False),
        ({"key": "none", "operator": "DoesNotExist"}, True),
        ({"key": "size", "operator": "Gt", "values": ["4"]}, True),
        ({"key": "size", "operator": "Lt", "values": ["5"]}, False),
        ({"key": "zone", "operator": "Gt", "values": ["4"]}, False),
    ],
)
def test_node_selectors(requirement: dict[str, Any], matches: bool) -> None:
    selector = {"nodeSelectorTerms": [{"matchExpressions": [requirement]}]}
    assert matches_node(model_codecs.NODE_SELECTOR.read(selector, ""), NODE) is matches


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({"nodeSelector": {"zone": "b"}}, "nodeSelector"),
        ({"containers": [{"resources": {"requests": {"cpu": "1500m"}}}]}, "insufficient cpu"),
        ({"containers": [{"resources": {"requests": {"a.b/c": "1"}}}]}, "insufficient a.b/c"),
    ],
)
def test_why_a_pod_does_not_fit_a_node(spec: dict[str, Any], reason: str) -> None:
    pod = {"spec": {"containers": [], **spec}}
    with pytest.raises(Unschedulable, match=reason):
        check_node(pod, NODE, Counter(cpu=10**9))
    check_node({"spec": {"containers": []}}, NODE, Counter(cpu=10**9))

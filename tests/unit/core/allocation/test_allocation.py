"""Rules of the allocation that ``dra explain`` and the sandbox's scheduler share."""

from __future__ import annotations

from typing import Any

import pytest

from dra_core.allocation.allocator import capacity
from dra_core.allocation.allocator.devices import Devices
from dra_core.allocation.allocator.search import search
from dra_core.allocation.reasons import Unschedulable
from dra_core.model.devices import Device
from dra_core.model.objects import Metadata
from dra_core.model.requests import CapacityRequirements, DeviceClass, ExactRequest
from dra_core.quantity import Quantity
from dra_core.wire import claim_from_json, model_codecs, read

DRIVER = "gpu.example.com"
RANGE = {"default": "2Gi", "validRange": {"min": "2Gi", "step": "2Gi", "max": "8Gi"}}
NO_STEP = {"default": "1", "validRange": {"min": "1", "max": "8"}}
FRACTIONS = {"default": "500m", "validRange": {"min": "500m", "step": "500m"}}
VALUES = {"default": "4", "validValues": ["1", "4", "8"]}

#: A class without selectors.
EVERYTHING = DeviceClass(Metadata("any"))

#: Total, policy, request, and what is consumed; None if the device is ruled out.
CONSUMED: dict[str, tuple[str, Any, str | None, str | None]] = {
    "no policy": ("10", None, "7", "7"),
    "no policy and no request": ("10", None, None, "10"),
    "default": ("10", VALUES, None, "4"),
    "between values": ("10", VALUES, "5", "8"),
    "above all values": ("10", VALUES, "9", None),
    "below the range": ("40Gi", RANGE, "1Gi", "2Gi"),
    "between steps": ("40Gi", RANGE, "3Gi", "4Gi"),
    "above the range": ("40Gi", RANGE, "9Gi", None),
    "rounded above the range": ("40Gi", RANGE, "8193Mi", None),
    "no step": ("10", NO_STEP, "3", "3"),
    "steps in whole numbers": ("10", FRACTIONS, "1200m", "2"),
}


@pytest.mark.parametrize("case", CONSUMED)
def test_what_a_request_consumes(case: str) -> None:
    total, policy, amount, consumed = CONSUMED[case]
    described = {"value": total} | ({"requestPolicy": policy} if policy else {})
    device: Device = model_codecs.DEVICE.read({"name": "a", "capacity": {"memory": described}}, "")
    requests = {} if amount is None else {"memory": Quantity.parse(amount)}
    request = ExactRequest("gpu", capacity=CapacityRequirements(requests))
    found = capacity.consumption(request, device)["memory"]
    assert (None if found is None else str(found)) == consumed


class Cluster:
    """Devices of one node, and a class that selects those of one driver."""

    def __init__(self) -> None:
        self.devices = Devices()
        selector = {"cel": {"expression": f"device.driver == '{DRIVER}'"}}
        self.classes: Any = {
            "gpu": read(
                {
                    "apiVersion": "resource.k8s.io/v1",
                    "kind": "DeviceClass",
                    "metadata": {"name": "gpu"},
                    "spec": {"selectors": [selector]},
                }
            )
        }

    def publish(self, *devices: Any, name: str = "pool", count: int = 1, **spec: Any) -> None:
        pool = {"name": name, "generation": 1, "resourceSliceCount": count}
        body = {"driver": DRIVER, "pool": pool, "nodeName": "n", "devices": list(devices), **spec}
        kind = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice"}
        number = len(spec.get("sharedCounters", ()))
        metadata = {"name": f"{body['driver']}-{name}-{number}"}
        self.devices.slice_changed("ADDED", {**kind, "metadata": metadata, "spec": body})

    def use(self, claim: str, device: str, **more: Any) -> None:
        result = {"driver": DRIVER, "pool": "pool", "device": device, **more}
        self.devices.set_allocation(claim, {"devices": {"results": [result]}})

    def allocate(self, **exactly: Any) -> list[str]:
        """The devices for a request; raises Unschedulable."""
        request = {"name": "r", "exactly": {"deviceClassName": "gpu", **exactly}}
        return self.choose(request)

    def choose(self, *requests: Any, **more: Any) -> list[str]:
        spec = {"devices": {"requests": list(requests), **more}}
        claim = claim_from_json({"metadata": {"name": "c"}, "spec": spec})
        node = {"metadata": {"name": "n"}}
        return [str(d.id.device) for _, d in search([claim], self.classes, node, self.devices)]


def test_all_devices_are_those_that_class_and_request_select() -> None:
    cluster = Cluster()
    small = {"memory": {"value": "1Gi"}}
    large = {"memory": {"value": "8Gi"}}
    cluster.publish(
        {"name": "a", "capacity": large},
        {"name": "b", "capacity": small},
        {"name": "c", "capacity": large},
    )
    cluster.publish({"name": "nic"}, driver="nic.example.com")
    every = {"allocationMode": "All", "capacity": {"requests": {"memory": "4Gi"}}}
    assert cluster.allocate(**every) == ["a", "c"]
    cluster.use("other", "a")
    with pytest.raises(Unschedulable, match="all devices"):
        cluster.allocate(**every)
    options = [
        {"name": "every", "deviceClassName": "gpu", **every},
        {"name": "one", "deviceClassName": "gpu"},
    ]
    assert cluster.choose({"name": "r", "firstAvailable": options}) == ["b"]
    cluster.publish({"name": "d"}, name="half", count=2)
    with pytest.raises(Unschedulable, match="/half is currently being updated"):
        cluster.allocate(**every)


def test_an_alternative_can_be_several_devices_of_any_driver() -> None:
    """A class without selectors allows all devices."""
    cluster = Cluster()
    cluster.classes["any"] = EVERYTHING
    cluster.publish({"name": "gpu-0"})
    cluster.publish({"name": "nic-0"}, driver="nic.example.com")
    options = [
        {"name": "pair", "deviceClassName": "gpu", "count": 2},
        {"name": "two", "deviceClassName": "any", "count": 2},
    ]
    assert cluster.choose({"name": "r", "firstAvailable": options}) == ["gpu-0", "nic-0"]


def test_derived_attributes_align_devices_of_different_drivers() -> None:
    cluster = Cluster()
    cluster.classes["any"] = EVERYTHING

    def requested(driver: str, attribute: str) -> Any:
        value = f'device.attributes["{driver}"].{attribute}'
        exactly = {
            "deviceClassName": "any",
            "selectors": [{"cel": {"expression": f'device.driver == "{driver}"'}}],
            "derivedAttributes": [{"name": "example.com/side", "expression": value}],
        }
        return {"name": attribute, "exactly": exactly}

    cluster.publish(*({"name": f"gpu-{i}", "attributes": {"numa": {"int": i}}} for i in (0, 1)))
    nic = {"name": "nic", "attributes": {"node": {"int": 1}}}
    cluster.publish(nic, driver="nic.example.com")
    both = requested(DRIVER, "numa"), requested("nic.example.com", "node")
    assert cluster.choose(*both) == ["gpu-0", "nic"]
    same = [{"matchAttribute": "example.com/side"}]
    assert cluster.choose(*both, constraints=same) == ["gpu-1", "nic"]


def test_a_constraint_that_excludes_one_of_all_devices_ends_the_search() -> None:
    """Unless the search finds a device before that is in use: then it tries the alternative."""
    cluster = Cluster()
    cluster.publish({"name": "a"}, {"name": "b"})
    every = {"name": "every", "deviceClassName": "gpu", "allocationMode": "All"}
    request = {"name": "r", "firstAvailable": [every, {"name": "one", "deviceClassName": "gpu"}]}
    same = [{"matchAttribute": f"{DRIVER}/numa", "requests": ["r/every"]}]
    cluster.use("other", "b")
    with pytest.raises(Unschedulable, match="constraint would not be satisfied"):
        cluster.choose(request, constraints=same)
    cluster.use("other", "a")
    assert cluster.choose(request, constraints=same) == ["b"]


def test_each_device_of_a_count_needs_the_capacity() -> None:
    cluster = Cluster()
    sizes = {"a": "8Gi", "b": "1Gi", "c": "8Gi"}
    cluster.publish(*({"name": n, "capacity": {"m": {"value": v}}} for n, v in sizes.items()))
    large = {"capacity": {"requests": {"m": "4Gi"}}}
    assert cluster.allocate(count=2, **large) == ["a", "c"]
    with pytest.raises(Unschedulable):
        cluster.allocate(count=3, **large)


def test_a_device_that_was_tried_and_given_up_keeps_no_counters() -> None:
    cluster = Cluster()
    half = [{"counterSet": "card", "counters": {"memory": {"value": "2"}}}]
    devices = [
        {"name": name, "consumesCounters": half, "attributes": {"port": {"int": port}}}
        for name, port in (("tainted", 1), ("alone", 0), ("a", 1), ("b", 1))
    ]
    devices[0]["taints"] = [{"key": "bad", "effect": "NoSchedule"}]
    card = {"name": "card", "counters": {"memory": {"value": "4"}}}
    cluster.publish(count=2, sharedCounters=[card])
    cluster.publish(*devices, count=2)
    requests = [{"name": name, "exactly": {"deviceClassName": "gpu"}} for name in ("r", "s")]
    same = [{"matchAttribute": f"{DRIVER}/port"}]
    assert cluster.choose(*requests, constraints=same) == ["a", "b"]
    assert cluster.choose(*requests) == ["alone", "a"]


def test_shares_of_a_device_consume_its_counters_once() -> None:
    cluster = Cluster()

    def part(name: str, memory: str, **more: Any) -> Any:
        consumed = {"counterSet": "card", "counters": {"memory": {"value": memory}}}
        return {"name": name, "consumesCounters": [consumed], **more}

    shared = part("shared", "2", allowMultipleAllocations=True)
    cluster.publish(shared, part("whole", "4"), count=2)
    card = {"name": "card", "counters": {"memory": {"value": "4"}}}
    cluster.publish(count=2, sharedCounters=[card])
    assert cluster.allocate() == ["shared"]
    cluster.use("other", "shared", shareID="1")
    assert cluster.allocate() == ["shared"]
    with pytest.raises(Unschedulable) as refused:
        cluster.allocate(count=2)
    assert refused.value.devices == {"without enough shared counters left": 1, "free": 1}

    cluster.publish(part("shared", "3"), part("whole", "4"), count=2)  # no longer shared
    with pytest.raises(Unschedulable) as refused:
        cluster.allocate()
    assert refused.value.devices == {"without enough shared counters left": 2}
    cluster.devices.set_allocation("other", {})
    assert cluster.allocate() == ["shared"]


def test_admin_access_ignores_other_claims_but_not_taints() -> None:
    cluster = Cluster()
    cluster.publish({"name": "a"}, {"name": "b", "taints": [{"key": "x", "effect": "NoSchedule"}]})
    cluster.use("other", "a")
    assert cluster.allocate(adminAccess=True) == ["a"]
    with pytest.raises(Unschedulable):
        cluster.allocate(adminAccess=True, count=2)


def test_a_pool_with_more_slices_than_it_tells_is_not_used() -> None:
    cluster = Cluster()
    cluster.publish({"name": "a"})
    assert cluster.allocate() == ["a"]
    cluster.publish(sharedCounters=[{"name": "card", "counters": {"m": {"value": "1"}}}])
    with pytest.raises(Unschedulable, match="has 2 slices, but resourceSliceCount is 1"):
        cluster.allocate()

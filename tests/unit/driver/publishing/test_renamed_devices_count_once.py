"""A vendor's fallback publishes hardware under other names; claims keep them across the change."""

from dataclasses import replace

import pytest

from dra_core.model.claims import AllocationResult
from dra_core.model.devices import Capacity, Counter, CounterConsumption, RequestPolicy
from dra_core.model.slices import CounterSet
from dra_core.model.taints import DeviceTaint
from dra_core.quantity import Quantity
from dra_testing.driver.publisher_in_memory import DRIVER, PublisherInMemory, device, pool

GI = {n: Quantity.parse(f"{n}Gi") for n in (10, 20, 30, 40, 80)}
GPU = device("gpu", allow_multiple_allocations=True, capacity={"memory": Capacity(GI[80])})


def quarters(whole):
    part = replace(whole, allow_multiple_allocations=None, capacity={"memory": Capacity(GI[20])})
    return [replace(part, name=f"quarter-{n}") for n in range(4)]


def shared(gpu=GPU):
    return pool("a", gpu, fallbacks={"DRAConsumableCapacity": quarters}, evict_after=lambda _: 0)


def settle(harness, reported, *dropped):
    """The API server restarts, and drops these fields from now on."""
    harness.api.dropped = set(dropped)
    harness.relist()
    for _ in range(4):
        harness.publish(reported)
        harness.now += 5.0
    assert harness.publisher.last_error == ""
    return {found["name"]: found for found in harness.api.devices("a")}


def hold(harness, name, **fields):
    harness.results[f"claim-{len(harness.results)}"] = [
        AllocationResult("r", DRIVER, "a", name, **fields)
    ]


def test_parts_in_use_are_taken_from_the_shared_device():
    harness = PublisherInMemory()
    assert len(settle(harness, shared(), "allowMultipleAllocations")) == 4
    hold(harness, "quarter-2")
    found = settle(harness, shared())
    assert found["gpu"]["capacity"] == {"memory": {"value": "60Gi"}}
    assert list(found) == ["gpu", "quarter-2"]
    assert "taints" not in found["quarter-2"]
    harness.results.clear()
    found = settle(harness, shared())
    assert (list(found), found["gpu"]["capacity"]["memory"]["value"]) == (["gpu"], "80Gi")


def test_a_smaller_capacity_keeps_a_valid_policy():
    policy = RequestPolicy(default=GI[10], valid_values=(GI[10], GI[40], GI[80]))
    reported = shared(replace(GPU, capacity={"memory": Capacity(GI[80], policy)}))
    harness = PublisherInMemory()
    harness.api.check = lambda body: [
        capacity.pop("requestPolicy", None)
        for found in body["spec"]["devices"]
        for capacity in found["capacity"].values()
        if harness.api.dropped
    ]
    settle(harness, reported, "allowMultipleAllocations")
    hold(harness, "quarter-0")
    memory = settle(harness, reported)["gpu"]["capacity"]["memory"]
    assert memory["requestPolicy"] == {"default": "10Gi", "validValues": ["10Gi", "40Gi"]}


def test_shares_in_use_are_taken_from_the_parts():
    harness = PublisherInMemory()
    settle(harness, shared())
    hold(harness, "gpu", share_id="one", consumed_capacity={"memory": GI[30]})
    found = settle(harness, shared(), "allowMultipleAllocations")
    assert list(found) == ["quarter-0", "quarter-1", "gpu"]
    assert [(t["key"], t["effect"]) for t in found["gpu"]["taints"]] == [
        (f"{DRIVER}/replaced", "NoSchedule")
    ]


def test_a_fault_of_the_hardware_reaches_the_pods_of_its_former_form():
    harness = PublisherInMemory()
    settle(harness, shared(), "allowMultipleAllocations")
    hold(harness, "quarter-0")
    found = settle(harness, shared(replace(GPU, taints=(DeviceTaint("a/b", "NoExecute"),))))
    assert [t["effect"] for t in found["quarter-0"]["taints"]] == ["NoExecute"]


def test_a_replacement_in_use_consumes_the_counters_of_its_device():
    def part(name, units):
        taken = CounterConsumption("card", {"units": Counter(Quantity.whole(units))})
        return device(name, consumes_counters=(taken,))

    reported = pool(
        "a",
        part("whole", 2),
        part("half", 1),
        shared_counters=(CounterSet("card", {"units": Counter(Quantity.whole(2))}),),
        fallbacks={
            "DRAPartitionableDevices": lambda d: device("card") if d.name == "whole" else None
        },
    )
    harness = PublisherInMemory()
    assert list(settle(harness, reported, "consumesCounters")) == ["card"]
    hold(harness, "card")
    found = settle(harness, reported)
    assert list(found) == ["half", "card"]
    assert found["card"]["consumesCounters"][0]["counters"] == {"units": {"value": "2"}}


@pytest.mark.parametrize("dropped", [(), ("allowMultipleAllocations",)], ids=["on", "off"])
def test_an_idle_driver_lists_no_claims(dropped):
    harness = PublisherInMemory()
    for _ in range(30):
        harness.start()
        settle(harness, shared(), *dropped)
        harness.now += 300.0
    assert harness.claim_lists == 0


def test_a_gate_that_is_turned_off_is_noticed_without_a_new_list_of_slices():
    harness = PublisherInMemory()
    settle(harness, shared())
    harness.api.dropped = {"allowMultipleAllocations"}
    for seconds in (600.0, 5.0):
        harness.now += seconds
        harness.publish(shared())
    assert "quarter-0" in harness.api.names("a")

"""A vendor's fallback publishes hardware under other names; claims keep them across the change."""

from dataclasses import replace

import pytest

from dra_core.model.claims import AllocationResult
from dra_core.model.devices import (
    Capacity,
    Counter,
    CounterConsumption,
    RequestPolicy,
    RequestRange,
)
from dra_core.model.slices import CounterSet
from dra_core.model.taints import DeviceTaint
from dra_core.quantity import Quantity
from dra_testing.driver.publisher_in_memory import DRIVER, PublisherInMemory, device, pool

GI = {n: Quantity.parse(f"{n}Gi") for n in (10, 20, 30, 40, 60, 80)}
SHARING = ("allowMultipleAllocations", "requestPolicy")
GPU = device("gpu", allow_multiple_allocations=True, capacity={"memory": Capacity(GI[80])})


def quarters(whole):
    part = replace(whole, allow_multiple_allocations=None, capacity={"memory": Capacity(GI[20])})
    return [replace(part, name=f"quarter-{n}") for n in range(4)]


def shared(gpu=GPU, fallback=quarters):
    return pool("a", gpu, fallbacks={"DRAConsumableCapacity": fallback}, evict_after=lambda _: 0)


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
    settle(harness, reported, *SHARING)
    hold(harness, "quarter-0")
    hold(harness, "quarter-1")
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


def with_policy(policy):
    return replace(GPU, capacity={"memory": Capacity(GI[80], policy)})


def share_again(harness, reported, quarters_in_use):
    """Claims get quarters, and then the cluster begins to support shared devices."""
    settle(harness, reported, *SHARING)
    for number in range(quarters_in_use):
        hold(harness, f"quarter-{number}")
    return settle(harness, reported)


@pytest.mark.parametrize(
    ("policy", "quarters_in_use", "offered"),
    [
        pytest.param(None, 4, None, id="nothing is left"),
        pytest.param(RequestPolicy(GI[30]), 3, None, id="less than the default is left"),
        pytest.param(RequestPolicy(GI[20]), 3, "20Gi", id="just the default is left"),
        pytest.param(RequestPolicy(), 3, "20Gi", id="there is no default"),
    ],
)
def test_the_rest_of_a_device_is_offered_if_a_claim_fits(harness, policy, quarters_in_use, offered):
    found = share_again(harness, shared(with_policy(policy)), quarters_in_use)
    assert (found["gpu"]["capacity"]["memory"]["value"] if "gpu" in found else None) == offered


@pytest.mark.parametrize(
    ("maximum", "step", "published"),
    [
        pytest.param(GI[80], None, {}, id="a maximum above it"),
        pytest.param(GI[40], None, {"max": "40Gi"}, id="a maximum that just fits"),
        pytest.param(GI[30], GI[10], {"max": "30Gi", "step": "10Gi"}, id="a maximum below it"),
        pytest.param(None, GI[30], {"step": "30Gi"}, id="a step that just fits"),
        pytest.param(None, GI[40], {"max": "10Gi"}, id="a step beyond it"),
    ],
)
def test_a_range_of_requests_is_cut_to_the_40_gi_that_are_left(harness, maximum, step, published):
    """The API server refuses a range that exceeds the capacity."""
    policy = RequestPolicy(GI[10], valid_range=RequestRange(GI[10], maximum, step))
    memory = share_again(harness, shared(with_policy(policy)), 2)["gpu"]["capacity"]["memory"]
    assert memory["requestPolicy"]["validRange"] == {"min": "10Gi", **published}


def test_a_shared_device_in_use_stays_untainted_when_nothing_is_left_of_it(harness):
    share_again(harness, shared(), 3)
    hold(harness, "gpu", share_id="one", consumed_capacity={"memory": GI[10]})
    found = settle(harness, shared(replace(GPU, capacity={"memory": Capacity(GI[60])})))
    assert found["gpu"]["capacity"] == {"memory": {"value": "0"}}
    assert "taints" not in found["gpu"]


def test_a_device_is_not_shared_while_the_scheduler_may_still_allocate_its_parts(harness):
    settle(harness, shared(), *SHARING)
    harness.api.dropped = set()
    harness.relist()
    harness.publish(shared())
    assert harness.api.names("a") == []
    harness.run_for(10.0)
    assert harness.api.names("a") == ["gpu"]


def copies(count):
    """A fallback whose copies have no capacity of their own."""
    return lambda _: [device(f"copy-{n}") for n in range(count)]


def cores_and_memory(cores):
    default = RequestPolicy(Quantity.whole(cores // 4))
    capacity = {
        "cores": Capacity(Quantity.whole(cores), default),
        "memory": Capacity(GI[80], RequestPolicy(GI[20])),
    }
    return replace(GPU, capacity=capacity)


@pytest.mark.parametrize(
    ("reported", "cores", "left"),
    [
        pytest.param(shared(cores_and_memory(8), copies(4)), 1, 3, id="a small share"),
        pytest.param(shared(cores_and_memory(8), copies(4)), 5, 1, id="a share of many cores"),
        pytest.param(shared(cores_and_memory(0), copies(4)), 0, 3, id="a capacity of zero"),
        pytest.param(shared(GPU, copies(1)), 0, 0, id="one copy for the whole device"),
    ],
)
def test_a_share_displaces_as_many_copies_as_its_largest_part_needs(harness, reported, cores, left):
    settle(harness, reported)
    consumed = {"memory": GI[10], "cores": Quantity.whole(cores)}
    hold(harness, "gpu", share_id="one", consumed_capacity=consumed)
    found = settle(harness, reported, *SHARING)
    assert list(found) == [*(f"copy-{n}" for n in range(left)), "gpu"]


def test_a_share_that_is_not_prepared_yet_counts_beside_a_prepared_one(harness):
    settle(harness, shared())
    for share in ("prepared", "allocated"):
        hold(harness, "gpu", share_id=share, consumed_capacity={"memory": GI[20]})
    harness.prepared_results = {"claim-0": harness.results["claim-0"]}
    assert list(settle(harness, shared(), *SHARING)) == ["quarter-0", "quarter-1", "gpu"]


def test_a_part_in_use_is_not_displaced_by_a_share(harness):
    settle(harness, shared(), *SHARING)
    hold(harness, "quarter-3")
    settle(harness, shared())
    hold(harness, "gpu", share_id="one", consumed_capacity={"memory": GI[20]})
    found = settle(harness, shared(), *SHARING)
    assert set(found) == {"quarter-0", "quarter-1", "quarter-3", "gpu"}
    assert "taints" not in found["quarter-3"]


# -- devices that the driver renames


def renamed(*devices):
    """The driver now calls each device old-N by the name new-N."""
    return pool(
        "a",
        *devices,
        current_name=lambda name: name.replace("old", "new"),
        evict_after=lambda _: 0,
    )


def test_a_renamed_device_is_not_offered_while_a_claim_has_its_old_name(harness):
    settle(harness, pool("a", "old-1", device("old-0", attributes={"index": 0})))
    hold(harness, "old-0")
    found = settle(harness, renamed("new-0", "new-1"))
    assert list(found) == ["new-1", "old-0"]
    assert found["old-0"]["taints"] == [{"key": f"{DRIVER}/replaced", "effect": "NoSchedule"}]
    assert found["old-0"]["attributes"] == {"index": {"int": 0}}
    assert harness.notes == [], "no device was removed"
    harness.results.clear()
    assert list(settle(harness, renamed("new-0", "new-1"))) == ["new-0", "new-1"]


def test_each_renamed_device_loses_only_its_own_shares(harness):
    settle(harness, pool("a", replace(GPU, name="old-0"), replace(GPU, name="old-1")))
    hold(harness, "old-0", share_id="one", consumed_capacity={"memory": GI[10]})
    hold(harness, "old-1", share_id="two", consumed_capacity={"memory": GI[30]})
    found = settle(harness, renamed(replace(GPU, name="new-0"), replace(GPU, name="new-1")))
    assert found["new-0"]["capacity"]["memory"]["value"] == "70Gi"
    assert found["new-1"]["capacity"]["memory"]["value"] == "50Gi"


def test_one_of_several_copies_in_use_consumes_the_counters_of_its_device():
    taken = CounterConsumption("card", {"units": Counter(Quantity.whole(1))})
    reported = pool(
        "a",
        device("half", consumes_counters=(taken,)),
        shared_counters=(CounterSet("card", {"units": Counter(Quantity.whole(2))}),),
        fallbacks={"DRAPartitionableDevices": lambda _: [device("half-a"), device("half-b")]},
    )
    harness = PublisherInMemory()
    assert list(settle(harness, reported, "consumesCounters")) == ["half-a", "half-b"]
    hold(harness, "half-a")
    found = settle(harness, reported)
    assert found["half-a"]["consumesCounters"][0]["counters"] == {"units": {"value": "1"}}


def units(amount):
    return (CounterConsumption("card", {"units": Counter(Quantity.whole(amount))}),)


CARD = (CounterSet("card", {"units": Counter(Quantity.whole(4))}),)


@pytest.mark.parametrize(
    ("copies", "consumed"),
    [pytest.param(1, "4", id="the whole device"), pytest.param(2, "1", id="a part of it")],
)
def test_a_copy_with_counters_of_its_own_keeps_them_only_beside_others(harness, copies, consumed):
    parts = [device(f"copy-{number}", consumes_counters=units(1)) for number in range(copies)]
    gpu = device("gpu", consumes_counters=units(4), binds_to_node=True)
    fallbacks = {"DRADeviceBindingConditions": lambda _: parts}
    reported = pool("a", gpu, shared_counters=CARD, fallbacks=fallbacks)
    settle(harness, reported, "bindsToNode")
    hold(harness, "copy-0")
    found = settle(harness, reported)
    assert found["copy-0"]["consumesCounters"][0]["counters"] == {"units": {"value": consumed}}


def test_a_part_in_use_leaves_the_counters_to_the_rest_of_its_shared_device(harness):
    gpu = replace(GPU, consumes_counters=units(4))
    reported = replace(shared(gpu, lambda _: quarters(GPU)), shared_counters=CARD)
    found = share_again(harness, reported, 1)
    assert [name for name in found if "consumesCounters" in found[name]] == ["gpu"]


def test_a_prepared_part_keeps_its_size_although_all_slices_were_lost(harness):
    harness.prepared_results["claim"] = [AllocationResult("r", DRIVER, "a", "quarter-0")]
    found = settle(harness, shared())
    sizes = {name: found[name]["capacity"]["memory"]["value"] for name in found}
    assert sizes == {"gpu": "60Gi", "quarter-0": "20Gi"}


def test_a_prepared_former_name_blocks_its_device_although_all_slices_were_lost(harness):
    harness.prepared_results["claim"] = [AllocationResult("r", DRIVER, "a", "old-0")]
    assert list(settle(harness, renamed("new-0", "new-1"))) == ["new-1", "old-0"]

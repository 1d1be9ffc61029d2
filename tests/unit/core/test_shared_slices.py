"""Equal parts of devices are decoded once, and that changes no answer."""

import json
import random

import pytest

from dra_core import wire
from dra_core.allocation.allocator.counters import PoolCounters, consumed_counters
from dra_core.allocation.allocator.devices import Devices
from dra_core.errors import InvalidObject
from dra_core.model.devices import Counter, CounterConsumption, Device
from dra_core.model.slices import CounterSet
from dra_testing.objects.builders import resource_slice

PARTITION = {
    "name": "a",
    "attributes": {"index": {"int": 1}},
    "capacity": {"memory": {"value": "1Gi"}},
    "consumesCounters": [{"counterSet": "gpu", "counters": {"memory": {"value": "1Gi"}}}],
}


def parsed(node, *devices):
    return json.loads(json.dumps(resource_slice(node, *devices)))


@pytest.mark.parametrize("field", ["attributes", "capacity", "consumes_counters"])
def test_nodes_share_their_partitions_except_in_a_driver(field):
    slices = [parsed(node, PARTITION) for node in ("n1", "n2")]
    first, second = (wire.read_shared_slice(item).spec.devices[0] for item in slices)
    assert getattr(first, field) is getattr(second, field)
    own = wire.published_slice(slices[0]).devices[0]
    assert own == first
    assert getattr(own, field) is not getattr(first, field)


def test_true_does_not_pass_for_a_known_1():
    odd = {"name": "b", "attributes": {"index": {"int": True}}}
    with pytest.raises(InvalidObject, match=r"spec\.devices\[1\]\.attributes\[index\]"):
        wire.read_shared_slice(parsed("n1", PARTITION, odd))


@pytest.mark.parametrize(
    "difference",
    [
        {"attributes": {"index": {"int": 2}}},
        {"capacity": {"memory": {"value": "2Gi"}}},
        {"allowMultipleAllocations": True},
    ],
)
def test_a_selector_sees_each_difference_between_partitions(difference):
    expression = (
        "device.attributes['gpu.example.com'].index == 1 && !device.allowMultipleAllocations"
        " && device.capacity['gpu.example.com'].memory == quantity('1Gi')"
    )
    devices = Devices()
    devices.slice_changed("ADDED", parsed("n1", PARTITION, PARTITION | {"name": "b"} | difference))
    assert [d.is_selected_by(expression) for d in devices.pools()[0].devices] == [True, False]


def test_the_shortage_is_the_first_counter_of_the_pool_that_is_too_low():
    dice = random.Random(0)

    def amounts(count, most):
        return {name: Counter.of(dice.randint(0, most)) for name in dice.sample("abcde", count)}

    def device():
        consumed = CounterConsumption(dice.choice("xy"), amounts(2, 3))
        return Device("any", consumes_counters=(consumed,))

    for _ in range(300):
        counters = PoolCounters([CounterSet(name, amounts(4, 6)) for name in "xy"], [device()])
        needed = consumed_counters(device())
        too_low = (key for key, left in counters.left.items() if left < needed[key])
        assert counters.shortage(needed) == next(too_low, None)

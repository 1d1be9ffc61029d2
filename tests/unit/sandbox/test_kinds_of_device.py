"""Which devices the conformance checks take for different kinds."""

import pytest

from dra_core.model.devices import DeviceId
from dra_driver import api
from dra_sandbox.checks import kinds


def kinds_of(*devices):
    return list(map(str, kinds.group({DeviceId("d", "p", d.name): d for d in devices})))


def consumes(counter_set, counter, amount):
    return {
        "consumes_counters": [
            api.CounterConsumption(counter_set, {counter: api.Counter.of(amount)})
        ]
    }


def memory(amount):
    return {"capacity": {"memory": api.Capacity.of(amount)}}


PAIRS = {
    "other IDs": ({"attributes": {"uuid": "1"}}, {"attributes": {"uuid": "2"}}, 1),
    "another place": (consumes("card-0", "slot-0", 1), consumes("card-1", "slot-1", 1), 1),
    "other attributes": ({"attributes": {"whole": True}}, {"attributes": {"half": 0}}, 2),
    "another type": ({"attributes": {"type": "gpu"}}, {"attributes": {"type": "vfio"}}, 2),
    "another profile": ({"attributes": {"profile": "1g"}}, {"attributes": {"profile": "2g"}}, 2),
    "another capacity": (memory("1Gi"), memory("2Gi"), 2),
    "more of a counter": (consumes("card", "slots", 1), consumes("card", "slots", 2), 2),
    "shared": ({}, {"allow_multiple_allocations": True}, 2),
}


@pytest.mark.parametrize(("one", "other", "count"), PAIRS.values(), ids=PAIRS)
def test_two_devices(one, other, count):
    assert len(kinds_of(api.Device("a", **one), api.Device("b", **other))) == count


def test_further_sizes_come_after_other_types():
    small = api.Device("small", {"type": "gpu"}, **memory("1Gi"))
    large = api.Device("large", {"type": "gpu"}, **memory("2Gi"))
    assert kinds_of(small, large, api.Device("vfio", {"type": "vfio"})) == [
        "small",
        "vfio",
        "large",
    ]

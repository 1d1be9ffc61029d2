"""Whether the scheduler allocates from a pool, and what is wrong with its slices."""

import pytest

from dra_core import wire
from dra_core.pools import generations
from dra_core.pools.pool_state import in_use, pool_states
from dra_testing.objects import builders

ONE = {"value": "1"}


def part(name, *devices, **pool):
    """One slice of the pool n1."""
    return builders.resource_slice("n1", *devices, name=name, **pool)


def counter_set(name):
    item = part(name, count=2)
    item["spec"]["sharedCounters"] = [{"name": "card", "counters": {"memory": ONE}}]
    return item


def partition(**counter_by_set):
    consumed = [{"counterSet": s, "counters": {c: ONE}} for s, c in counter_by_set.items()]
    return builders.device("x", consumesCounters=consumed)


def state_of(slices):
    (state,) = pool_states(map(wire.read_shared_slice, slices))
    return state


X, Y = builders.device("x"), builders.device("y")
POOLS = {
    "complete": ([part("a", X, count=2), part("b", Y, count=2)], True, []),
    "an older generation is left": ([part("a", X), part("b", X, generation=2)], True, []),
    "partitions": ([counter_set("a"), part("b", partition(card="memory"), count=2)], True, []),
    "a slice is missing": ([part("a", X, count=2)], False, ["incomplete: 1 of 2 slices"]),
    "a slice too many": ([part("a", X), part("b", Y)], False, ["has 2 slices, but"]),
    "only the first count is right": (
        [part("b", Y, count=3), part("a", X, count=2)],
        True,
        ["different values of resourceSliceCount (2, 3)"],
    ),
    "a device twice": (
        [part("a", X, count=2), part("b", X, count=2)],
        False,
        ["2 devices named 'x'"],
    ),
    "a counter set twice": (
        [counter_set("a"), counter_set("b")],
        False,
        ["2 counter sets named 'card'"],
    ),
    "unknown counters": (
        [counter_set("a"), part("b", partition(board="memory", card="cores"), count=2)],
        False,
        ["consumes counter set 'board'", "consumes counter 'cores'"],
    ),
}


@pytest.mark.parametrize(("slices", "usable", "problems"), POOLS.values(), ids=POOLS)
def test_a_pool_is_usable_if_it_is_complete_and_valid(slices, usable, problems):
    state = state_of(slices)
    assert state.usable is usable
    for expected, found in zip(problems, state.problems, strict=True):
        assert expected in found


@pytest.mark.parametrize(("counts", "lacks"), [((2, 2), False), ((2, 3), True), ((1, 1), False)])
def test_a_pool_lacks_slices_if_any_slice_announces_more(counts, lacks):
    state = state_of([part("a", X, count=counts[0]), part("b", Y, count=counts[1])])
    assert generations.lacks_slices(state.slices) is lacks


@pytest.mark.parametrize("allocation", [{}, {"devices": {}}])
def test_an_allocation_without_results_uses_no_device(allocation):
    assert in_use(allocation) == []

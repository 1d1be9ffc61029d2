"""The cost and the memory of evictions do not grow with the cluster, or with time."""

import pytest

from dra_core.model.claims import AllocationResult, Consumer
from dra_core.model.reduced import ClaimInUse, PodClaim
from dra_operator.process.resources import RULES
from dra_testing.operator.eviction_harness import (
    DRIVER,
    Harness,
    a_claim,
    a_pod,
    a_rule,
    for_seconds,
    shutting_down,
    tainted,
)
from dra_testing.programs import work


def cluster(pools, *, namespaces=1, rule_per_pool=False, **limits):
    """Has two pods in each pool, whose devices are all tainted."""
    harness = Harness(**limits)
    for number in range(2 * pools):
        uid, namespace = f"u{number:05}", f"team-{number % namespaces}"
        result = AllocationResult("r", DRIVER, f"p{number // 2}", f"d{number}")
        consumer = Consumer("pods", f"pod-{uid}", uid)
        harness.update(ClaimInUse(namespace, uid, f"c{uid}", (result,), (consumer,)))
        harness.update(a_pod(uid, namespace=namespace, claims=(PodClaim(uid),)))
    if rule_per_pool:
        harness.update(*(a_rule(f"r{n}", driver=DRIVER, pool=f"p{n}") for n in range(pools)))
    else:
        harness.update(a_rule())
    return harness


@pytest.mark.parametrize(
    "shape",
    [{}, {"namespaces": 10_000}, {"rule_per_pool": True}],
    ids=["one rule", "a namespace for each pod", "a rule for each pool"],
)
def test_an_eviction_costs_the_same_among_ten_times_the_pools(shape):
    def cost(pools):
        harness = cluster(pools, pods_per_second=20.0, pool_share=0.25, **shape)
        harness.run(0.5)
        before = len(harness.evicted)
        steps = work.steps(lambda: harness.run(1))
        return steps / (len(harness.evicted) - before)

    assert cost(400) < 1.5 * cost(40)


def test_each_of_many_full_pools_goes_on_once_its_pod_is_overdue():
    harness = cluster(300, pool_share=0.25)
    harness.run(2)
    first = list(harness.evicted)
    assert len(first) == 300
    for uid in first:
        harness.update(shutting_down(uid, namespace="team-0", claims=(PodClaim(uid),)))
    harness.run(120)
    assert len(harness.evicted) == 600


def test_a_rule_that_is_deleted_before_its_pods_end_leaves_nothing():
    harness = tainted("u1")
    harness.run(1)
    harness.store.remove(RULES, ["r1"])
    harness.remove_pods("u1")
    assert harness.controller.progress("r1").terminated == 0


def test_a_pod_that_ends_within_its_toleration_leaves_the_queue():
    harness = Harness()
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(30)), a_rule())
    assert harness.controller.run_due().seconds == 30
    harness.remove_pods("u1")
    assert harness.controller.run_due().seconds > 30

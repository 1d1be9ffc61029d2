"""Which pods each change of an object affects, in whichever order events arrive."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest.mock import Mock

import pytest

from dra_core.model.claims import AllocationResult, Consumer
from dra_core.model.devices import DeviceId
from dra_core.model.health import UnhealthyResource
from dra_core.model.objects import Metadata
from dra_core.model.reduced import ClaimInUse, Controller, Pod, PodClaim, SliceTaints
from dra_core.model.taints import DeviceTaint, DeviceTaintRule, DeviceTaintSelector, RuleSpec
from dra_core.names import ClaimUID, DeviceName, DriverName, PodUID, PoolName
from dra_core.pools import taints
from dra_core.pools.taints import Rules
from dra_operator.cache.cluster import NO_PODS, ClusterCache, RulePreview
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES
from dra_testing.programs import work

T0 = datetime(2026, 1, 1, 12, 0, tzinfo=UTC)
DRIVER, POOL = DriverName("a.example.com"), PoolName("p")
TAINT = DeviceTaint("k", "NoExecute", "", T0)
OTHER_TAINT = DeviceTaint("other", "NoSchedule", "", T0)


def a_pod(uid: str = "u1", claim: str = "c", **other: Any) -> Pod:
    made = Pod("ns", f"pod-{uid}", PodUID(uid), (PodClaim(claim),), node="n")
    return replace(made, **other)


def a_claim(*users: str, uid: str = "c1", device: str = "d", **other: Any) -> ClaimInUse:
    result = AllocationResult("r", DRIVER, POOL, DeviceName(device))
    consumers = tuple(Consumer("pods", f"pod-{user}", user) for user in users)
    made = ClaimInUse("ns", "c", ClaimUID(uid), (result,), consumers)
    return replace(made, **other)


def a_slice(*tainted: str, uid: str = "s1", generation: int = 1, count: int = 1) -> SliceTaints:
    names = frozenset({DeviceName("d"), DeviceName("e"), *map(DeviceName, tainted)})
    taints = {DeviceName(name): (TAINT,) for name in tainted}
    return SliceTaints(uid, uid, DRIVER, POOL, generation, count, names, taints)


def a_rule(uid: str = "r1", taint: DeviceTaint = TAINT, **selector: Any) -> DeviceTaintRule:
    spec = RuleSpec(taint, DeviceTaintSelector(**selector))
    return DeviceTaintRule(Metadata(name=f"rule-{uid}", uid=uid), spec)


def cluster(*items: Any) -> ClusterCache:
    made = ClusterCache(lambda: T0 + timedelta(hours=1))
    for item in items:
        made.update(item)
    return made


def device(name: str, pool: str = POOL, driver: str = DRIVER) -> DeviceId:
    return DeviceId(DriverName(driver), PoolName(pool), DeviceName(name))


def pod_with_claim(uid: str, used: DeviceId, **pod: Any) -> tuple[Pod, ClaimInUse]:
    claim = a_claim(uid, uid=uid, name=uid, results=(AllocationResult("r", *used),))
    return a_pod(uid, claim=uid, **pod), claim


def three_pools() -> ClusterCache:
    """Each has a device "d" with a pod, which is named after the driver and the pool."""
    return cluster(
        *pod_with_claim("a/p", device("d")),
        *pod_with_claim("a/q", device("d", pool="q")),
        *pod_with_claim("b/p", device("d", driver="b.example.com")),
    )


def evict_at(cache: ClusterCache, uid: str = "u1") -> datetime | None:
    decision = cache.decide(uid)
    assert decision is not None
    return decision.evict_at


@pytest.mark.parametrize(
    "order", [(0, 1, 2), (0, 2, 1), (1, 0, 2), (1, 2, 0), (2, 0, 1), (2, 1, 0)]
)
@pytest.mark.parametrize("tainting", [a_rule(device="d"), a_slice("d")])
def test_the_order_of_events_does_not_matter(order: tuple[int, ...], tainting: Any) -> None:
    items = [a_pod(), a_claim("u1"), tainting]
    cache = cluster(*(items[i] for i in order[:2]))
    assert "u1" in (cache.update(items[order[2]]))
    assert evict_at(cache) == T0


def test_an_update_returns_the_affected_pods() -> None:
    shared = a_claim("u1", "u2")
    other = a_claim("u3", uid="c2", device="e", name="c-e")
    cache = cluster(a_pod("u1"), a_pod("u2"), a_pod("u3", "c-e"), shared, other, a_slice())
    assert cache.update(a_rule(device="d")) == {"u1", "u2"}
    assert cache.update(a_rule("r2", driver="b.example.com")) == NO_PODS
    assert cache.update(a_rule(device="e")) == {"u1", "u2", "u3"}, "also those selected before"
    assert cache.remove(RULES, "r1") == {"u3"}
    assert cache.update(a_slice("e")) == {"u3"}
    assert cache.update(a_slice("d")) == {"u1", "u2", "u3"}
    assert cache.remove(SLICES, "s1") == {"u1", "u2"}
    assert cache.update(replace(shared, reserved_for=())) == {"u1", "u2"}
    assert cache.remove(CLAIMS, "c2") == {"u3"}
    assert cache.remove(PODS, "u3") == {"u3"}


def test_an_unchanged_object_affects_no_pods() -> None:
    items: list[Any] = [a_pod(), a_claim("u1"), a_slice("d"), a_rule(device="d")]
    cache = cluster(*items)
    assert [cache.update(item) for item in items] == [NO_PODS] * 4
    assert [cache.remove(kind, "never") for kind in (PODS, CLAIMS, SLICES, RULES)] == [NO_PODS] * 4


def test_a_successor_under_the_same_name_is_another_pod() -> None:
    old = a_pod("u1", name="web-0")
    new = a_pod("u2", name="web-0", claims=(PodClaim("fresh"),))
    fresh = a_claim("u2", uid="c2", device="e", name="fresh")
    cache = cluster(old, a_claim("u1"), a_rule(device="d"), fresh, new)
    assert (evict_at(cache, "u1"), evict_at(cache, "u2")) == (T0, None)
    assert cache.remove(PODS, "u1") == {"u1"}
    assert evict_at(cache, "u2") is None


def test_a_claim_with_the_same_name_outlives_the_late_deletion_of_the_old_one() -> None:
    cache = cluster(a_pod(), a_claim("u1", device="d"), a_rule(device="d"))
    cache.update(a_claim("u1", uid="c2", device="e"))
    assert evict_at(cache) is None
    cache.remove(CLAIMS, "c1")
    assert evict_at(cache) is None
    cache.update(a_rule(device="e"))
    assert evict_at(cache) == T0


def test_a_claim_can_appear_later_in_the_status_of_a_pod() -> None:
    bare = a_pod(claims=())
    owner = Controller("", "Pod", "pod-u1", "u1")
    cache = cluster(bare, a_claim("u1", controller=owner), a_rule(device="d"))
    assert evict_at(cache) is None
    assert cache.update(replace(bare, claims=(PodClaim("c", generated=True),))) == {"u1"}
    assert evict_at(cache) == T0


def test_a_device_keeps_its_taints_while_a_new_generation_is_incomplete() -> None:
    cache = cluster(a_pod(), a_claim("u1"), a_slice("d"))
    new = replace(a_slice(uid="s2", generation=2, count=2), devices=frozenset({DeviceName("e")}))
    assert cache.update(new) == NO_PODS
    assert cache.remove(SLICES, "s1") == NO_PODS
    assert evict_at(cache) == T0
    rest = replace(a_slice(uid="s3", generation=2, count=2), devices=frozenset({DeviceName("d")}))
    assert cache.update(rest) == {"u1"}
    assert evict_at(cache) is None


def test_a_pool_without_slices_has_no_taints() -> None:
    cache = cluster(a_pod(), a_claim("u1"), a_slice("d"))
    assert cache.remove(SLICES, "s1") == {"u1"}
    assert evict_at(cache) is None


def test_only_running_pods_use_a_pool() -> None:
    cache = cluster(
        a_claim("u1", "u2", "u3"), a_pod("u1"), a_pod("u2", node=""), a_pod("u3", finished=True)
    )
    assert [pod.uid for pod in cache.pods_using((DRIVER, POOL))] == ["u1"]
    assert cache.pods_using((DRIVER, PoolName("other"))) == []


def test_removed_objects_leave_nothing_in_memory() -> None:
    cache = cluster(a_pod(), a_claim("u1"), a_slice("d"), a_rule(device="d"))
    elsewhere = replace(a_claim().results[0], pool=PoolName("q"))
    cache.update(a_claim("u1", results=(elsewhere,)))
    cache.update(a_pod(claims=(PodClaim("other"),)))
    for kind, uid in ((PODS, "u1"), (CLAIMS, "c1"), (SLICES, "s1"), (RULES, "r1")):
        assert cache.uids(kind) == {uid}
        cache.remove(kind, uid)
    (rules,) = (value for value in vars(cache).values() if isinstance(value, Rules))
    assert not any(v for v in (vars(cache) | vars(rules)).values() if isinstance(v, dict))
    assert cache.decide("u1") is None


def test_a_changed_rule_selects_other_devices() -> None:
    cache = cluster(a_pod(), a_claim("u1"), a_rule(driver=DRIVER, pool=POOL, device="d"))
    assert evict_at(cache) == T0
    assert cache.update(a_rule(driver=DRIVER, pool=POOL, device="e")) == {"u1"}
    assert evict_at(cache) is None
    for selector in ({}, {"driver": DRIVER}, {"pool": POOL, "device": "d"}):
        cache.update(a_rule(**selector))
        assert evict_at(cache) == T0, selector


@pytest.mark.parametrize("selector", [{"device": "d"}, {}])
def test_rules_for_other_devices_cost_no_time(selector: dict[str, Any]) -> None:
    def steps(rules):
        cache = cluster(*(a_rule(f"r{n}", driver=DRIVER, pool=f"p{n}") for n in range(rules)))
        for n in range(50):
            cache.update(a_pod(f"u{n}", f"c{n}"))
            cache.update(a_claim(f"u{n}", uid=f"c{n}", name=f"c{n}"))

        def taint():
            assert len(cache.update(a_rule("new", **selector))) == 50
            assert all(evict_at(cache, f"u{n}") == T0 for n in range(50))

        return work.steps(taint)

    assert steps(rules=500) < 1.2 * steps(rules=5)


def test_a_rule_for_one_device_does_not_visit_the_other_devices_of_its_pool() -> None:
    def steps(devices):
        names = [f"d{n}" for n in range(devices)]
        cache = cluster(a_slice(*names))
        for name in names:
            cache.update(a_pod(name, name))
            cache.update(a_claim(name, uid=name, name=name, device=name))

        def taint(name):
            rule = a_rule(name, driver=DRIVER, pool=POOL, device=name)
            assert cache.update(rule) == {name}
            expected = RulePreview(published=1, allocated=1, pods=1, namespaces=1)
            assert cache.preview(rule) == expected

        taint("d0")  # the first rule may index the pool
        return work.steps(lambda: taint("d1"))

    assert steps(devices=500) < 1.2 * steps(devices=5)


def test_a_large_pool_without_taints_is_not_read_for_each_slice(monkeypatch: Any) -> None:
    cache, counted = cluster(a_pod(), a_claim("u1")), Mock(wraps=taints.pool_taints)
    monkeypatch.setattr(taints, "pool_taints", counted)
    for number in range(100):
        cache.update(a_slice(uid=f"s{number}", count=100))
    assert counted.call_count == 1
    assert cache.update(a_slice("d", uid="s7", count=100)) == {"u1"}
    assert cache.update(a_slice(uid="s7", count=100)) == {"u1"}
    assert evict_at(cache) is None


@pytest.mark.parametrize(
    ("driver", "pool", "pods"),
    [
        pytest.param("", "", {"a/p", "a/q", "b/p"}, id="all"),
        pytest.param(DRIVER, "", {"a/p", "a/q"}, id="a driver"),
        pytest.param("", POOL, {"a/p", "b/p"}, id="a pool of any driver"),
        pytest.param(DRIVER, POOL, {"a/p"}, id="a pool of one driver"),
        pytest.param(DRIVER, "unknown", set(), id="an unknown pool"),
    ],
)
def test_drains_and_rules_select_devices_by_driver_and_pool(driver, pool, pods):
    cache = three_pools()
    assert cache.pods_with(cache.allocated_devices(driver, pool)) == pods
    assert cache.update(a_rule(driver=driver or None, pool=pool or None)) == pods


def test_a_rule_whose_selector_says_not_all_evicts_nobody():
    cache = cluster(a_pod(), a_claim("u1"), a_slice(), rule := a_rule(all=False))
    assert evict_at(cache) is None
    assert cache.preview(rule) == RulePreview(published=0, allocated=0, pods=0, namespaces=0)


def test_a_preview_counts_a_whole_pool_and_a_pod_of_which_one_claim_is_selected():
    pod = a_pod(claims=(PodClaim("c"), PodClaim("elsewhere")))
    results = (AllocationResult("r", *device("d", pool="q")),)
    elsewhere = a_claim("u1", uid="c2", name="elsewhere", results=results)
    cache = cluster(pod, a_claim("u1"), elsewhere, a_slice())
    expected = RulePreview(published=2, allocated=1, pods=1, namespaces=1)
    assert cache.preview(a_rule(pool=POOL)) == expected


def test_published_pools_are_selected_by_driver_and_name():
    other_pool = replace(a_slice(uid="s2"), pool=PoolName("q"))
    other_driver = replace(a_slice(uid="s3"), driver=DriverName("b.example.com"))
    cache = cluster(a_slice(), other_pool, other_driver)
    assert [pool.id for pool in cache.pools(DRIVER, POOL)] == [(DRIVER, POOL)]
    assert len(cache.pools()) == 3


def test_a_pool_that_is_not_published_has_no_slices_and_no_node():
    cache = cluster(replace(a_slice(), node="n"))
    assert cache.node_of((DRIVER, POOL)) == "n"
    cache.remove(SLICES, "s1")
    assert cache.node_of((DRIVER, POOL)) == ""
    assert cache.pool((DRIVER, POOL)).slices == ()


# -- what drains, repairs and attachments ask
def test_a_device_is_used_by_the_pods_that_its_claim_is_reserved_for():
    claim = a_claim("running", "terminating")
    pods = [a_pod("running"), a_pod("terminating", deleting=True), a_pod("not reserved")]
    ((found, users),) = cluster(claim, *pods).uses({device("d")})
    assert found == claim
    assert {pod.uid for pod in users} == {"running", "terminating"}


def test_a_node_uses_the_devices_of_all_existing_claims_of_its_own_pods():
    here = a_pod(claims=(PodClaim("deleted"), PodClaim("c")))
    cache = cluster(here, a_claim("u1"), *pod_with_claim("u2", device("e"), node="elsewhere"))
    assert cache.devices_used_on("n") == {device("d")}


@pytest.mark.parametrize(
    ("users", "names"),
    [pytest.param(["u1", "u2"], {"d"}, id="shared"), pytest.param(["u2"], set(), id="handed on")],
)
def test_a_finished_pod_uses_a_device_only_while_it_reserves_the_claim(users, names):
    cache = cluster(a_pod(finished=True), a_claim(*users))
    assert cache.devices_used_on("n") == set(map(device, names))


def test_admin_access_does_not_use_a_device():
    monitor = AllocationResult("r", *device("d"), admin_access=True)
    assert cluster(a_pod(), a_claim("u1", results=(monitor,))).uses({device("d")}) == []


@pytest.mark.parametrize(
    ("changes", "is_overdue"),
    [
        pytest.param([], False, id="running"),
        pytest.param([{"deleting": True}], True, id="terminating"),
        pytest.param([{"deleting": True, "finished": True}], False, id="containers have ended"),
        pytest.param([{"deleting": True}, {}], False, id="restored from a backup of etcd"),
    ],
)
def test_only_a_pod_that_still_terminates_becomes_overdue(changes, is_overdue):
    now = T0
    cache = ClusterCache(lambda: now)
    for item in (a_slice(), a_claim("u1"), a_pod(), *(a_pod(**change) for change in changes)):
        cache.update(item)
    now += timedelta(hours=1)
    assert bool(cache.overdue_terminations()) is is_overdue
    assert bool(cache.state_of(cache.pool((DRIVER, POOL))).overdue_pods) is is_overdue


@pytest.mark.parametrize(
    ("sources", "names"),
    [
        pytest.param([a_slice("d")], {"d"}, id="a slice"),
        pytest.param([a_slice(), a_rule(device="d")], {"d"}, id="a rule for a device"),
        pytest.param([a_slice(), a_rule(pool=POOL)], {"d", "e"}, id="a rule for a pool"),
        pytest.param([a_slice(), a_rule(device="x")], set(), id="an unpublished device"),
        pytest.param([a_slice(), a_rule(taint=OTHER_TAINT)], set(), id="a rule with another key"),
        pytest.param(
            [replace(a_slice(), taints={"d": (OTHER_TAINT, TAINT), "e": (OTHER_TAINT,)})],
            {"d"},
            id="a slice with several keys",
        ),
    ],
)
def test_devices_are_found_by_the_key_of_their_taint(sources, names):
    tainted = cluster(*sources).tainted_devices(lambda key: key == TAINT.key)
    assert tainted == set(map(device, names))


def test_a_rule_whose_key_has_changed_is_no_longer_found_by_the_old_one():
    cache = cluster(a_slice(), a_rule(), a_rule(taint=OTHER_TAINT))
    assert cache.tainted_devices(lambda key: key == TAINT.key) == set()


def test_the_state_of_a_pool_has_the_taints_of_rules_for_a_device_and_for_all():
    cache = cluster(a_slice(), a_rule("one", device="d"), a_rule("all", taint=OTHER_TAINT))
    state = cache.state_of(cache.pool((DRIVER, POOL)))
    assert [item.taint for item in state.taints_of(device("d"))] == [TAINT, OTHER_TAINT]
    assert [item.taint for item in state.taints_of(device("e"))] == [OTHER_TAINT]


def unhealthy_pod():
    return a_pod(unhealthy=(UnhealthyResource("c", "", f"{DRIVER}/{POOL}/d", "too hot"),))


@pytest.mark.parametrize(
    ("claims", "expected"),
    [
        pytest.param([a_claim("u1")], {device("d"): "too hot"}, id="its claim"),
        pytest.param([a_claim("u2")], {}, id="the claim has gone to another pod"),
        pytest.param([], {}, id="the claim is deleted"),
    ],
)
def test_a_pod_can_call_only_a_device_that_it_uses_unhealthy(claims, expected):
    assert cluster(unhealthy_pod(), *claims).unhealthy_devices() == expected


def test_a_report_about_health_ends_with_its_pod():
    cache = cluster(unhealthy_pod(), a_claim("u1"))
    cache.remove(PODS, "u1")
    assert cache.unhealthy_devices() == {}


@pytest.mark.parametrize(
    ("pods", "is_avoidable"),
    [
        pytest.param([a_pod(node="")], True, id="a waiting pod"),
        pytest.param([a_pod(node=""), a_pod("u2")], False, id="a waiting and a running pod"),
        pytest.param([a_pod(finished=True)], False, id="a finished pod"),
        pytest.param([], False, id="no pod"),
    ],
)
def test_a_tainted_allocation_is_given_up_only_while_all_its_pods_wait(pods, is_avoidable):
    cache = cluster(a_claim("u1", "u2"), a_rule(device="d"), *pods)
    assert (cache.avoidable_taint("c1") is not None) is is_avoidable


def test_a_deleted_claim_of_a_waiting_pod_has_no_taint_to_avoid():
    cache = cluster(a_pod(node=""), a_claim("u1"), a_rule(device="d"))
    pods = cache.remove(CLAIMS, "c1")
    assert cache.claims_of_unbound_pods(pods) == set()
    assert cache.avoidable_taint("c1") is None

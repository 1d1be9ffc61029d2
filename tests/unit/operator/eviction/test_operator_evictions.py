"""Scheduling, order, limits and retries of evictions, in virtual time."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import asdict, replace
from datetime import datetime, timedelta
from typing import Any

import pytest
import structlog.testing

from dra_core import times
from dra_core.errors import (
    ApiConflict,
    ApiError,
    ApiForbidden,
    ApiInvalid,
    ApiNotFound,
    ApiUnavailable,
    ApiUnreachable,
    DraError,
    InvalidObject,
)
from dra_core.model.claims import AllocationResult, Consumer
from dra_core.model.objects import Condition, Metadata
from dra_core.model.reduced import ClaimInUse, Controller, Pod, PodClaim, SliceTaints
from dra_core.model.taints import (
    DeviceTaint,
    DeviceTaintRule,
    DeviceTaintSelector,
    DeviceToleration,
    RuleSpec,
    RuleStatus,
)
from dra_core.names import ClaimUID, DeviceName, PoolName
from dra_core.wire import reduced
from dra_core.wire.reduced import CONFIRMED
from dra_operator.cache.cluster import RulePreview
from dra_operator.eviction.attempts import EVICTION as EVICTED
from dra_operator.eviction.attempts import EVICTION_BLOCKED as BLOCKED
from dra_operator.eviction.controller import ATTEMPTS, CANCELLED, Limits
from dra_operator.eviction.held_rules import HELD
from dra_operator.eviction.rule_conditions import EvictionProgress, in_progress
from dra_operator.eviction.stuck_objects import DRIVER_MISSING, STILL_ALLOCATED, STUCK
from dra_operator.process.interfaces import EvictionRefused, Mode
from dra_operator.process.resources import CLAIMS, RULES, SLICES
from dra_service.process.backoff import Backoff, RateLimiter
from dra_testing.objects import builders
from dra_testing.operator.eviction_harness import (
    DRIVER,
    POOL,
    T0,
    Harness,
    a_claim,
    a_pod,
    a_rule,
    a_rule_with_key,
    another_claim,
    for_seconds,
    shared,
    shutting_down,
    tainted,
)

TAINTED = "device a.example.com/p/d has the taint k:NoExecute (DeviceTaintRule r1)"


# -- times
@pytest.mark.parametrize(
    ("toleration", "since", "at"),
    [
        (None, 0.0, [0.0]),
        (None, 30.0, [30.0]),
        (for_seconds(60), 0.0, [60.0]),
        (for_seconds(60), -50.0, [10.0]),
        (for_seconds(60), -100.0, [0.0]),
        (for_seconds(None), 0.0, []),
        (for_seconds(-5), 0.0, [0.0]),
    ],
)
def test_a_pod_is_evicted_on_time_whenever_the_operator_was_started(
    toleration: DeviceToleration | None, since: float, at: list[float]
) -> None:
    harness = Harness()
    harness.update(a_pod(), a_claim("u1", toleration=toleration), a_rule(since=since))
    harness.run(500)
    assert harness.times() == at
    assert harness.events == [("u1", EVICTED)] * len(at)


@pytest.mark.parametrize("since", [times.LAST, times.LAST - timedelta(days=9), times.FIRST])
@pytest.mark.parametrize("seconds", [None, -(2**63), 60, 10**9, 2**63 - 1])
def test_extreme_times_are_handled(since: datetime, seconds: int | None) -> None:
    """They affect no other pod."""
    harness = Harness()
    harness.update(
        another_claim("far", for_seconds(seconds)), a_pod("far", claims=(PodClaim("x"),))
    )
    shared(harness, "near")
    taint = DeviceTaint("k", "NoExecute", "", since)
    extreme = DeviceTaintRule(Metadata(name="r2", uid="r2"), RuleSpec(taint, DeviceTaintSelector()))
    harness.update(extreme, a_rule(device="d"))
    harness.run(100)
    past = since == times.FIRST and seconds in (-(2**63), 60, 10**9)
    assert sorted(harness.evicted) == (["far", "near"] if past else ["near"])


def test_deleting_a_rule_in_time_cancels_the_eviction_with_an_event() -> None:
    harness = Harness()
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(60)), a_rule())
    harness.run(59)
    harness.store.remove(RULES, ["r1"])
    harness.run(500)
    assert harness.evicted == []
    assert harness.events == [("u1", CANCELLED)]


@pytest.mark.parametrize(("mode", "leading"), [(Mode.OBSERVE, True), (Mode.EVICT, False)])
def test_who_does_not_evict_cancels_an_eviction_without_an_event(mode, leading):
    harness = Harness()
    harness.mode, harness.leading = mode, leading
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(60)), a_rule())
    harness.run(30)
    harness.store.remove(RULES, ["r1"])
    assert (harness.metrics["evictions_cancelled_total"], harness.events) == (1, [])


def test_a_rule_that_is_deleted_during_a_refused_attempt_cancels_the_eviction():
    harness = tainted("u1")

    def delete_rule_and_refuse():
        harness.store.remove(RULES, ["r1"])
        assert harness.events == [], "the attempt may still succeed"
        return ApiUnavailable("503")

    harness.errors["evict"] = delete_rule_and_refuse
    harness.run(100)
    assert (harness.times(), harness.events) == ([0.0], [("u1", CANCELLED)])


@pytest.mark.parametrize(
    ("change", "at"),
    [(a_claim("u1", toleration=for_seconds(20)), 20.0), (a_rule(since=-20.0), 40.0)],
    ids=["toleration", "taint"],
)
def test_a_change_moves_a_scheduled_eviction_and_wakes_the_controller(change, at):
    harness = Harness()
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(60)), a_rule())
    harness.run(10)
    with structlog.testing.capture_logs() as logs:
        harness.update(change)
    assert harness.woken
    assert [line["event"] for line in logs] == ["eviction scheduled"]
    harness.run(100)
    assert harness.times() == [at]


def test_a_taint_that_is_added_anew_puts_a_scheduled_eviction_off():
    harness = Harness()
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(60)), a_rule())
    harness.run(30)
    harness.update(a_rule(since=30.0))
    harness.run(200)
    assert harness.times() == [90.0]


def test_a_scheduled_eviction_follows_the_changes_of_its_pod():
    harness = Harness()
    evicted = []
    harness.evict = evicted.append
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(60)), a_rule())
    harness.run(30)
    adopted = a_pod(controller="ReplicaSet")
    harness.update(adopted)
    harness.run(31)
    assert evicted == [adopted]


def test_a_second_taint_can_evict_earlier() -> None:
    harness = Harness()
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(60)), a_rule())
    harness.run(10)
    other = DeviceTaintRule(
        Metadata(name="r2", uid="r2"),
        RuleSpec(DeviceTaint("other", "NoExecute", "", harness.now()), DeviceTaintSelector()),
    )
    harness.update(other)
    harness.run(100)
    assert harness.times() == [10.0]


def test_an_eviction_stays_on_time_when_the_driver_replaces_the_tainted_slice():
    harness = Harness()
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(60)), a_tainted_slice("s1"))
    harness.run(30)
    harness.update(a_tainted_slice("s2"))
    harness.store.remove(SLICES, ["s1"])
    harness.run(100)
    assert harness.times() == [60.0]


def test_a_repeated_list_neither_delays_nor_repeats_an_eviction() -> None:
    harness = Harness()
    items = [a_pod(), a_claim("u1", toleration=for_seconds(60)), a_rule()]
    harness.update(*items)
    for _ in range(6):
        harness.run(9)
        harness.update(*items)
    harness.run(100)
    assert harness.times() == [60.0]


# -- pods
def test_a_pod_that_a_restore_of_etcd_brings_back_is_evicted_again():
    harness = tainted("u1")
    harness.run(1)
    harness.update(shutting_down("u1"))
    harness.run(10)
    assert harness.evicted == ["u1"]

    harness.update(a_pod("u1"))
    harness.run(10)
    assert harness.evicted == ["u1", "u1"]


def test_a_pod_that_a_restore_of_etcd_brings_back_counts_toward_the_share_again():
    harness = tainted("u1", "u2", pool_share=0.5)
    harness.run(0.2)
    harness.update(shutting_down("u1"))
    harness.update(a_pod("u1"))
    harness.run(10)
    assert harness.evicted == ["u1", "u1"]


def test_a_pod_that_terminates_anyway_is_not_evicted() -> None:
    harness = Harness()
    shared(harness, "u1", "u2", "u3")
    harness.update(a_rule(since=10.0))
    harness.run(1)
    harness.update(a_pod("u1", deleting=True))
    harness.remove_pods("u2")
    progress = harness.controller.progress("r1")
    assert (progress.pending, progress.terminating) == (1, 1)
    harness.run(100)
    assert harness.evicted == ["u3"]
    assert harness.events == [("u3", EVICTED)]


@pytest.mark.parametrize("error", [ApiNotFound("no pod"), ApiConflict("another UID")])
def test_a_pod_that_is_gone_or_replaced_is_not_evicted_again(error: ApiError) -> None:
    harness = tainted("u1")
    harness.errors["evict"] = lambda: error
    harness.run(10)
    assert harness.resyncs == 1
    harness.remove_pods("u1")  # by the resync
    harness.run(500)
    assert harness.evicted == ["u1"]
    assert harness.events == []


def test_the_youngest_pods_with_the_lowest_priority_are_evicted_first() -> None:
    harness = Harness(pods_per_second=1.0)
    harness.update(a_claim("old", "young", "vip", "poor"))
    harness.update(
        a_pod("vip", priority=1000, created=T0),
        a_pod("old", created=T0 - timedelta(days=2)),
        a_pod("young", created=T0 - timedelta(days=1)),
        a_pod("poor", priority=-5, created=T0 - timedelta(days=9)),
    )
    harness.update(a_rule())
    harness.run(10)
    assert harness.evicted == ["poor", "young", "old", "vip"]


@pytest.mark.parametrize("separated_by", ["pool", "namespace"])
def test_the_order_also_holds_across_pools_and_namespaces(separated_by):
    harness = Harness(pods_per_second=1.0)
    for uid, priority, days in (("vip", 1000, 0), ("old", 0, 2), ("poor", -5, 9), ("young", 0, 1)):
        place = {"pool": POOL, "namespace": "ns", separated_by: uid}
        result = AllocationResult("r", DRIVER, place["pool"], uid)
        own = {"namespace": place["namespace"]}
        created = T0 - timedelta(days=days)
        harness.update(
            a_claim(uid, name=uid, uid=uid, results=(result,), **own),
            a_pod(uid, claims=(PodClaim(uid),), priority=priority, created=created, **own),
        )
    harness.update(a_rule())
    harness.run(10)
    assert harness.evicted == ["poor", "young", "old", "vip"]


@pytest.mark.parametrize(
    ("priority_of_b", "order"), [(0, ["a1", "b1", "a2"]), (1000, ["a1", "a2", "b1"])]
)
def test_namespaces_take_turns_only_among_pods_of_equal_priority(priority_of_b, order):
    attempts = []
    harness = Harness(submit_attempt=attempts.append)  # the requests stay in flight
    for uid, namespace, priority in (("a1", "a", 0), ("a2", "a", 0), ("b1", "b", priority_of_b)):
        harness.update(
            a_claim(uid, device=uid, name=uid, uid=uid, namespace=namespace),
            a_pod(uid, claims=(PodClaim(uid),), priority=priority, namespace=namespace),
        )
    harness.update(a_rule())

    harness.run(10)
    for attempt in attempts:
        attempt()

    assert harness.evicted == order


def test_a_namespace_whose_requests_hang_gets_limited_threads_and_leaves_room_for_others():
    attempts = []
    harness = tainted(*(f"u{n}" for n in range(2 * ATTEMPTS)), submit_attempt=attempts.append)
    harness.run(10)
    assert len(attempts) == ATTEMPTS

    harness.update(a_claim("other", uid="c2", namespace="team"), a_pod("other", namespace="team"))
    harness.run(2)
    attempts[-1]()
    assert harness.evicted == ["other"]


def test_mode_observe_evicts_no_pod_and_writes_no_event() -> None:
    harness = tainted("u1", "u2")
    harness.mode = Mode.OBSERVE
    harness.run(500)
    harness.store.remove(RULES, ["r1"])
    harness.run(500)
    assert (harness.calls, harness.events) == ([], [])
    assert harness.metrics["evictions_observed_total"] == 2
    assert harness.metrics["evictions_cancelled_total"] == 0


def test_an_observed_eviction_is_overdue_while_nobody_else_evicts_the_pod() -> None:
    harness = tainted("u1")
    harness.mode = Mode.OBSERVE
    harness.run(10)
    assert not harness.controller.is_overdue()
    harness.run(30)
    assert harness.controller.is_overdue()
    harness.update(a_pod("u1", deleting=True))
    assert not harness.controller.is_overdue()


def test_only_the_leader_evicts_and_a_new_leader_continues() -> None:
    harness = tainted("u1")
    harness.leading = False
    harness.run(100)
    assert harness.calls == []
    assert not harness.controller.is_overdue(), "that is about the evictor of Kubernetes"
    harness.leading = True
    harness.run(1)
    assert harness.evicted == ["u1"]


def test_an_attempt_that_was_queued_evicts_no_pod_once_the_lease_is_lost():
    attempts = []
    harness = tainted("u1", submit_attempt=attempts.append)
    harness.run(1)
    harness.leading = False
    (attempt,) = attempts
    attempt()
    assert harness.calls == []


def test_a_taint_that_no_longer_exists_on_the_server_evicts_no_pod() -> None:
    harness = tainted("u1")
    harness.taint_exists = False
    harness.run(20)
    assert harness.evicted == []
    assert harness.resyncs > 0
    harness.taint_exists = True
    harness.run(60)
    assert harness.evicted == ["u1"]


# -- limits
def most_within(times: list[float], seconds: float) -> int:
    return max(sum(1 for t in times if start <= t < start + seconds) for start in times)


@pytest.mark.parametrize(("rate", "window", "most"), [(20.0, 1.0, 20), (0.5, 2.0, 1)])
def test_the_rate_is_not_exceeded_within_any_window(rate: float, window: float, most: int) -> None:
    uids = [f"u{n:03}" for n in range(100)]
    harness = tainted(*uids, pods_per_second=rate)
    harness.run(400)
    assert sorted(harness.evicted) == uids
    assert most_within(harness.times(), window) == most
    assert harness.times()[0] == 0.0


def test_the_rate_need_not_be_a_whole_number() -> None:
    rate = RateLimiter(2.5)
    assert rate.next_start(5.0) == 5.0
    rate.record_start(5.0)
    rate.record_start(5.5)
    assert rate.next_start(5.5) == 6.0


@pytest.mark.parametrize(("pods", "share", "most"), [(40, 0.25, 10), (3, 0.25, 1), (8, 1.0, 8)])
def test_only_a_share_of_a_pool_terminates_at_a_time(pods: int, share: float, most: int) -> None:
    uids = [f"u{n:02}" for n in range(pods)]
    harness = tainted(*uids, pool_share=share)
    harness.run(30)
    assert len(harness.evicted) == most, "no pod has terminated yet"
    harness.update(*(shutting_down(uid, grace_seconds=280) for uid in harness.evicted))
    harness.run(30)
    assert len(harness.evicted) == most, "terminating pods count"
    left, waiting = pods, harness.evicted
    while len(harness.evicted) < pods:
        harness.remove_pods(waiting.pop(0))
        left -= 1
        before = len(harness.evicted)
        harness.run(3)
        waiting += harness.evicted[before:]
        assert len(waiting) <= max(1, share * left)


def test_pods_that_an_earlier_leader_evicted_count_toward_the_share() -> None:
    harness = Harness(pool_share=0.25)
    uids = [f"u{n}" for n in range(40)]
    shared(harness, *uids)
    harness.update(*(shutting_down(uid) for uid in uids[:8]), a_rule())
    harness.run(10)
    assert len(harness.evicted) == 2, "ten pods are terminating"
    harness.remove_pods(*uids[:8])
    harness.run(10)
    assert len(harness.evicted) == 8, "a quarter of the 32 that are left"


def a_tainted_slice(uid):
    taints = {"d": (DeviceTaint("k", "NoExecute", "", T0),)}
    return SliceTaints(uid, uid, DRIVER, POOL, int(uid[1:]), 1, frozenset({"d"}), taints)


@pytest.mark.parametrize("watch_lags", [False, True])
@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize(("plural", "source"), [(RULES, a_rule), (SLICES, a_tainted_slice)])
def test_the_share_holds_when_the_source_of_a_taint_is_replaced(
    plural, source, overlaps, watch_lags
):
    harness = Harness(pool_share=0.25)
    shared(harness, *(f"u{n}" for n in range(8)))
    harness.update(source("s1"))
    harness.run(0.5)
    if not watch_lags:
        harness.update(*map(shutting_down, harness.evicted))
    harness.run(2.1)
    if overlaps:
        harness.update(source("s2"))
    harness.store.remove(plural, ["s1"])
    harness.update(source("s2"))
    harness.run(5)
    assert len(harness.evicted) == 2
    assert len(evicted_within(harness, 20, ())) == 8


def evicted_within(
    harness: Harness, seconds: int, hanging: Collection[str], **pod: Any
) -> list[str]:
    """Evicted pods terminate after a second, except those in ``hanging``."""
    for _ in range(seconds):
        for uid in set(harness.evicted):
            if uid in hanging:
                harness.update(shutting_down(uid, **pod))
            else:
                harness.remove_pods(uid)
        harness.run(1)
    return harness.evicted


@pytest.mark.parametrize(
    ("pod", "seconds", "why"),
    [
        ({"finalizers": ("example.com/keep",)}, 15, "it has the finalizers example.com/keep"),
        ({"grace_seconds": 30}, 45, "the kubelet of node n is running"),
        ({"grace_seconds": 3600}, 300, "its grace period is 3600 s"),
    ],
    ids=["finalizer", "no kubelet", "an hour of grace"],
)
def test_a_pod_that_does_not_terminate_delays_others_for_a_limited_time_and_is_reported(
    pod: dict[str, Any], seconds: int, why: str
) -> None:
    uids = [f"u{n}" for n in range(7)]
    harness = tainted(*uids, pool_share=0.25)
    assert evicted_within(harness, seconds, {"u0"}, **pod) == ["u0"]
    assert sorted(evicted_within(harness, 15, {"u0"}, **pod)) == uids
    assert [uid for uid, reason in harness.events if reason == STUCK] == ["u0"]
    (note,) = [note for note in harness.notes if "pod ns/pod-u0 has not terminated" in note]
    assert why in note
    assert harness.metrics["pods_stuck"] == 1


def test_pods_that_terminate_for_other_reasons_do_not_count_toward_the_share() -> None:
    """Ten pods of the pool restart, also on the tainted device."""
    harness = Harness(pool_share=0.25)
    restarting = [f"u{n}" for n in range(10)]
    harness.update(
        a_claim(*restarting), *(a_pod(u, deleting=True, grace_seconds=600) for u in restarting)
    )
    harness.update(another_claim("broken"), a_pod("broken", claims=(PodClaim("x"),)))
    harness.update(a_rule())
    harness.run(1)
    assert harness.evicted == ["broken"]
    harness.run(600)
    assert STUCK not in [reason for _, reason in harness.events], "they were not evicted"


@pytest.mark.parametrize("seconds", [None, 3600], ids=["for ever", "for an hour"])
def test_a_pod_that_tolerates_the_taint_and_is_evicted_by_others_delays_no_eviction(seconds):
    harness = Harness(pool_share=0.25)
    harness.update(a_claim("drained", toleration=for_seconds(seconds)), shutting_down("drained"))
    harness.update(another_claim("broken"), a_pod("broken", claims=(PodClaim("x"),)))
    harness.update(a_rule())
    harness.run(1)
    assert harness.evicted == ["broken"]
    harness.run(600)
    assert ("drained", STUCK) not in harness.events


def test_the_share_holds_for_pods_whose_eviction_was_just_cancelled():
    harness = Harness(pool_share=0.25)
    shared(harness, *(f"u{n}" for n in range(7)))
    harness.update(another_claim("first"), a_pod("first", claims=(PodClaim("x"),)))
    harness.update(a_rule("r1", device="e"), a_rule("tomorrow", since=86400, device="d"))
    harness.run(0.2)
    harness.store.remove(RULES, ["tomorrow"])
    harness.update(a_rule("now", device="d"))
    harness.run(10)
    assert harness.evicted == ["first", "u0", "u1"]


@pytest.mark.parametrize(
    ("mode", "leading", "events"),
    [
        pytest.param(Mode.EVICT, True, [("u1", STUCK)], id="the evictor"),
        pytest.param(Mode.OBSERVE, True, [], id="an observer"),
        pytest.param(Mode.EVICT, False, [], id="a standby replica"),
    ],
)
def test_only_who_evicts_reports_a_pod_that_does_not_terminate(mode, leading, events):
    harness = Harness()
    harness.mode = mode
    harness.leading = leading
    harness.update(a_claim("u1"), shutting_down("u1"), a_rule())
    harness.run(200)
    assert harness.events == events


def test_each_rule_and_pool_has_a_share_of_its_own() -> None:
    harness = Harness(**asdict(Limits(pods_per_second=1000.0)))
    for number, pool in enumerate(["p", "q"]):
        result = AllocationResult("r", DRIVER, PoolName(pool), DeviceName("d"))
        uids = [f"{pool}{n}" for n in range(8)]
        consumers = tuple(Consumer("pods", uid, uid) for uid in uids)
        harness.update(ClaimInUse("ns", pool, ClaimUID(pool), (result,), consumers))
        harness.update(*(a_pod(uid, claims=(PodClaim(pool),)) for uid in uids))
        harness.update(a_rule(f"r{number}", pool=pool))
    harness.run(5)
    assert sorted(uid[0] for uid in harness.evicted) == ["p", "p", "q", "q"]


# -- errors
def blocked(retry_after: float = 0.0) -> Callable[[], ApiError]:
    return lambda: EvictionRefused("429: would violate the budget", retry_after)


def test_a_blocked_eviction_is_retried_with_growing_pauses_and_reported_once() -> None:
    harness = tainted("u1")
    harness.errors["evict"] = blocked()
    harness.run(200)
    assert harness.times() == [0.0, 1.0, 3.0, 7.0, 15.0, 31.0, 63.0, 123.0, 183.0]
    del harness.errors["evict"]
    harness.run(100)
    assert harness.events == [("u1", BLOCKED), ("u1", EVICTED)]
    assert harness.times("delete") == []


def test_the_event_of_a_blocked_eviction_starts_with_the_budget():
    harness = tainted("u1")
    harness.errors["evict"] = lambda: EvictionRefused(
        "POST /api/v1/namespaces/ns/pods/pod-u1/eviction: 429: Cannot evict pod as it would "
        "violate the pod's disruption budget. The disruption budget web needs 2 healthy pods and "
        "has 2 currently"
    )
    harness.run(1)
    (note,) = harness.notes
    assert note == (
        "Warning PodDisruptionBudget web blocks the eviction: it needs 2 healthy pods and has 2 "
        f"currently. The pod must leave because {TAINTED}, which claim c does not tolerate"
    )


def test_retry_after_is_honored() -> None:
    harness = tainted("u1")
    harness.errors["evict"] = blocked(10.0)
    harness.run(35)
    assert harness.times() == [0.0, 10.0, 20.0, 30.0]


def test_a_retry_after_of_a_day_puts_an_eviction_off_for_two_minutes() -> None:
    harness = tainted("u1")
    harness.errors["evict"] = lambda: ApiUnavailable("503", 86400.0)
    harness.run(330)
    assert harness.times() == [0.0, 120.0, 240.0]


def test_a_blocked_pod_does_not_count_toward_the_share() -> None:
    harness = tainted("u1", "u2", pool_share=0.25)
    answers = iter([blocked()()])
    harness.errors["evict"] = lambda: next(answers, None)
    harness.run(0.5)
    assert harness.evicted == ["u1", "u2"]


def test_a_pod_that_cannot_be_evicted_in_time_is_deleted() -> None:
    harness = Harness(delete_after=30.0)
    harness.errors["evict"] = blocked(7.0)
    shared(harness, "u1")
    harness.update(a_rule(since=5.0))
    harness.run(200)
    assert [(at, what) for at, what, _ in harness.calls[-3:]] == [
        (35.0, "evict"),
        (35.0, "set condition"),
        (35.0, "delete"),
    ]
    assert harness.times("delete") == [35.0]
    cause = f"{TAINTED}, which claim c does not tolerate"
    assert harness.notes == [
        f"Warning {cause}, but the eviction failed: {blocked()()}",
        f"deleted because {cause}",
        f"Normal Evicted: {cause}",
    ]


def test_a_pod_is_evicted_and_not_deleted_if_its_budget_allows_that_in_time():
    harness = tainted("u1", delete_after=30.0)
    harness.errors["evict"] = lambda: blocked()() if harness.seconds < 5 else None
    harness.run(200)
    assert harness.times() == [0.0, 1.0, 3.0, 7.0]
    assert harness.times("delete") == []


def test_a_forbidden_deletion_is_retried_with_pauses():
    harness = tainted("u1", delete_after=0.0)
    harness.errors["evict"] = blocked()
    harness.errors["delete"] = lambda: ApiForbidden("403: cannot delete pods")
    harness.run(20)
    assert harness.times("delete") == [0.0, 1.0, 3.0, 7.0, 15.0]


def test_a_webhook_that_refuses_with_not_found_is_reported_and_the_pod_is_not_deleted():
    harness = tainted("u1", delete_after=30.0)
    harness.errors["evict"] = lambda: ApiNotFound("404: denied by a webhook with this status")
    harness.run(120)
    assert harness.events == [("u1", BLOCKED)]
    assert harness.times("delete") == []


def test_the_events_of_an_eviction_say_that_the_toleration_has_expired() -> None:
    harness = Harness(delete_after=30.0)
    harness.errors["evict"] = blocked(7.0)
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(20)), a_rule())
    harness.run(200)
    cause = f"{TAINTED}, and the toleration of claim c has expired after 20 s"
    assert harness.notes == [
        f"Warning {cause}, but the eviction failed: {blocked()()}",
        f"deleted because {cause}",
        f"Normal Evicted: {cause}",
    ]


def test_other_errors_are_retried_too() -> None:
    harness = tainted("u1")
    answers = iter([ApiForbidden("403"), ApiError("418"), ApiUnavailable("503"), None])
    harness.errors["evict"] = lambda: next(answers)
    harness.run(100)
    assert harness.times() == [0.0, 1.0, 3.0, 7.0]
    assert harness.events == [("u1", EVICTED)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "error",
    [
        ApiUnavailable("500: more than one PodDisruptionBudget"),
        ApiUnavailable("no answer: a webhook hangs"),
        ApiForbidden("403: denied by a webhook"),
        ApiInvalid("422: invalid"),
        ApiNotFound("404: denied by a webhook with this status"),
        InvalidObject("DeviceTaintRule 'r1': spec is missing"),
    ],
)
def test_a_lasting_error_is_reported_in_an_event_on_the_pod(error: DraError) -> None:
    harness = tainted("u1")
    harness.errors["evict"] = lambda: error
    harness.run(120)
    assert harness.events == [("u1", BLOCKED)]
    assert [n for n in harness.notes if n.endswith(f", but the eviction failed: {error}")]
    harness.run(3600)
    assert len(harness.events) > 1, "API servers keep Events for an hour"


def test_an_error_right_after_an_outage_is_not_reported() -> None:
    harness = tainted("u1")
    answers = iter([*[ApiUnreachable("no connection")] * 9, ApiUnavailable("503: starting")])
    harness.errors["evict"] = lambda: next(answers, None)
    harness.run(200)
    assert harness.events == [("u1", EVICTED)]


def test_each_type_of_error_is_reported() -> None:
    harness = Harness()
    harness.errors["evict"] = lambda: (
        blocked()() if harness.seconds < 30 else ApiUnavailable("500: two budgets")
    )
    shared(harness, "u1")
    harness.update(a_rule())
    harness.run(100)
    assert [note.rpartition(": ")[2] for note in harness.notes if "eviction failed" in note] == [
        "would violate the budget",
        "two budgets",
    ]


def test_a_pod_whose_eviction_is_forbidden_is_deleted_in_time_too() -> None:
    harness = tainted("u1", delete_after=30.0)
    harness.errors["evict"] = lambda: ApiForbidden("403: denied by a webhook")
    harness.run(200)
    assert harness.times("delete") == [30.0]


def test_the_time_until_deletion_counts_from_the_first_refusal() -> None:
    """The taint is an hour old, and another rule for the pod comes later."""
    harness = Harness(delete_after=30.0)
    harness.errors["evict"] = blocked()
    shared(harness, "u1")
    harness.update(a_rule(since=-3600.0))
    harness.run(10)
    harness.update(a_rule("r2", since=10.0))
    harness.run(200)
    assert harness.times("delete") == [30.0]


def test_the_time_until_deletion_begins_anew_after_the_eviction_was_put_off():
    harness = tainted("u1", delete_after=30.0)
    harness.errors["evict"] = blocked()
    harness.run(10)
    harness.update(a_rule(since=100.0))
    harness.run(200)
    assert harness.times("delete") == [130.0]


def test_a_pod_is_evicted_soon_after_a_long_outage() -> None:
    harness = tainted("u1")
    harness.errors["evict"] = lambda: ApiUnreachable("no answer") if harness.seconds < 250 else None
    harness.run(400)
    assert 250.0 <= harness.times()[-1] <= 260.0
    assert harness.events == [("u1", EVICTED)]


def test_deleting_a_rule_cancels_a_blocked_eviction() -> None:
    harness = tainted("u1")
    harness.errors["evict"] = blocked()
    harness.run(2)
    harness.store.remove(RULES, ["r1"])
    del harness.errors["evict"]
    harness.run(100)
    assert harness.times() == [0.0, 1.0]
    assert harness.events == [("u1", BLOCKED), ("u1", CANCELLED)]


def test_backoff_doubles_up_to_its_maximum() -> None:
    backoff = Backoff(1.0, 60.0)
    assert [backoff.delay(n) for n in (1, 2, 3, 7, 1000)] == [1.0, 2.0, 4.0, 60.0, 60.0]
    assert backoff.delay(1, 10.0) == 10.0


def test_metrics_show_the_states_of_evictions() -> None:
    harness = tainted("u1", "u2", pool_share=0.5)
    harness.run(2)
    harness.controller.run_due()
    assert harness.metrics["evictions/terminating"] == 1
    assert harness.metrics["evictions/due"] == 1
    assert harness.metrics["eviction_attempts_total/evicted"] == 1
    assert harness.metrics["eviction_attempts_total/blocked"] == 0, "exported from the start"
    assert harness.metrics["eviction_overdue_seconds"] == pytest.approx(2, abs=1)
    harness.update(a_pod("u1", finished=True))
    harness.run(2)
    harness.controller.run_due()
    assert harness.metrics["pods_terminated_total"] == 1
    assert harness.metrics["eviction_overdue_seconds"] == 0


def test_the_overdue_metric_shows_the_eviction_that_has_waited_longest():
    harness = Harness()
    harness.errors["evict"] = blocked()
    harness.update(a_claim("late"), a_pod("late"))
    harness.update(
        another_claim("later", for_seconds(600)), a_pod("later", claims=(PodClaim("x"),))
    )
    harness.update(a_rule(since=-100))
    harness.run(0)
    assert harness.metrics["eviction_overdue_seconds"] == 100


def test_a_rule_for_too_many_pods_is_held_until_it_is_confirmed() -> None:
    harness = Harness(hold_share=0.2)
    shared(harness, *(f"u{n}" for n in range(40)))
    others = [a_pod(f"o{n}", claims=(PodClaim("other"),)) for n in range(10)]
    harness.update(*others, a_rule())
    harness.run(60)
    assert harness.evicted == []
    assert harness.events == [("r1", HELD)], "once, about the rule"
    assert harness.metrics["rules_held_total"] == 1
    assert "would evict 40 of the 50 pods that use devices" in harness.notes[-1]
    assert harness.controller.progress("r1") == EvictionProgress(40, 0, 1, 0, held=True)
    rule = a_rule()
    harness.update(replace(rule, metadata=replace(rule.metadata, annotations={CONFIRMED: "true"})))
    harness.run(5)
    assert len(harness.evicted) == 40
    assert not harness.controller.progress("r1").held


def test_a_rule_for_few_pods_is_never_held() -> None:
    harness = tainted(*(f"u{n}" for n in range(10)), hold_share=0.0)
    harness.run(5)
    assert len(harness.evicted) == 10


@pytest.mark.parametrize(
    ("others", "is_held"),
    [
        pytest.param({}, False, id="running"),
        pytest.param({"finished": True}, True, id="finished"),
        pytest.param({"node": ""}, True, id="not scheduled"),
    ],
)
def test_only_running_pods_make_a_rule_look_narrow(others, is_held):
    harness = tainted(*(f"u{n}" for n in range(11)), hold_share=0.5)
    harness.update(*(a_pod(f"o{n}", claims=(PodClaim("other"),), **others) for n in range(11)))
    harness.run(5)
    assert len(harness.evicted) == (0 if is_held else 11)


def test_a_taint_in_a_slice_is_never_held():
    harness = Harness(hold_share=0.5)
    shared(harness, *(f"u{n}" for n in range(11)))
    harness.update(a_tainted_slice("s1"))
    harness.run(5)
    assert len(harness.evicted) == 11


def test_a_restart_with_a_hold_share_of_one_releases_a_held_rule():
    harness = Harness(hold_share=1.0)
    shared(harness, "u1")
    condition = Condition("EvictionInProgress", "True", "Held", observed_generation=1)
    harness.update(replace(changed(a_rule(), generation=1), status=RuleStatus((condition,))))
    harness.run(5)
    assert harness.evicted == ["u1"]


def test_deleting_another_rule_does_not_release_a_held_one():
    harness = tainted(*(f"u{n}" for n in range(11)), hold_share=0.5)
    harness.update(a_rule("r2", device="e"))
    harness.run(5)
    harness.remove_pods("u0")  # a new rule for the other ten would not be held
    harness.store.remove(RULES, ["r2"])
    harness.run(5)
    assert harness.evicted == []


@pytest.mark.parametrize(("seconds", "at"), [(30, [30.0]), (None, [])], ids=["30 s", "for ever"])
def test_a_hold_leaves_a_pod_to_the_taint_that_it_was_already_tolerating(seconds, at):
    harness = Harness(hold_share=0.5)
    shared(harness, *(f"u{n}" for n in range(11)))
    harness.update(another_claim("u1", for_seconds(seconds)))
    harness.update(a_pod("u1", claims=(PodClaim("c"), PodClaim("x"))))
    harness.update(a_rule("narrow", device="e"), a_rule("wide", device="d"))
    harness.run(100)
    assert harness.times() == at


def test_a_held_rule_does_not_affect_other_rules() -> None:
    harness = Harness(hold_share=0.5)
    shared(harness, *(f"u{n}" for n in range(40)))
    harness.update(another_claim("x"), a_pod("x", claims=(PodClaim("x"),)))
    harness.update(a_rule(device="d"), a_rule("r2", device="e"))
    harness.run(5)
    assert harness.evicted == ["x"]


def test_a_pod_of_a_held_rule_is_evicted_because_of_another_taint() -> None:
    harness = Harness(hold_share=0.5)
    uids = [f"u{n}" for n in range(20)]
    shared(harness, *uids)
    harness.update(another_claim("u1", for_seconds(30)))
    harness.update(a_pod("u1", claims=(PodClaim("c"), PodClaim("x"))), a_rule(device="d"))
    harness.run(5)
    assert harness.controller.progress("r1").held
    harness.update(a_rule("r2", since=0.0, device="e"))
    harness.run(20)
    assert harness.evicted == [], "still tolerated"
    harness.run(20)
    assert (harness.evicted, harness.times()) == (["u1"], [30.0])
    assert "(DeviceTaintRule r2), and the toleration of claim x has expired" in harness.notes[-1]
    assert harness.controller.progress("r1").held


def changed(rule: DeviceTaintRule, **metadata: Any) -> DeviceTaintRule:
    return replace(rule, metadata=replace(rule.metadata, **metadata))


def test_a_rule_is_held_until_it_is_confirmed_or_changed() -> None:
    harness = Harness(hold_share=0.5)
    uids = [f"u{n}" for n in range(20)]
    shared(harness, *uids)
    rule = changed(a_rule(), generation=1)
    harness.update(rule)
    harness.run(5)
    harness.update(*(a_pod(f"o{n}", claims=(PodClaim("other"),)) for n in range(100)))
    harness.run(5)
    harness.remove_pods(*uids[:10])
    harness.run(5)
    harness.update(changed(rule, annotations={CONFIRMED: "false"}))
    harness.run(5)
    assert harness.evicted == [], "neither confirmed nor changed"
    assert harness.events == [("r1", HELD)]
    harness.update(changed(rule, generation=2))
    harness.run(5)
    assert harness.evicted == sorted(uids[10:])


@pytest.mark.parametrize(("observed", "held"), [(1, True), (0, False)])
def test_a_new_leader_holds_what_the_last_one_held(observed: int, held: bool) -> None:
    harness = Harness(hold_share=0.5)
    uids = [f"u{n}" for n in range(20)]
    shared(harness, *uids)
    harness.update(*(a_pod(f"o{n}", claims=(PodClaim("other"),)) for n in range(100)))
    condition = Condition("EvictionInProgress", "True", "Held", observed_generation=observed)
    rule = replace(changed(a_rule(), generation=1), status=RuleStatus((condition,)))
    for status in (rule.status, None):  # the condition is removed
        harness.update(replace(rule, status=status))
        harness.run(5)
        assert harness.controller.progress("r1").held is held
        assert len(harness.evicted) == (0 if held else 20)


def annotated(generation: int, value: str | None, message: str = "") -> DeviceTaintRule:
    """As the operator reads it. ``message`` is that of its condition about this generation."""
    condition = {"type": "EvictionInProgress", "status": "True", "reason": "PodsPendingEviction"}
    condition |= {"message": message, "observedGeneration": generation}
    annotations = {} if value is None else {CONFIRMED: value}
    metadata = {"uid": "r1", "generation": generation, "annotations": annotations}
    item = builders.taint_rule("r1", {}, builders.taint("k"), **metadata)
    return reduced.rule(item | {"status": {"conditions": [condition]}})


IN_PROGRESS = in_progress(EvictionProgress(pending=20, confirmed=True), 2, None).message


@pytest.mark.parametrize(
    ("history", "listed", "confirmed"),
    [
        ([(1, "true")], True, True),
        ([(1, "true"), (2, "true")], False, False),
        ([(1, "1"), (2, "1")], False, False),
        ([(1, "true"), (2, "true"), (2, None), (2, "true")], False, True),
        ([(2, None), (2, "true")], True, True),
        ([(1, None), (2, "true")], False, True),  # one update changes and confirms the rule
        ([(1, None), (2, "true")], True, False),  # it may have been confirmed, then changed
        ([(2, "true", "20 pods in 1 namespace pending eviction.")], True, False),  # by 143b76f
        ([(2, "true", IN_PROGRESS)], True, True),  # the last leader had accepted it
        ([(2, "true", IN_PROGRESS), (2, None, IN_PROGRESS)], False, False),
        ([(2, "2")], True, True),
        ([(1, "")], True, False),
    ],
)
def test_a_confirmation_counts_for_the_spec_that_it_was_given_for(
    history: list[Any], listed: bool, confirmed: bool
) -> None:
    harness = Harness(hold_share=0.5)
    shared(harness, *(f"u{n}" for n in range(20)))
    for version in history:
        harness.store.update(annotated(*version), listed=listed)
    harness.run(5)
    assert len(harness.evicted) == 20 * confirmed


def test_a_held_rule_with_an_outdated_confirmation_names_the_value_that_releases_it():
    harness = Harness(hold_share=0.5)
    shared(harness, *(f"u{n}" for n in range(11)))
    harness.update(annotated(1, "true"), annotated(2, "true"))
    harness.run(5)
    assert f'until it has the annotation {CONFIRMED}: "2"' in harness.notes[-1]
    harness.update(annotated(2, "2"))
    harness.run(5)
    assert len(harness.evicted) == 11


@pytest.mark.parametrize("value", ["true", "2"])
def test_the_condition_hands_a_confirmation_over_to_the_next_leader(value):
    first = Harness(hold_share=0.5)
    second = Harness(hold_share=0.5)
    for harness in (first, second):
        shared(harness, *(f"u{n}" for n in range(11)))
    first.update(annotated(2, None), annotated(2, value))
    message = in_progress(first.controller.progress("r1"), 2, None).message
    assert f'confirmed by the annotation {CONFIRMED}: "{value}"' in message

    second.store.update(annotated(2, value, message), listed=True)
    second.run(5)
    assert len(second.evicted) == 11


def managed(harness: Harness, uid: str, *, generated: bool, age: float = 0.0, **claim: Any) -> None:
    """A new pod of a ReplicaSet that has got the device, with the claim of the same name."""
    owner = Controller("", "Pod", uid, uid) if generated else None
    pod = a_pod(uid, claims=(PodClaim(uid, generated),), controller="ReplicaSet")
    own = a_claim(uid, name=uid, uid=uid, controller=owner, **claim)
    harness.update(own, replace(pod, created=harness.now() - timedelta(seconds=age)))


@pytest.mark.parametrize(
    ("generated", "toleration", "advice"),
    [
        (False, None, "scale the workload to zero"),
        (True, for_seconds(3), "remove the toleration"),
        (True, None, "check that kube-scheduler"),
    ],
)
def test_a_replacement_that_gets_the_same_device_is_not_evicted(
    generated: bool, toleration: DeviceToleration | None, advice: str
) -> None:
    """Pods that are newer than ``timeAdded`` are evicted if they were there first."""
    harness = Harness(delete_after=0.0)
    for uid in ("old-1", "old-2"):
        managed(harness, uid, generated=generated, toleration=toleration)
    harness.update(a_rule(since=-3600))
    harness.run(5)
    managed(harness, "new", generated=generated, toleration=toleration)
    shared(harness, "bare", created=harness.now())
    harness.run(60)
    assert harness.evicted == ["old-1", "old-2", "bare"]
    assert harness.events.count(("new", BLOCKED)) == 1
    assert harness.metrics["pods_not_evicted_total"] >= 1
    assert advice in harness.controller.progress("r1").advice
    harness.store.remove(RULES, ["r1"])
    harness.run(120)
    harness.update(a_rule(since=-3600))
    harness.run(5)
    assert harness.evicted[-1] == "new", "a new taint begins anew"


def test_a_replacement_is_evicted_if_that_frees_it_of_another_tainted_device():
    harness = Harness()
    owner = Controller("", "Pod", "pod-u1", "u1")
    claims = (PodClaim("c"), PodClaim("x", generated=True))
    harness.update(a_claim("u1"), replace(another_claim("u1"), controller=owner))
    harness.update(a_pod(claims=claims, controller="ReplicaSet", created=T0), created_at(-10))
    harness.run(5)
    assert harness.evicted == ["u1"]


def test_a_new_leader_does_not_evict_pods_that_joined_a_tainted_claim() -> None:
    harness = Harness()
    harness.run(5)
    managed(harness, "new", generated=False)
    harness.update(changed(a_rule(), generation=1, creation_timestamp=T0))
    harness.run(60)
    assert (harness.evicted, harness.events) == ([], [("new", BLOCKED)])


@pytest.mark.parametrize(
    ("generated", "created", "is_evicted"),
    [
        pytest.param(False, -1, True, id="named claim, created before the taint"),
        pytest.param(False, 0, False, id="named claim, created with the taint"),
        pytest.param(True, 1, True, id="own claim, before the scheduler saw the taint"),
        pytest.param(True, 2, False, id="own claim, after the scheduler saw the taint"),
    ],
)
def test_a_pod_that_gets_the_device_late_is_evicted_unless_its_successor_would_get_it_too(
    generated, created, is_evicted
):
    harness = Harness()
    managed(harness, "old", generated=generated, age=3600)
    harness.update(a_rule())
    harness.run(10)
    managed(harness, "late", generated=generated, age=10 - created)
    harness.run(60)
    assert ("late" in harness.evicted) is is_evicted


@pytest.mark.parametrize(
    ("seconds", "is_evicted"),
    [
        pytest.param(None, False, id="tolerated for ever"),
        pytest.param(3600, False, id="still tolerated"),
        pytest.param(30, True, id="no longer tolerated"),
    ],
)
def test_a_replacement_is_evicted_only_once_a_second_taint_is_due(seconds, is_evicted):
    harness = Harness()
    managed(harness, "old", generated=False)
    harness.update(a_rule_with_key("first"))
    harness.run(5)
    managed(harness, "new", generated=False, toleration=for_seconds(seconds))
    harness.update(a_rule(since=5))
    harness.run(60)
    assert ("new" in harness.evicted) is is_evicted


def created_at(seconds, generation=1):
    """A rule whose taint is backdated by an hour."""
    timestamp = T0 + timedelta(seconds=seconds)
    return changed(a_rule(since=-3600), generation=generation, creation_timestamp=timestamp)


@pytest.mark.parametrize(
    "source",
    [
        pytest.param(created_at(6), id="the rule is newer than the pod"),
        pytest.param(created_at(5), id="both are from the same second"),
        pytest.param(created_at(0, generation=2), id="the selector may have changed"),
        pytest.param(a_tainted_slice("s1"), id="a slice"),
    ],
)
def test_a_pod_with_a_named_claim_is_evicted_if_it_may_be_older_than_the_taint(source):
    harness = Harness()
    harness.run(5)
    managed(harness, "u1", generated=False)
    harness.run(1)
    harness.update(source)
    harness.run(60)
    assert harness.evicted == ["u1"]


def test_the_advice_for_a_claim_that_a_pod_group_holds_is_to_delete_the_group():
    harness = Harness()
    group = Consumer("podgroups", "g", "g1", api_group="scheduling.k8s.io")
    harness.update(a_claim(reserved_for=(group,)), created_at(-10))
    harness.update(a_pod(group="g", controller="Job", created=T0))
    harness.run(5)
    assert harness.evicted == []
    assert "delete the PodGroup" in harness.controller.progress("r1").advice


def test_a_rule_that_has_begun_to_evict_is_not_held_when_other_pods_terminate() -> None:
    harness = Harness(hold_share=0.5, pods_per_second=1.0)
    others = [f"o{n}" for n in range(20)]
    shared(harness, *(f"u{n}" for n in range(15)))
    harness.update(*(a_pod(uid, claims=(PodClaim("other"),)) for uid in others), a_rule())
    harness.update(a_rule("unrelated", device="e"))
    harness.run(2.5)
    harness.remove_pods(*others)
    harness.store.remove(RULES, ["unrelated"])
    harness.run(20)
    assert len(harness.evicted) == 15


def test_the_mode_can_change_at_any_time() -> None:
    harness = tainted("u1", "u2")
    harness.mode = None
    harness.run(10)
    assert (harness.evicted, harness.metrics["evictions_observed_total"]) == ([], 0), "undecided"
    harness.mode = Mode.OBSERVE
    harness.run(10)
    assert (harness.evicted, harness.metrics["evictions_observed_total"]) == ([], 2.0)
    harness.mode = Mode.EVICT
    harness.run(1)
    assert sorted(harness.evicted) == ["u1", "u2"]


def test_the_progress_of_a_rule_counts_each_pod_once() -> None:
    harness = Harness()
    shared(harness, "u1", "u2")
    harness.update(a_rule(), a_rule("r2", since=100.0))
    progress = harness.controller.progress
    assert progress("r1") == progress("r2") == EvictionProgress(pending=2, namespaces=1)
    harness.run(5)
    assert progress("r1") == progress("r2") == EvictionProgress(terminating=2, namespaces=1)
    harness.remove_pods("u1", "u2")
    assert progress("r1") == progress("r2") == EvictionProgress(terminated=2)
    harness.store.remove(RULES, ["r1"])
    assert progress("r1") == EvictionProgress()


def test_the_progress_follows_when_rules_are_created_and_deleted() -> None:
    harness = tainted("u1")
    harness.mode = Mode.OBSERVE
    harness.run(1)
    harness.update(a_rule("r2", since=100.0))
    assert harness.controller.progress("r2").pending == 1
    harness.store.remove(RULES, ["r2"])
    assert harness.controller.progress("r2").pending == 0
    assert harness.controller.progress("r1").pending == 1


def test_a_rule_gets_no_credit_for_a_pod_that_tolerates_it():
    harness = Harness()
    harness.update(a_pod(), a_claim("u1", toleration=for_seconds(None)))
    harness.update(a_rule("tolerated"), a_rule_with_key("evicting"))
    harness.run(5)
    harness.remove_pods("u1")
    assert harness.controller.progress("evicting") == EvictionProgress(terminated=1)
    assert harness.controller.progress("tolerated") == EvictionProgress()


def test_a_rule_gets_no_credit_for_a_pod_that_it_no_longer_selects():
    harness = Harness()
    shared(harness, "u1")
    harness.update(a_rule(), a_rule("r2", since=100.0))
    harness.update(a_rule("r2", since=100.0, device="e"))
    harness.run(5)
    harness.remove_pods("u1")
    assert harness.controller.progress("r1") == EvictionProgress(terminated=1)
    assert harness.controller.progress("r2") == EvictionProgress()


def test_a_preview_evicts_no_pod() -> None:
    harness = Harness()
    shared(harness, "u1", "u2")
    harness.update(another_claim("u3", for_seconds(None)), a_pod("u3", claims=(PodClaim("x"),)))
    rule = a_rule()
    taint = replace(rule.spec.taint, effect="None")
    none = replace(rule, spec=replace(rule.spec, taint=taint, selector=DeviceTaintSelector()))
    harness.update(none)
    harness.run(5)
    assert harness.evicted == []
    found = harness.controller.preview(none)
    assert found == RulePreview(published=0, allocated=2, pods=2, namespaces=1)


def deallocated(harness: Harness) -> float:
    return harness.metrics.get("claims_deallocated_total", 0.0)


def test_deallocated_claims_are_counted() -> None:
    harness = tainted("u1")
    harness.run(1)
    harness.remove_pods("u1")
    harness.run(5)
    assert (deallocated(harness), harness.metrics["claims_to_deallocate"]) == (0.0, 1.0)
    harness.update(replace(a_claim(), results=()))
    harness.run(5)
    assert (deallocated(harness), harness.metrics["claims_to_deallocate"]) == (1.0, 0.0)
    assert STILL_ALLOCATED not in [reason for _, reason in harness.events]


@pytest.mark.parametrize("successors", [[], [a_claim(uid="c2")]], ids=["deleted", "recreated"])
def test_a_claim_that_is_deleted_with_its_pod_counts_as_deallocated(successors):
    harness = tainted("u1")
    harness.run(1)
    harness.remove_pods("u1")
    harness.store.remove(CLAIMS, ["c1"])
    harness.update(*successors)
    harness.run(100)
    assert deallocated(harness) == 1
    assert harness.events == [("u1", EVICTED)]


def test_an_eviction_completes_if_the_claim_is_deleted_before_its_pod():
    harness = tainted("u1")
    harness.run(1)
    harness.store.remove(CLAIMS, ["c1"])
    harness.remove_pods("u1")
    harness.run(5)
    assert harness.controller.progress("r1") == EvictionProgress(terminated=1)


def test_a_claim_that_is_deallocated_before_its_pod_is_removed_counts() -> None:
    """Watches of two resources do not keep the order of events."""
    harness = tainted("u1")
    harness.run(1)
    harness.update(replace(a_claim(), results=()))
    harness.remove_pods("u1")
    harness.run(5)
    assert (deallocated(harness), harness.metrics["claims_to_deallocate"]) == (1.0, 0.0)


@pytest.mark.parametrize(
    ("users", "why"),
    [
        ((), "check that the resourceclaim controller"),
        (("a",), "reserved for pods/pod-a"),
        (tuple("abcde"), " and 2 more"),
    ],
)
def test_a_claim_that_stays_allocated_is_reported_once_with_the_reason(
    users: tuple[str, ...], why: str
) -> None:
    harness = tainted("u1")
    harness.run(1)
    harness.remove_pods("u1")
    harness.update(a_claim(*users))
    harness.run(300)
    assert [reason for _, reason in harness.events].count(STILL_ALLOCATED) == 1
    assert any(why in note and "Warning still allocated" in note for note in harness.notes)


# -- pods that are not evicted
def logged_reasons(logs: list[Any]) -> list[tuple[str, str]]:
    return [
        (entry["uid"], entry["reason"]) for entry in logs if entry["event"] == "pod not evicted"
    ]


def test_the_reason_why_a_pod_is_not_evicted_is_logged_once() -> None:
    harness = Harness()
    tolerant = a_claim("u1", toleration=for_seconds(None))
    with structlog.testing.capture_logs() as logs:
        harness.update(
            tolerant, a_pod("u1"), a_pod("u2"), a_pod("u3", node=""), a_pod("u4", finished=True)
        )
        assert logged_reasons(logs) == [], "no device is tainted"
        for _ in range(3):
            harness.update(a_rule())
        harness.update(a_pod("u1", priority=1))
    taint = "k:NoExecute of DeviceTaintRule r1 on a.example.com/p/d (claim c)"
    assert sorted(logged_reasons(logs)) == [
        ("u1", f"{taint} is tolerated without limit"),
        ("u2", "pod is not in status.reservedFor of claim ns/c"),
        ("u3", "pod is not on a node yet"),
    ]
    assert harness.metrics["pods_not_evicted_total"] == 3
    assert harness.evicted == []


def test_the_reason_is_logged_again_after_a_cancelled_eviction_and_for_a_new_taint() -> None:
    harness = Harness()
    harness.mode = None
    with structlog.testing.capture_logs() as logs:
        harness.update(a_claim("u1", toleration=for_seconds(None)), a_pod(), a_rule())
        harness.update(a_claim("u1"))
        harness.update(a_claim("u1", toleration=for_seconds(None)))
        harness.update(a_pod(priority=1))
        harness.store.remove(RULES, ["r1"])
        harness.update(a_rule())
        harness.update(a_pod(deleting=True))
    assert [uid for uid, _ in logged_reasons(logs)] == ["u1"] * 3


# -- missing drivers
def pending(seconds: float = 0.0, **other: Any) -> Pod:
    return a_pod(pending_since=T0 + timedelta(seconds=seconds), **other)


def a_slice() -> SliceTaints:
    return SliceTaints("s", "s1", DRIVER, POOL, 1, 1, frozenset({DeviceName("d")}))


def without_driver(harness: Harness) -> list[str]:
    return [uid for uid, reason in harness.events if reason == DRIVER_MISSING]


def test_a_pod_without_a_driver_is_reported_once() -> None:
    harness = Harness()
    harness.mode = Mode.OBSERVE
    harness.update(a_slice(), a_claim("u1"), pending())
    harness.run(200)
    assert without_driver(harness) == [], "the pool is published"
    harness.store.remove(SLICES, ["s1"])
    harness.run(400)
    assert without_driver(harness) == ["u1"]
    assert harness.notes[-1] == (
        "Warning still starting on node n after 120 s, and no ResourceSlice of pool "
        "a.example.com/p exists: check that driver a.example.com runs on the node, or delete the "
        "pod to have it rescheduled; for a named claim, see "
        "docs/operate/troubleshooting.md#move-pods-to-other-devices"
    )
    assert harness.metrics["pods_without_driver"] == 1


@pytest.mark.parametrize(
    ("pod", "users"),
    [
        (a_pod(), ("u1",)),
        (pending(1000.0), ("u1",)),
        (pending(deleting=True), ("u1",)),
        (a_pod(pending_since=times.LAST), ("u1",)),
        (pending(), ("another",)),
        (pending(claims=(PodClaim("missing"),)), ("u1",)),
    ],
    ids=[
        "running",
        "pending since later",
        "terminating",
        "pending since 9999",
        "claim not reserved",
        "claim missing",
    ],
)
def test_other_pods_are_not_reported(pod: Pod, users: tuple[str, ...]) -> None:
    harness = Harness()
    harness.update(a_claim(*users), pod)
    harness.run(600)
    assert without_driver(harness) == []


def test_only_the_leader_reports_and_the_report_can_be_disabled() -> None:
    for harness in (Harness(report_pending_after=0.0), Harness()):
        harness.leading = False
        harness.update(a_claim("u1"), pending())
        harness.run(600)
        assert without_driver(harness) == []
    harness.leading = True
    harness.run(100)
    assert without_driver(harness) == ["u1"]


def test_an_eviction_is_repeated_after_a_bug() -> None:
    harness = tainted("u1")
    bugs = iter([KeyError("bug")])
    harness.errors["evict"] = lambda: next(bugs, None)
    harness.run(5)
    assert harness.times() == [0.0, 1.0]

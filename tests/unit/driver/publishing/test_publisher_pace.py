"""publisher: how often it writes, and how it recovers from writes without an answer."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import Any

import pytest

from dra_core import wire
from dra_core.errors import ApiBusy, ApiForbidden, ApiUnavailable
from dra_core.model.slices import Pool, PublishedSlice
from dra_driver.publishing.rate_limits import (
    BURST,
    CORRECTION_DELAY,
    CORRECTION_DELAY_MAX,
    PAUSE_MAX,
    QUIET,
    RATE,
    RETRY_MAX,
    RETRY_MIN,
    ConflictBackoff,
    PoolPacing,
    WriteDelayed,
)
from dra_driver.publishing.rules import layout
from dra_driver.publishing.slice_client import Relisted
from dra_driver.publishing.slice_store import Scope
from dra_driver.publishing.usage import CHECK_INTERVAL
from dra_service.kube.watch import WatchEvent
from dra_service.process.backoff import TokenBucket
from dra_testing.driver.publisher_in_memory import PublisherInMemory, copied, device, pool
from dra_testing.plugins.soak import cases

#: Devices in a slice, so that few devices need many slices.
FULL = 2


@pytest.fixture(autouse=True)
def small_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(layout, "MAX_DEVICES", FULL)


def full(slices: int, serial: int, name: str = "n1") -> Pool:
    """A pool of full slices, whose devices have this attribute ``serial``."""
    attributes = {"serial": serial}
    return pool(name, *(device(f"d-{n}", attributes=attributes) for n in range(slices * FULL)))


def serials(harness: PublisherInMemory, name: str = "n1") -> set[int]:
    """Attributes ``serial`` of the published devices of a pool."""
    return {device["attributes"]["serial"]["int"] for device in harness.api.devices(name)}


def test_a_delayed_change_starts_once_it_can_be_made_without_a_pause(
    harness: PublisherInMemory,
) -> None:
    slices = 40
    assert harness.publish(full(slices, 0)) is None
    assert harness.publish(full(slices, 1)) is None
    assert len(harness.api.writes) == 2 * slices
    wait = harness.publish(full(slices, 2)) or 0.0
    assert wait is not None
    assert wait == pytest.approx((3 * slices - BURST) / RATE)
    assert len(harness.api.writes) == 2 * slices, "the change has not started"
    assert serials(harness) == {1}
    assert harness.publisher.last_error == ""
    harness.now += wait / 2
    assert harness.publish(full(slices, 3)) == pytest.approx(wait / 2)
    harness.now += wait / 2
    assert harness.step() is None
    assert serials(harness) == {3}, "the newest devices; the ones before were never written"
    assert len(harness.api.writes) == 3 * slices


@pytest.mark.slow
@pytest.mark.parametrize("slices", [60, int(BURST)])
def test_a_delayed_pool_is_published_before_others(harness: PublisherInMemory, slices: int) -> None:
    for serial in range(12):
        harness.publish(full(60, serial, "a"), full(slices, serial, "b"))
        harness.now += 60 / RATE
    assert max(serials(harness, "a")) >= 5
    assert max(serials(harness, "b")) >= 5


@pytest.mark.parametrize("error", [ApiUnavailable("connection lost"), KeyError("metadata")])
def test_a_change_without_an_answer_can_be_reverted(
    harness: PublisherInMemory, error: Exception
) -> None:
    """It was made, and the watch has not reported it yet."""
    harness.publish(full(1, 0))
    harness.api.lost_answers = [error]
    assert harness.publish(full(1, 1)) is not None, "to be retried"
    assert serials(harness) == {1}
    assert harness.publish(full(1, 0)) is None
    assert serials(harness) == {0}
    assert harness.publisher.last_error == ""


def test_a_write_without_an_answer_can_be_reverted_although_another_pool_was_refused(harness):
    harness.publish(pool("a", "x"))
    harness.api.lost_answers = [ApiUnavailable("connection lost")]
    harness.api.faults["b"] = [ApiForbidden("no"), None]
    harness.publish(pool("a", "x", "y"), pool("b", "z"))
    assert harness.api.names("a") == ["x", "y"]
    harness.publish(pool("a", "x"), pool("b", "z"))
    assert harness.api.names("a") == ["x"]


def test_a_deletion_without_an_answer_can_be_reverted(harness: PublisherInMemory) -> None:
    harness.publish(full(1, 0))
    harness.api.lost_answers = [ApiUnavailable("connection lost")]
    assert harness.publish() is not None
    assert harness.api.items == {}
    assert harness.publish(full(1, 0)) == CHECK_INTERVAL
    assert serials(harness) == {0}


def test_a_slice_that_was_created_without_an_answer_is_withdrawn(
    harness: PublisherInMemory,
) -> None:
    harness.api.lost_answers = [ApiUnavailable("connection lost")]
    assert harness.publish(full(1, 0)) is not None
    harness.publisher.withdraw()
    assert harness.step() is None
    assert harness.api.items == {}
    assert harness.publisher.withdrawn.is_set()


def test_a_change_that_makes_progress_is_continued_soon(harness: PublisherInMemory) -> None:
    """A half-written pool must not wait for the maximum delay."""
    harness.api.faults["n1"] = [ApiUnavailable("broken")]
    waits = [harness.publish(full(3, 0)) or 0.0 for _ in range(8)]
    assert waits[-1] >= RETRY_MAX / 2, "without progress"
    harness.api.faults.clear()
    harness.api.faults_at = {2: ApiUnavailable("the second write")}
    assert 0.0 < (harness.step() or 0.0) <= RETRY_MIN
    assert harness.step() is None
    assert serials(harness) == {0}


@pytest.mark.parametrize(
    ("error", "lists"), [(ApiUnavailable("502"), 2), (ApiBusy("429"), 0), (ApiForbidden("403"), 0)]
)
def test_slices_are_listed_again_only_if_a_write_may_have_been_made(
    harness: PublisherInMemory, error: Exception, lists: int
) -> None:
    """Not if a busy server has rejected the write."""
    harness.publish(full(1, 0))
    before = harness.api.lists
    harness.api.faults_at = {1: error}
    assert harness.publish(full(1, 1)) is not None
    assert harness.step() is None
    assert serials(harness) == {1}
    assert harness.api.lists == before + lists
    assert harness.step() is None
    assert harness.api.lists == before + lists


def test_an_error_is_reported_while_another_pool_is_delayed(harness: PublisherInMemory) -> None:
    harness.publish(full(40, 0, "b"))
    harness.publish(full(40, 1, "b"))
    harness.api.faults["a"] = [ApiUnavailable("broken")]
    assert harness.publish(full(1, 0, "a"), full(40, 2, "b")) is not None
    assert "broken" in harness.publisher.last_error


def test_unchanged_slices_are_not_parsed_again(
    harness: PublisherInMemory, monkeypatch: pytest.MonkeyPatch
) -> None:
    read: list[str] = []
    inner = wire.published_slice

    def counted(item: dict[str, Any]) -> PublishedSlice:
        read.append(item["metadata"]["name"])
        return inner(item)

    monkeypatch.setattr(wire, "published_slice", counted)
    harness.publish(full(3, 0))
    harness.publish(full(3, 1))
    assert harness.step() is None
    assert read == []
    listed = harness.api.list(Scope.NODE).items
    harness.publisher.handle(Relisted(Scope.NODE, listed))
    assert harness.step() is None
    assert read == [], "an unchanged list"
    changed = harness.api.items[listed[1]["metadata"]["name"]]
    changed["metadata"]["resourceVersion"] = "1000"
    changed["spec"]["devices"][0]["attributes"]["serial"] = {"int": 7}
    harness.publisher.handle(WatchEvent("MODIFIED", copied(changed)))
    assert harness.step() is None
    assert set(read) == {changed["metadata"]["name"]}
    assert serials(harness) == {1}, "the change of another client is reverted"


def test_the_write_limit_delays_a_pool() -> None:
    now = 0.0
    limit = TokenBucket(BURST, RATE, lambda: now)
    pacing = PoolPacing(limit, lambda: now, lambda _: now)
    pacing.begin("a", int(BURST))
    pacing.begin("a", 10 * int(BURST))  # more than a burst: starts with a burst
    limit.take(int(BURST) + 1)
    pacing.begin("a", 0)
    with pytest.raises(WriteDelayed) as delayed:
        pacing.begin("a", 1)
    assert delayed.value.seconds == pytest.approx(2 / RATE)
    assert delayed.value.others
    assert pacing.first == "a"
    now += delayed.value.seconds + 1e-9
    pacing.begin("a", 1)
    assert pacing.first == ""


def slow_updates(
    harness: PublisherInMemory, seconds: float, meanwhile: Callable[[], None] = lambda: None
) -> None:
    def slow(verb: str, body: dict[str, Any]) -> dict[str, Any]:
        harness.now += seconds if verb == "update" else 0.0
        meanwhile()
        return store(verb, body)

    store = harness.api.store
    harness.api.store = slow  # type: ignore[method-assign]


@pytest.mark.parametrize(("took", "pause"), [(2.0, 2.0), (100.0, PAUSE_MAX)])
def test_a_pool_that_keeps_changing_pauses_for_as_long_as_its_change_took(
    harness: PublisherInMemory, took: float, pause: float
) -> None:
    slow_updates(harness, took / 2)
    harness.publish(full(2, 0))
    harness.publish(full(2, 1))
    changes = int(pause / 0.25)
    for serial in range(2, 2 + changes):
        assert harness.publish(full(2, serial)) is not None
        harness.now += 0.25
    assert serials(harness) == {1}
    assert harness.publish(full(2, -1)) is None
    assert serials(harness) == {-1}


def test_the_last_change_does_not_wait_for_the_end_of_the_pause(harness: PublisherInMemory) -> None:
    slow_updates(harness, 1.0)
    harness.publish(full(2, 0))
    harness.publish(full(2, 1))
    assert harness.publish(full(2, 2)) == QUIET
    harness.now += QUIET / 2
    assert harness.publish(full(2, 2)) == QUIET / 2, "a rescan is no change"
    harness.now += QUIET / 2
    assert harness.step() is None
    assert serials(harness) == {2}


def test_an_outdated_change_is_abandoned_once(harness: PublisherInMemory) -> None:
    harness.publish(full(8, 0, "a"), full(8, 0))
    reported = full(8, 1, "a"), full(8, 2)
    slow_updates(harness, 0.25, lambda: harness.report(*reported))
    harness.api.writes.clear()
    assert harness.publish(full(8, 0, "a"), full(8, 1)) == 0.0
    assert len(harness.api.writes) == 3, "half a second after the newer report"
    newer, reported = reported, (full(8, 1, "a"), full(8, 3))
    harness.publish(*newer)
    assert serials(harness) == {2}, "a pool that is changed again and again must become complete"
    written = [harness.api.items[w.split()[1]]["spec"]["pool"]["name"] for w in harness.api.writes]
    assert written == ["n1"] * 11 + ["a"] * 8, "the incomplete pool comes first"


@pytest.mark.parametrize(("slices", "keeps_changing"), [(8, True), (99, False)])
def test_a_change_is_finished_if_the_next_one_would_be_outdated_or_delayed(
    harness: PublisherInMemory, slices: int, *, keeps_changing: bool
) -> None:
    harness.publish(full(slices, 0))
    harness.now += 10.0
    serial = itertools.count(2, keeps_changing)
    slow_updates(
        harness,
        0.25 if keeps_changing else 0.02,
        lambda: harness.report(full(slices, next(serial))),
    )
    harness.publish(full(slices, 1))
    assert serials(harness) == {1}


def test_a_change_that_fails_halfway_is_continued_without_a_pause(
    harness: PublisherInMemory,
) -> None:
    slow_updates(harness, 0.5)
    harness.publish(full(8, 0))
    harness.publish(full(8, 1))
    harness.now += harness.publish(full(8, 2)) or 0.0
    harness.api.faults_at = {2: ApiUnavailable("the second write")}
    harness.step()
    assert {item["spec"]["pool"]["generation"] for item in harness.api.items.values()} == {2, 3}
    assert harness.publish(full(8, 3)) is None
    assert serials(harness) == {3}


@pytest.mark.slow
@pytest.mark.soak
@pytest.mark.parametrize("interval", [0.25, 0.75, 1.0, 1.5, 2.5, 3.0])
def test_a_pool_is_complete_half_of_the_time_however_often_it_changes(
    harness: PublisherInMemory, interval: float
) -> None:
    def reported() -> Pool:
        return full(8, int((harness.now - began) / interval))

    began, incomplete = harness.now, 0.0
    harness.publish(reported())
    slow_updates(harness, 0.25, lambda: harness.report(reported()))
    while (before := harness.now) < began + cases(60, 200):
        harness.publish(reported())
        incomplete += harness.now - before
        harness.now += 0.125
    assert 0.4 < incomplete / (harness.now - began) < 0.52


def test_a_paused_pool_does_not_delay_others(harness: PublisherInMemory) -> None:
    slow_updates(harness, 1.0)
    harness.publish(full(1, 0, "a"), full(1, 0, "b"))
    assert harness.publish(full(1, 1, "a"), full(1, 0, "b")) is None
    assert harness.publish(full(1, 2, "a"), full(1, 1, "b")) == QUIET
    assert serials(harness, "a") == {1}
    assert serials(harness, "b") == {1}
    harness.step()
    assert serials(harness, "a") == {2}


def test_corrections_are_delayed_while_another_client_keeps_changing_slices() -> None:
    now = 0.0
    backoff = ConflictBackoff(lambda: now)
    waits = []
    for _ in range(7):
        waits.append(backoff.delay)
        backoff.record_write()
        now += 1.0
    assert waits == [
        CORRECTION_DELAY,
        CORRECTION_DELAY,
        *(CORRECTION_DELAY * 2**n for n in range(1, 5)),
        CORRECTION_DELAY_MAX,
    ]
    now += 10 * CORRECTION_DELAY_MAX
    assert backoff.delay == CORRECTION_DELAY, "after a long time"
    backoff.record_write()
    assert backoff.delay == CORRECTION_DELAY

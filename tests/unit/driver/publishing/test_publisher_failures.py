"""publisher: a failure does not affect other pools."""

from __future__ import annotations

from typing import Any

import pytest

from dra_core.errors import RETRY_AFTER_MAX, ApiConflict, ApiForbidden, ApiInvalid, ApiUnavailable
from dra_driver.publishing.rate_limits import QUIET, RETRY_MIN
from dra_driver.publishing.rules import layout
from dra_driver.publishing.slice_client import Relisted, SliceClient
from dra_driver.publishing.slice_store import Scope
from dra_driver.publishing.usage import CHECK_INTERVAL
from dra_service.kube.client import ApiClient
from dra_service.kube.watch import WatchEvent
from dra_testing.driver.publisher_in_memory import DRIVER, NODE, PublisherInMemory, device, pool


def test_a_paused_pool_is_not_delayed_by_one_that_fails(harness: PublisherInMemory) -> None:
    harness.api.faults["a"] = [ApiInvalid("no")]
    for _ in range(10):
        harness.publish(pool("a", "x"), pool("b", "y"))
    store = harness.api.store

    def slow(verb: str, body: Any) -> Any:
        harness.now += float(body["spec"]["pool"]["name"] == "b")
        return store(verb, body)

    harness.api.store = slow  # type: ignore[method-assign]
    harness.publish(pool("a", "x"), pool("b", device("y", attributes={"serial": 1})))
    wait = harness.publish(pool("a", "x"), pool("b", device("y", attributes={"serial": 2})))
    assert wait is not None
    assert wait == QUIET, "the pause of b, not the retry of a"


def test_the_first_failure_of_a_pool_is_retried_soon(harness: PublisherInMemory) -> None:
    harness.api.faults["a"] = [ApiInvalid("no")]
    for _ in range(10):
        harness.publish(pool("a", "x"), pool("b", "y"))
    harness.api.faults["b"] = [ApiUnavailable("once"), None]
    wait = harness.publish(pool("a", "x"), pool("b", "z"))
    assert wait is not None
    assert wait <= RETRY_MIN


def test_retry_after_is_respected_even_if_the_pools_change(
    harness: PublisherInMemory,
) -> None:
    harness.api.faults["a"] = [ApiUnavailable("busy", 20.0), None]
    assert harness.publish(pool("a", "x")) == 20.0
    harness.now += 5.0
    assert harness.publish(pool("a", "y")) == 15.0
    assert "busy" in harness.publisher.last_error
    harness.now += 15.0
    assert harness.step() is None
    assert harness.api.names("a") == ["y"]
    harness.api.faults["a"] = [ApiUnavailable("busy", 90_000.0), None]
    assert harness.publish(pool("a", "x")) == RETRY_AFTER_MAX


def lose_answer(harness: PublisherInMemory, number: int) -> None:
    """The ``number``-th write from now is made, and its answer gets lost."""
    store, lost = harness.api.store, len(harness.api.writes) + number

    def stored(verb: str, body: dict[str, Any]) -> dict[str, Any]:
        answer = store(verb, body)
        if len(harness.api.writes) == lost:
            raise ApiUnavailable("connection lost")
        return answer

    harness.api.store = stored  # type: ignore[method-assign]


def test_a_slice_whose_creation_got_no_answer_is_listed_before_the_next_plan(
    harness: PublisherInMemory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without an event from the watch."""
    monkeypatch.setattr(layout, "MAX_DEVICES", 1)
    lose_answer(harness, 2)
    assert harness.publish(pool("a", "x", "y")) is not None
    first = min(harness.api.items)
    deleted = harness.api.items.pop(first)
    harness.publisher.handle(WatchEvent("DELETED", deleted))
    moments: list[list[str]] = []
    store = harness.api.store

    def seen(verb: str, body: dict[str, Any]) -> dict[str, Any]:
        answer = store(verb, body)
        pools = [item["spec"]["pool"] for item in harness.api.items.values()]
        newest = [p for p in pools if p["generation"] == max(q["generation"] for q in pools)]
        if len(newest) == newest[0]["resourceSliceCount"]:
            moments.append(harness.api.names("a"))
        return answer

    harness.api.store = seen  # type: ignore[method-assign]
    harness.publish(pool("a", "v", "w"))
    assert moments == [["v", "w"]]


def test_withdrawing_deletes_slices_whose_creation_got_no_answer(
    harness: PublisherInMemory,
) -> None:
    lose_answer(harness, 1)
    assert harness.publish(pool("a", "x")) is not None
    assert len(harness.api.items) == 1
    harness.publisher.withdraw()
    harness.step()
    assert harness.api.items == {}


class Conflicting(ApiClient):
    """Answers everything with 409."""

    def __init__(self) -> None:
        """Needs no connection."""

    def request(self, *_: object, **__: object) -> dict[str, Any]:
        raise ApiConflict("try again")


def test_a_deletion_with_a_conflict_is_repeated(harness: PublisherInMemory) -> None:
    harness.publish(pool("a", "x"), pool("b", "y"))
    kube_slices = SliceClient(Conflicting(), DRIVER, NODE)
    kept, harness.api.delete = harness.api.delete, kube_slices.delete  # type: ignore[method-assign]
    assert harness.publish(pool("b", "y")) is not None
    assert harness.publisher.last_error
    harness.api.delete = kept  # type: ignore[method-assign]
    assert harness.step() == CHECK_INTERVAL
    assert len(harness.api.items) == 1


def test_withdrawing_is_retried_soon_even_if_pools_failed_often(harness: PublisherInMemory) -> None:
    harness.api.faults["a"] = [ApiInvalid("no")]
    for _ in range(10):
        harness.publish(pool("a", "x"), pool("b", "y"))

    def fails(name: str, uid: str) -> None:
        raise ApiUnavailable("once")

    harness.api.delete = fails  # type: ignore[method-assign]
    harness.publisher.withdraw()
    wait = harness.step()
    assert wait is not None
    assert wait <= RETRY_MIN


def test_retry_after_does_not_delay_withdrawing(harness: PublisherInMemory) -> None:
    harness.publish(pool("a", "x"))
    harness.api.faults["a"] = [ApiUnavailable("later", 100.0)]
    assert harness.publish(pool("a", "y")) == 100.0
    kept = harness.api.delete

    def fails(name: str, uid: str) -> None:
        raise ApiConflict("others were faster")

    harness.api.delete = fails  # type: ignore[method-assign]
    harness.publisher.withdraw()
    wait = harness.step()
    assert wait is not None
    assert wait <= RETRY_MIN
    harness.api.delete = kept  # type: ignore[method-assign]
    harness.step()
    assert harness.api.items == {}


@pytest.mark.parametrize("withdrawing", [False, True])
@pytest.mark.parametrize("kept", "abc")
def test_a_slice_that_cannot_be_deleted_does_not_block_others(
    harness: PublisherInMemory, kept: str, *, withdrawing: bool
) -> None:
    harness.publish(*(pool(name, name) for name in "abc"))
    delete = harness.api.delete

    def refuses(name: str, uid: str) -> None:
        if harness.api.items[name]["spec"]["pool"]["name"] == kept:
            raise ApiForbidden("a policy")
        delete(name, uid)

    harness.api.delete = refuses  # type: ignore[method-assign]
    if withdrawing:
        harness.publisher.withdraw()
        assert harness.step() is not None
    else:
        assert harness.publish() is not None
    assert [i["spec"]["pool"]["name"] for i in harness.api.items.values()] == [kept]
    assert "a policy" in harness.publisher.last_error
    assert not harness.publisher.withdrawn.is_set()


@pytest.mark.parametrize("invalid", [{}, {"metadata": {}}, {"metadata": {"name": "s", "uid": "u"}}])
def test_an_invalid_event_does_not_end_the_publishing_thread(
    harness: PublisherInMemory, invalid: dict[str, Any]
) -> None:
    harness.publish(pool("a", "x"))
    harness.publisher.handle(WatchEvent("ADDED", invalid))
    harness.publisher.handle(Relisted(Scope.SHARED, (invalid,)))
    assert harness.publish(pool("a", "y")) == CHECK_INTERVAL
    assert harness.api.names("a") == ["y"]

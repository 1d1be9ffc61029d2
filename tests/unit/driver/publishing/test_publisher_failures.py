"""publisher: a failure does not affect other pools."""

from __future__ import annotations

from typing import Any

import pytest

from dra_core.errors import RETRY_AFTER_MAX, ApiConflict, ApiForbidden, ApiInvalid, ApiUnavailable
from dra_core.model.taints import DeviceTaint
from dra_driver.publishing.rate_limits import QUIET, RETRY_MIN
from dra_driver.publishing.rules import layout
from dra_driver.publishing.slice_client import Relisted, SliceClient
from dra_driver.publishing.slice_store import Scope
from dra_driver.publishing.usage import CHECK_INTERVAL
from dra_service.kube.client import ApiClient
from dra_service.kube.watch import WatchEvent
from dra_testing.driver.publisher_in_memory import (
    DRIVER,
    NODE,
    PublisherInMemory,
    copied,
    device,
    pool,
)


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


def test_a_slice_that_was_changed_a_moment_ago_is_updated_without_the_watch(harness) -> None:
    harness.publish(pool("a", "x"))
    (item,) = harness.api.items.values()
    harness.api.update(item)
    harness.publish(pool("a", "x", "y"))
    assert "changed by another client" in harness.publisher.last_error
    harness.step()
    assert harness.api.names("a") == ["x", "y"]


def test_a_slice_that_was_created_anew_a_moment_ago_is_deleted_without_the_watch(harness) -> None:
    harness.publish(pool("a", "x"))
    (item,) = harness.api.items.values()
    item["metadata"]["uid"] = "another"
    harness.publisher.withdraw()
    harness.step()
    assert not harness.publisher.withdrawn.is_set()
    harness.step()
    assert harness.api.items == {}


def test_a_later_slice_gives_up_a_name_that_a_stranger_has(harness, monkeypatch) -> None:
    monkeypatch.setattr(layout, "MAX_DEVICES", 1)
    harness.api.faults_at = {2: ApiConflict("already exists")}
    tried = []
    harness.api.check = lambda body: tried.append(body["metadata"]["name"])
    harness.publish(pool("a", "x", "y"))
    harness.step()
    assert harness.api.names("a") == ["x", "y"]
    assert tried[1] not in harness.api.items


def test_a_slice_that_cannot_be_parsed_is_replaced(harness) -> None:
    harness.publish(pool("a", "x"))
    (item,) = harness.api.items.values()
    item["spec"]["devices"] = [{"name": "x", "capacity": {"memory": {"value": "a lot"}}}]
    harness.start()
    harness.publish(pool("a", "x"))
    assert harness.api.devices("a") == [{"name": "x"}]


def test_a_gate_that_goes_off_between_dry_run_and_write_withholds_the_device(harness) -> None:
    harness.publish(pool("a", device("x", binds_to_node=True), "y"))
    harness.api.dropped = {"bindsToNode"}
    harness.publish(pool("a", device("x", binds_to_node=True), "y", "z"))
    assert harness.api.names("a") == ["y", "z"]


def test_a_field_of_no_known_feature_that_the_server_drops_is_not_written_forever(harness) -> None:
    harness.api.dropped = {"attributes"}
    harness.publish(pool("a", device("x", attributes={"n": 1})))
    (item,) = harness.api.items.values()
    labelled = copied(item)
    labelled["metadata"]["labels"] = {"team": "a"}
    harness.handle(WatchEvent("MODIFIED", harness.api.update(labelled)))
    harness.api.writes.clear()
    harness.step()
    assert harness.api.writes == []
    assert [note.partition(":")[0] for note in harness.notes] == ["FieldsDropped"]


def test_a_change_by_another_client_is_corrected_although_the_server_drops_a_field(harness) -> None:
    harness.api.dropped = {"attributes"}
    harness.publish(pool("a", device("x", attributes={"n": 1})))
    (item,) = harness.api.items.values()
    changed = copied(item)
    changed["spec"]["devices"] = [{"name": "wrong"}]
    harness.handle(WatchEvent("MODIFIED", harness.api.update(changed)))
    harness.step()
    assert harness.api.names("a") == ["x"]


def test_a_taint_keeps_its_time_when_the_kubelet_deletes_the_slices(harness) -> None:
    """A new time would put off the eviction of pods that tolerate the taint for a while."""
    broken = device("x", taints=(DeviceTaint("a/broken", "NoExecute"),))
    pools = pool("a", broken), pool("b", broken)
    harness.publish(*pools)
    times = {"a": "2026-01-01T10:00:00Z", "b": "2026-01-01T11:00:00Z"}
    for item in list(harness.api.items.values()):
        item["spec"]["devices"][0]["taints"][0]["timeAdded"] = times[item["spec"]["pool"]["name"]]
    harness.start()
    harness.publish(*pools)
    harness.api.items.clear()
    harness.relist()
    harness.step()
    assert {name: harness.api.devices(name)[0]["taints"][0]["timeAdded"] for name in "ab"} == times


def test_the_longest_retry_after_of_all_pools_counts(harness) -> None:
    harness.api.faults = {"a": [ApiUnavailable("busy", 20.0)], "b": [ApiInvalid("no")]}
    assert harness.publish(pool("a", "x"), pool("b", "y")) == 20.0


def test_a_slice_that_the_watch_has_not_reported_yet_is_not_created_twice(harness) -> None:
    """The previous instance has created it just before its end."""
    harness.publish(pool("a", "x"))
    created = harness.api.items
    harness.api.items = {}
    harness.start()
    harness.api.items = created
    harness.publish(pool("a", "x"))
    harness.step()
    assert harness.api.names("a") == ["x"]


@pytest.mark.parametrize("path", ["spec.pool.name", "spec.devices[1].name"])
def test_a_rejection_that_names_no_device_of_the_slice_is_reported(harness, path) -> None:
    harness.api.faults["a"] = [ApiInvalid("denied by a policy", ((path, "no"),))]
    harness.publish(pool("a", "x"))
    assert "denied by a policy" in harness.publisher.last_error


@pytest.mark.parametrize("is_limited", [False, True], ids=["withheld", "withdrawn"])
def test_a_valid_device_that_is_held_back_does_not_count_as_rejected(harness, is_limited) -> None:
    harness.api.dropped = {"bindsToNode"}
    harness.publisher.limit_to_devices_in_use(is_limited)
    harness.publish(pool("a", "x" if is_limited else device("x", binds_to_node=True), "Not_Valid"))
    assert harness.publisher.last_error == ""


def test_a_new_device_is_not_published_even_once_without_a_field_that_it_needs(harness) -> None:
    harness.api.dropped = {"bindsToNode"}
    harness.publish(pool("a", "y"))
    harness.api.writes.clear()
    harness.publish(pool("a", "y", device("x", binds_to_node=True)))
    assert harness.api.writes == []


def test_a_slice_that_has_lost_its_annotations_is_still_updated(harness) -> None:
    harness.publish(pool("a", "x", "y"))
    (item,) = harness.api.items.values()
    del item["metadata"]["annotations"]
    harness.start()
    harness.publish(pool("a", "y"))
    assert harness.api.names("a") == ["y"]

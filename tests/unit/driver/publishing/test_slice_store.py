"""slice_store and rate_limits."""

from __future__ import annotations

from typing import Any

import pytest

from dra_driver.publishing.rate_limits import BACKOFF, BURST, RATE, RETRY_MAX, RETRY_MIN
from dra_driver.publishing.slice_store import Scope, SliceStore
from dra_service.kube.watch import WatchEvent
from dra_service.process.backoff import TokenBucket


def item(name: str, version: int | str, uid: str = "", *, shared: bool = False) -> dict[str, Any]:
    where = {"allNodes": True} if shared else {"nodeName": "n1"}
    metadata = {"name": name, "uid": uid or name, "resourceVersion": str(version)}
    return {"metadata": metadata, "spec": {**where, "pool": {"name": "p"}, "version": version}}


@pytest.fixture
def store() -> SliceStore:
    made = SliceStore()
    made.replace(Scope.NODE, (item("a", 1),))
    made.replace(Scope.SHARED, (item("s", 1, shared=True),))
    return made


def test_it_is_synced_once_every_scope_is_listed() -> None:
    store = SliceStore()
    assert store.replace(Scope.NODE, ()), "the first list, even if it is empty"
    assert not store.synced
    store.replace(Scope.SHARED, ())
    assert store.synced


def test_a_list_of_one_scope_does_not_change_the_other(store: SliceStore) -> None:
    assert store.replace(Scope.NODE, (item("b", 2),))
    assert {i["metadata"]["name"] for i in store.items()} == {"b", "s"}
    assert not store.replace(Scope.NODE, (item("b", 2),))


def test_an_own_write_is_not_a_change(store: SliceStore) -> None:
    store.update(item("a", 5))
    assert not store.apply(WatchEvent("MODIFIED", item("a", 5)))
    assert not store.apply(WatchEvent("MODIFIED", item("a", 3))), "an older event"
    assert store.apply(WatchEvent("MODIFIED", item("a", 6)))
    assert store.apply(WatchEvent("ADDED", item("c", 7)))


def test_an_own_deletion_is_not_a_change(store: SliceStore) -> None:
    store.delete("a")
    assert not store.apply(WatchEvent("MODIFIED", item("a", 2))), "an older event"
    assert store.get("a") is None
    assert not store.apply(WatchEvent("DELETED", item("a", 3)))
    assert store.apply(WatchEvent("ADDED", item("a", 4, "another")))
    assert not store.apply(WatchEvent("DELETED", item("a", 5))), "the deleted one"
    assert store.apply(WatchEvent("DELETED", item("a", 6, "another")))


@pytest.mark.parametrize(("cached", "seen"), [("b", "a"), ("b", "7"), ("7", "b")])
def test_any_other_version_is_newer_if_versions_are_not_numbers(store, cached, seen) -> None:
    store.update(item("a", cached))
    assert store.apply(WatchEvent("MODIFIED", item("a", seen)))


def test_writes_wait_after_a_burst() -> None:
    now = 100.0
    limit = TokenBucket(BURST, RATE, lambda: now)
    for _ in range(2):
        waits = [limit.take() for _ in range(int(BURST) + 2)]
        assert waits == pytest.approx([0.0] * int(BURST) + [1 / RATE, 2 / RATE])
        now += 1000.0


def test_retries_back_off_up_to_a_limit() -> None:
    for failures in range(1, 40):
        wait = BACKOFF.delay(failures)
        doubled = min(RETRY_MAX, RETRY_MIN * 2 ** (failures - 1))
        assert doubled / 2 <= wait <= doubled

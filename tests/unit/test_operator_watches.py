"""How watch events update the caches, when these are synced, and when watches are restarted."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Collection
from typing import Any, cast
from unittest.mock import Mock

import kopf
import pytest

from dra_core.errors import ApiUnavailable
from dra_core.model.taints import DeviceTaintRule
from dra_core.model.usage import ClaimInUse, Pod, SliceTaints
from dra_operator.cache import handlers
from dra_operator.cache import watches as module
from dra_operator.cache.cluster import CachedObject
from dra_operator.cache.handlers import EventRouter
from dra_operator.cache.watches import LIMIT, START_LIMIT, Watches
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES
from testcluster.polling import wait_for

API = "resource.k8s.io/v1"


class Cache:
    def __init__(self, *claims: str) -> None:
        self.claims = set(claims)
        self.items: list[CachedObject] = []
        self.removed: list[tuple[str, str]] = []

    def update(self, item: CachedObject) -> None:
        self.items.append(item)

    def remove(self, plural: str, uids: Collection[str]) -> None:
        self.removed += [(plural, uid) for uid in uids]
        self.claims -= set(uids)

    def uids(self, plural: str) -> frozenset[str]:
        return frozenset(self.claims) if plural == CLAIMS else frozenset()


@pytest.fixture
def cache() -> Cache:
    return Cache()


def a_pod(uid: str, claims: bool = True) -> dict[str, Any]:
    spec = {"resourceClaims": [{"name": "x", "resourceClaimName": "c"}]} if claims else {}
    return {"metadata": {"name": uid, "namespace": "ns", "uid": uid}, "spec": spec}


def api(kind: str, **body: Any) -> dict[str, Any]:
    return {"apiVersion": API, "kind": kind, "metadata": {"name": "n", "uid": "u"}, **body}


def test_each_resource_has_its_own_type(cache: Cache) -> None:
    router = EventRouter(cache)
    pool = {"name": "p", "generation": 1, "resourceSliceCount": 1}
    taint = {"key": "k", "effect": "None"}
    router.handle(PODS, None, a_pod("u1"))
    router.handle(CLAIMS, "ADDED", api("ResourceClaim"))
    router.handle(SLICES, "MODIFIED", api("ResourceSlice", spec={"driver": "d", "pool": pool}))
    router.handle(RULES, None, api("DeviceTaintRule", spec={"taint": taint}))
    assert list(map(type, cache.items)) == [Pod, ClaimInUse, SliceTaints, DeviceTaintRule]
    assert cache.removed == []


def test_deleted_objects_and_pods_without_claims_are_removed(cache: Cache) -> None:
    router = EventRouter(cache)
    router.handle(PODS, "ADDED", a_pod("bare", claims=False))
    router.handle(RULES, "DELETED", api("DeviceTaintRule"))
    assert cache.items == []
    assert cache.removed == [(PODS, "bare"), (RULES, "u")]


def test_invalid_objects_are_ignored(cache: Cache) -> None:
    EventRouter(cache).handle(SLICES, None, api("ResourceSlice", spec={}))
    assert (cache.items, cache.removed) == ([], [])


def test_a_resource_is_synced_once_all_objects_have_arrived(cache: Cache) -> None:
    router = EventRouter(cache)
    assert router.is_synced(RULES, 0)
    router.handle(PODS, None, a_pod("u1"))
    router.handle(PODS, None, a_pod("bare", claims=False))
    router.handle(PODS, "DELETED", a_pod("u1"))
    assert not router.is_synced(PODS, 2)
    router.handle(PODS, "MODIFIED", a_pod("bare"))
    assert not router.is_synced(PODS, 2)
    router.handle(PODS, "ADDED", a_pod("u3"))
    assert router.is_synced(PODS, 2)
    router.handle(PODS, "DELETED", a_pod("u3"))
    assert router.is_synced(PODS, 2), "it stays synced"


def test_objects_of_an_interrupted_list_are_counted_once(cache: Cache) -> None:
    """After a lost connection kopf lists again, from the first page."""
    router = EventRouter(cache)
    for uid in ("u1", "u2", "u1", "u2"):
        router.handle(PODS, None, a_pod(uid))
    assert not router.is_synced(PODS, 3)
    router.handle(PODS, None, a_pod("u3"))
    assert router.is_synced(PODS, 3)


def test_a_list_that_is_read_again_is_noticed(cache: Cache) -> None:
    router = EventRouter(cache)
    router.handle(PODS, None, a_pod("u1"))
    assert router.is_synced(PODS, 1)
    assert router.relisted == set()
    router.handle(PODS, "MODIFIED", a_pod("u1"))
    assert router.relisted == set()
    router.handle(PODS, None, a_pod("u1"))
    assert router.relisted == {PODS}


@pytest.mark.parametrize("setting", ["posting", "scanning", "peering", "storages"])
def test_kopf_writes_nothing_of_its_own(setting: str) -> None:
    """tests/contract shows the effect on a real server."""
    settings = handlers.settings()
    body = kopf.Body({"metadata": {"name": "x"}, "spec": {"a": 1}})
    patch, storage = kopf.Patch(), settings.persistence.diffbase_storage
    storage.store(body=body, patch=patch, essence=storage.build(body=body))
    correct = {
        "posting": not settings.posting.enabled,
        "scanning": settings.scanning.disabled,
        "peering": settings.peering.standalone,
        "storages": not patch and storage.fetch(body=body) is None,
    }
    assert correct[setting]


def test_the_newest_version_includes_ignored_objects(cache: Cache) -> None:
    router = EventRouter(cache)
    assert router.newest_version(PODS) == 0
    for kind, version in ((None, "7"), ("ADDED", "12"), ("MODIFIED", "9")):
        pod = a_pod("u", claims=False)
        pod["metadata"]["resourceVersion"] = version
        router.handle(PODS, kind, pod)
    assert router.newest_version(PODS) == 12
    assert router.newest_version(CLAIMS) == 0


def test_several_caches_get_the_same_events() -> None:
    first, second = Cache("a", "b"), Cache("b", "c")
    router = EventRouter(first, second)
    assert router.uids(CLAIMS) == {"a", "b", "c"}
    router.remove(CLAIMS, ["b"])
    assert (first.claims, second.claims) == ({"a"}, {"c"})
    router.handle(CLAIMS, None, api("ResourceClaim"))
    assert len(first.items) == len(second.items) == 1


@pytest.fixture
def watches() -> Watches:
    nothing = cast("Any", None)
    return Watches(nothing, nothing, nothing, namespaces=(), on_synced=nothing)


def test_watches_that_are_starting_are_not_restarted(watches: Watches) -> None:
    started_at = time.monotonic()
    assert not watches.must_restart(["pods"], started_at)
    assert not watches.must_restart([], started_at - LIMIT)


def test_a_watch_that_has_ended_is_restarted(watches: Watches) -> None:
    started_at = time.monotonic() - 2.0
    watches.status.last_seen = {"pods": started_at + 1.0, "resourceclaims": started_at - 1.0}
    assert watches.must_restart(["pods"], started_at)
    assert not watches.must_restart(["resourceclaims"], started_at), (
        "it was last seen before the restart"
    )


def test_a_watch_that_does_not_start_is_restarted(watches: Watches) -> None:
    assert watches.must_restart(["pods"], time.monotonic() - START_LIMIT - 1.0)


class Server:
    """Answers discovery, and nothing from the first request for objects until ``stop``."""

    user_agent = "test"

    def __init__(self) -> None:
        self.error: Exception | None = None
        self.asked, self.released = threading.Event(), threading.Event()

    def minor_version(self) -> int:
        return 37

    def request(self, method: str, path: str, *_: object) -> dict[str, Any]:
        if self.error:
            raise self.error
        if method == "POST":
            return {"status": {"allowed": True}}
        if path.startswith("/api/"):
            self.asked.set()
            self.released.wait()
        return {}


def test_watches_count_as_healthy_while_the_api_server_is_slow(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def run_kopf(stop_flag: asyncio.Event, **_: object) -> None:
        await asyncio.create_task(stop_flag.wait(), name="watcher for pods.v1")

    monkeypatch.setattr(kopf, "operator", run_kopf)
    server = Server()
    watches = Watches(
        cast("Any", server), EventRouter(), Mock(), namespaces=(), on_synced=lambda: None
    )
    thread = threading.Thread(target=watches.run)
    thread.start()
    try:
        assert server.asked.wait(30.0)
        since = time.monotonic()
        wait_for("the watch of pods is seen", lambda: watches.status.last_seen[PODS] > since)
    finally:
        watches.stop()
        server.released.set()
        thread.join()


def test_only_a_discovery_that_fails_is_a_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "LIMIT", 0.0)
    server = Server()
    watches = Watches(
        cast("Any", server), EventRouter(), Mock(), namespaces=(), on_synced=lambda: None
    )
    assert watches.find_fault() == "", "it may take long"
    server.error = ApiUnavailable("connection refused")
    thread = threading.Thread(target=watches.run)
    thread.start()
    wait_for("the failure is reported", watches.find_fault)
    watches.stop()
    thread.join()
    assert watches.find_fault() == "no resource can be watched: connection refused"

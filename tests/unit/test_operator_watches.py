"""How watch events update the caches, when these are synced, and when watches are restarted."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Collection
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import kopf
import pytest
import yarl

from dra_core.errors import ApiUnavailable
from dra_core.model.taints import DeviceTaintRule
from dra_core.model.usage import ClaimInUse, Pod, SliceTaints
from dra_operator.cache import handlers, watch_requests
from dra_operator.cache import watches as module
from dra_operator.cache.cluster import CachedObject
from dra_operator.cache.handlers import EventRouter
from dra_operator.cache.watch_requests import START_LIMIT
from dra_operator.cache.watches import Watches
from dra_operator.process.resources import CLAIMS, PODS, RULES, SLICES
from testcluster.polling import wait_for

API = "resource.k8s.io/v1"


class Cache:
    def __init__(self, *claims: str) -> None:
        self.claims = set(claims)
        self.items: list[CachedObject] = []
        self.removed: list[tuple[str, str]] = []

    def update(self, item: CachedObject, **_: bool) -> None:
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


PATH = "/api/v1/pods"


class Requests:
    """Sends requests through WatchRequests, in virtual time."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *paths: str) -> None:
        self.now = 0.0
        monkeypatch.setattr(watch_requests, "time", Mock(monotonic=lambda: self.now))
        self.followed = watch_requests.WatchRequests(dict.fromkeys(paths or [PATH], PODS))

    def send(self, url: str, status: int = 200) -> Mock:
        response = Mock(status=status, ok=status == 200, closed=False, reason="")
        asyncio.run(self.followed(Mock(url=yarl.URL(url)), AsyncMock(return_value=response)))
        return response

    def after(self, seconds: float) -> tuple[bool, bool]:
        """Whether the watch works, and whether kopf is to be restarted."""
        self.now += seconds
        return not self.followed.not_working(), bool(self.followed.given_up())


def test_a_watch_that_does_not_start_is_restarted(monkeypatch: pytest.MonkeyPatch) -> None:
    requests = Requests(monkeypatch)
    assert requests.after(START_LIMIT - 1) == (False, False)
    assert requests.after(2) == (False, True)


def test_a_watch_works_while_its_response_is_open(monkeypatch: pytest.MonkeyPatch) -> None:
    requests = Requests(monkeypatch)
    requests.send(f"/behind/a/proxy{PATH}?limit=200")
    assert requests.after(1) == (True, False)
    response = requests.send(f"{PATH}?watch=true")
    assert requests.after(3600) == (True, False)
    response.closed = True
    for _ in range(100):
        requests.send(f"{PATH}?watch=true", 500)
        assert requests.after(5) == (False, False), "kopf retries"
    assert "500" in requests.followed.error
    assert requests.after(5) == (False, True)


def test_each_namespace_needs_its_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    paths = [f"/api/v1/namespaces/{name}/pods" for name in "ab"]
    requests = Requests(monkeypatch, *paths)
    requests.send(f"{paths[0]}?watch=true")
    assert requests.after(START_LIMIT + 1) == (False, True)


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
        await stop_flag.wait()

    monkeypatch.setattr(kopf, "operator", run_kopf)
    monkeypatch.setattr(watch_requests.WatchRequests, "not_working", lambda _: set())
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

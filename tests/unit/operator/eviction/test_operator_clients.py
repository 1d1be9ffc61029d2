"""Errors of the Eviction API, the cache of responses about taints, and repeated Events."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from dra_core.errors import (
    ApiBusy,
    ApiConflict,
    ApiError,
    ApiForbidden,
    ApiNotFound,
    ApiUnavailable,
)
from dra_core.model.reduced import Pod
from dra_core.names import PodUID
from dra_operator.eviction.pod_client import PodClient
from dra_operator.eviction.taint_client import ResponseCache
from dra_operator.process.events import REPEAT_INTERVAL, KubeEventRecorder
from dra_operator.process.interfaces import EvictionRefused
from testcluster.polling import wait_for


class Api:
    """Raises ``error``, if there is one."""

    def __init__(self, error: ApiError | None) -> None:
        self.error = error
        self.requests: list[tuple[str, str]] = []
        self.sent: list[tuple[Any, Any]] = []

    def request(self, method, path, query=None, body=None, **_: Any) -> dict[str, Any]:
        self.sent.append((query, body))
        self.requests.append((method, path))
        if self.error:
            raise self.error
        return {}


CHANGED = "the ResourceVersion in the precondition (1) does not match the ResourceVersion in record"
REPLACED = "the UID in the precondition (u) does not match the UID in record (v)"
GOING = "unable to create new content in namespace ns because it is being terminated"


@pytest.mark.parametrize(
    ("error", "raised"),
    [
        (ApiBusy("POST x: 429: a budget", 10.0), EvictionRefused),
        (ApiBusy('POST x: 429: admission webhook "vms" denied the request', 1.0), EvictionRefused),
        (ApiBusy("POST x: 429: Too Many Requests", 1.0), ApiBusy),
        (ApiBusy("POST x: 429: Too many requests, please try again later."), ApiBusy),
        (ApiUnavailable("POST x: no answer"), ApiUnavailable),
        (ApiConflict(f"POST x: 409: {REPLACED}"), ApiConflict),
        (ApiConflict(f"POST x: 409: {CHANGED}"), ApiUnavailable),
        (ApiForbidden(f"POST x: 403: {GOING}"), ApiConflict),
        (ApiForbidden("POST x: 403: not you"), ApiForbidden),
        (ApiNotFound("POST x: 404: no such pod"), ApiNotFound),
    ],
)
def test_eviction_errors_are_distinguished(error: ApiError, raised: type[ApiError]) -> None:
    api = Api(error)
    with pytest.raises(ApiError) as found:
        PodClient(api).evict(Pod("ns", "p", PodUID("u")))  # type: ignore[arg-type]
    assert type(found.value) is raised
    assert api.requests == [("POST", "/api/v1/namespaces/ns/pods/p/eviction")]


def test_no_request_can_reach_a_new_pod_of_the_same_name():
    api, pod = Api(None), Pod("ns", "p", PodUID("u"))
    pods = PodClient(api)
    pods.evict(pod)
    pods.evict(pod, dry_run=True)
    pods.set_disruption_target(pod, "why")
    pods.delete(pod)

    path = "/api/v1/namespaces/ns/pods/p"
    assert api.requests[2:] == [("PATCH", f"{path}/status"), ("DELETE", path)]
    queries, (eviction, dry_run, status, deletion) = zip(*api.sent, strict=True)
    assert queries == (None, {"dryRun": "All"}, None, None)
    assert eviction == dry_run
    assert eviction["metadata"] == {"namespace": "ns", "name": "p"}
    assert eviction["deleteOptions"]["preconditions"] == deletion["preconditions"] == {"uid": "u"}
    assert status["metadata"] == {"uid": "u"}
    (condition,) = status["status"]["conditions"]
    expected = {"type": "DisruptionTarget", "status": "True", "message": "why"}
    assert condition.items() >= expected.items()


@pytest.mark.parametrize(
    ("waits_for_kubelet", "lacks_grace", "seconds"),
    [
        pytest.param(True, True, 1, id="a drain, no grace period"),
        pytest.param(True, False, None, id="a drain, usual grace period"),
        pytest.param(False, True, None, id="a taint, no grace period"),
    ],
)
def test_only_a_drain_changes_a_grace_period_and_only_one_of_zero(
    waits_for_kubelet, lacks_grace, seconds
):
    api = Api(None)
    pod = Pod("ns", "p", PodUID("u"), lacks_grace=lacks_grace)
    PodClient(api, waits_for_kubelet=waits_for_kubelet).evict(pod)
    ((_, eviction),) = api.sent
    assert eviction["deleteOptions"].get("gracePeriodSeconds") == seconds


class Server:
    """Counts requests; the clock is set by hand."""

    def __init__(self) -> None:
        self.now = 100.0
        self.requests = 0
        self.latency = 0.0
        self.error: Exception | None = None

    def request(self) -> int:
        self.requests += 1
        self.now += self.latency
        if self.error is not None:
            raise self.error
        return self.requests


@pytest.fixture
def server() -> Server:
    return Server()


def test_a_response_is_cached_for_a_second(server: Server) -> None:
    cache: ResponseCache[int] = ResponseCache(1.0, lambda: server.now)
    assert cache.get("a", server.request) == 1
    server.now += 0.99
    assert cache.get("a", server.request) == 1
    assert cache.get("b", server.request) == 2, "another key"
    server.now += 0.01
    assert cache.get("a", server.request) == 3


def test_the_age_of_a_response_counts_from_the_start_of_its_request(server: Server) -> None:
    cache: ResponseCache[int] = ResponseCache(1.0, lambda: server.now)
    server.latency = 1.5
    assert cache.get("a", server.request) == 1
    assert cache.get("a", server.request) == 2


def test_errors_are_not_cached(server: Server) -> None:
    cache: ResponseCache[int] = ResponseCache(1.0, lambda: server.now)
    server.error = ApiUnavailable("no response")
    with pytest.raises(ApiUnavailable):
        cache.get("a", server.request)
    server.error = None
    assert cache.get("a", server.request) == 2


@pytest.mark.parametrize("fails", [False, True])
def test_threads_share_a_request(server: Server, fails: bool) -> None:
    calls: list[float] = []

    def clock() -> float:
        calls.append(server.now)
        return server.now

    cache: ResponseCache[int] = ResponseCache(1.0, clock)
    requested, respond = threading.Event(), threading.Event()
    server.error = ApiUnavailable("no response") if fails else None

    def slow() -> int:
        requested.set()
        assert respond.wait(10)
        return server.request()

    def outcome(position: int) -> object:
        try:
            return cache.get("a", slow if position == 0 else server.request)
        except ApiUnavailable as error:
            return str(error)

    with ThreadPoolExecutor(8) as pool:
        first = pool.submit(outcome, 0)
        assert requested.wait(10)
        others = [pool.submit(outcome, n) for n in range(1, 8)]
        assert cache.get("b", lambda: 0) == 0, "requests for other keys are not delayed"
        wait_for("all threads are waiting", lambda: len(calls) == 9, 10)
        assert not any(other.done() for other in others)
        respond.set()
        found = [future.result(10) for future in (first, *others)]
    assert found == [found[0]] * 8
    assert server.requests == 1


def test_the_same_event_is_recorded_once_in_five_minutes() -> None:
    api, now = Api(None), 0.0
    events = KubeEventRecorder(api, lambda _: None, "i", "Evict", lambda: now)  # type: ignore[arg-type]

    def sent(uid: str = "u", note: str = "eviction cancelled") -> bool:
        api.requests.clear()
        events.record(Pod("ns", "p", PodUID(uid)), "Normal", "Cancelled", note)
        return bool(api.requests)

    api.error = ApiUnavailable("no answer")
    assert sent()
    api.error = None
    assert sent(), "the first one was lost"
    assert not sent()
    assert sent("other pod")
    assert sent(note="another reason")
    now = REPEAT_INTERVAL
    assert sent()
